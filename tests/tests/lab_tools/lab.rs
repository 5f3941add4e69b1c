//! Tests the lab harness itself: that it starts, forwards pod traffic like a real node and cleans
//! up after itself.

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use neighsteer_tests::lab::{
    Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, NODE_IPV4, Network, OvnVersion,
    labs, wait_until,
};
use neighsteer_tests::{frames::broadcast_arp_request, rig::gateway_reply};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

const TOOL: &str = env!("CARGO_BIN_EXE_neighsteer-lab");
const FAN_OUT_PRIORITY: u16 = 10;
const DEFAULT_FLOW_PRIORITY: u16 = 0;
const ARP_REPLY: [u8; 2] = [0, 2];
const TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies what a lab has created, so that a test can look for it after the lab is gone.
#[derive(Debug)]
struct LabResources {
    id: String,
    directory: PathBuf,
    daemon_pids: Vec<u32>,
}

impl LabResources {
    fn from_lab(lab: &Lab) -> Self {
        Self {
            id: lab.state().id.clone(),
            directory: lab.directory().to_owned(),
            daemon_pids: Daemon::ALL
                .iter()
                .map(|daemon| lab.pid(*daemon).unwrap())
                .collect(),
        }
    }
}

/// Lists the processes, namespaces and directory that a lab has left on the machine.
fn leftovers(resources: &LabResources) -> Vec<String> {
    let LabResources {
        id,
        directory,
        daemon_pids,
    } = resources;
    let namespaces = Command::new("ip").args(["netns", "list"]).output().unwrap();
    let namespaces = String::from_utf8(namespaces.stdout).unwrap();
    let mut leftovers: Vec<String> = namespaces
        .lines()
        .filter(|line| line.contains(id))
        .map(str::to_owned)
        .collect();
    // Treat zombies as exited.
    let is_running = |pid: &&u32| {
        fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
    };
    leftovers.extend(
        daemon_pids
            .iter()
            .filter(is_running)
            .map(|pid| format!("process {pid}")),
    );
    if directory.exists() {
        leftovers.push(directory.display().to_string());
    }
    leftovers
}

#[test]
fn pods_reach_gateway_over_ipv4_and_ipv6() {
    let lab = Lab::builder()
        .udns(3)
        .pods_on_networks([0, 3])
        .start()
        .unwrap();
    for address in [IpAddr::from(GATEWAY_IPV4), IpAddr::from(GATEWAY_IPV6)] {
        for network in [Network::DEFAULT, Network(3)] {
            let answer = lab.ping(network, address, TIMEOUT).unwrap();
            assert!(
                answer.is_some(),
                "the pod on {network:?} got no reply from {address}"
            );
        }
    }
}

#[test]
fn masquerade_entries_and_meter_exist_unless_disabled() {
    #[derive(Debug, PartialEq)]
    struct NodeSetup {
        masquerade_rows: usize,
        permanent_neighbours: usize,
        has_meter: bool,
    }

    let read_setup = |lab: &Lab| {
        let neighbours = lab
            .node_netns()
            .command("ip")
            .args(["neigh", "show", "nud", "permanent"])
            .output()
            .unwrap()
            .stdout;
        let meters = lab.ofctl_on("br-int", &["-OOpenFlow15", "dump-meters"], &[]);
        NodeSetup {
            masquerade_rows: lab.masquerade_bindings().unwrap().len(),
            permanent_neighbours: String::from_utf8(neighbours).unwrap().lines().count(),
            has_meter: meters.unwrap().contains("rate=25"),
        }
    };
    let mut lab = Lab::builder().udns(1).start().unwrap();
    assert_eq!(
        read_setup(&lab),
        NodeSetup {
            masquerade_rows: 6,
            permanent_neighbours: 6,
            has_meter: true
        }
    );
    lab.add_udn(2).unwrap();
    assert_eq!(
        read_setup(&lab),
        NodeSetup {
            masquerade_rows: 10,
            permanent_neighbours: 8,
            has_meter: true
        }
    );
    let bare = Lab::builder().udns(1).masquerade(false).meter(false);
    assert_eq!(
        read_setup(&bare.start().unwrap()),
        NodeSetup {
            masquerade_rows: 0,
            permanent_neighbours: 0,
            has_meter: false
        }
    );
}

#[test]
fn manager_removes_foreign_flows() {
    let lab = Lab::builder().udns(1).start().unwrap();
    // The manager simulates ovnkube-node, which periodically replaces all flows on the bridge.
    let before = lab.bridge_state().unwrap();
    let mut add = lab.tool("ovs-ofctl");
    add.args([
        "add-flow",
        &lab.management_remote("br-ex"),
        "priority=7,actions=drop",
    ]);
    assert!(add.status().unwrap().success());
    wait_until(TIMEOUT * 3, "the manager to remove the added flow", || {
        let now = lab.bridge_state().unwrap();
        if now == before {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .unwrap();
}

#[test]
fn unicast_reply_fans_out_only_with_legacy_flows() {
    let lab = Lab::builder().udns(3).start().unwrap();
    let legacy = lab.trace(&lab.uplink(), &gateway_reply()).unwrap();
    assert_eq!(legacy.priority(), Some(FAN_OUT_PRIORITY), "{}", legacy.raw);
    assert_eq!(legacy.br_int_copies, 4, "{}", legacy.raw);
    assert_eq!(lab.no_flood_ports().unwrap().len(), 3);
    assert!(lab.has_static_fdb_entry().unwrap());

    lab.set_flows(FlowSet::Base).unwrap();
    let base = lab.trace(&lab.uplink(), &gateway_reply()).unwrap();
    assert_eq!(base.priority(), Some(DEFAULT_FLOW_PRIORITY), "{}", base.raw);
    assert_eq!(base.br_int_copies, 0, "{}", base.raw);
    assert!(base.outputs_to("br-ex"), "{}", base.datapath_actions);
}

#[test]
fn concurrent_labs_are_isolated_and_cleaned_up() {
    let first = Lab::builder()
        .udns(1)
        .pods_on_networks([1])
        .start()
        .unwrap();
    let second = Lab::builder()
        .udns(2)
        .pods_on_networks([1])
        .start()
        .unwrap();
    let ping_reply = first
        .ping(Network(1), GATEWAY_IPV4.into(), TIMEOUT)
        .unwrap();
    assert!(ping_reply.is_some());
    // OVN may forward the packet before it has committed the rows.
    wait_until(TIMEOUT, "a binding on both routers", || {
        let rows = first.mac_bindings(GATEWAY_IPV4.into()).unwrap().len();
        if rows == 2 { Ok(()) } else { Err(rows) }
    })
    .unwrap();
    assert!(second.mac_bindings(GATEWAY_IPV4.into()).unwrap().is_empty());

    for lab in [first, second] {
        let resources = LabResources::from_lab(&lab);
        drop(lab);
        assert_eq!(leftovers(&resources), Vec::<String>::new());
    }
}

/// Runs `neighsteer-lab up` and sends it `signal` once ovs-vswitchd is running. Returns the exit
/// status and the lab's resources, which list ovs-vswitchd as the only daemon.
fn signal_while_starting(signal: Signal) -> (ExitStatus, LabResources) {
    let mut owner = Command::new(TOOL)
        .args(["up", "--udns", "1"])
        .stderr(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let started = wait_until(TIMEOUT, "the lab to start ovs-vswitchd", || {
        let lab = labs()
            .into_iter()
            .find(|lab| lab.state.owner.is_some_and(|(pid, _)| pid == owner.id()))
            .ok_or("the lab has no directory yet")?;
        let pid = fs::read_to_string(lab.directory.join("ovs-vswitchd.pid"))
            .map_err(|_| "no PID file")?;
        let pid: u32 = pid
            .trim()
            .parse()
            .map_err(|_| "the PID file is incomplete")?;
        Ok::<_, &str>(LabResources {
            id: lab.state.id,
            directory: lab.directory,
            daemon_pids: vec![pid],
        })
    });
    kill(Pid::from_raw(owner.id().try_into().unwrap()), signal).unwrap();
    let status = owner.wait().unwrap();
    (status, started.unwrap())
}

#[test]
fn down_removes_orphaned_lab() {
    let (_, resources) = signal_while_starting(Signal::SIGKILL);
    assert!(resources.directory.exists());
    let down = Command::new(TOOL)
        .args(["down", &resources.id])
        .output()
        .unwrap();
    assert!(down.status.success(), "{down:?}");
    assert_eq!(leftovers(&resources), Vec::<String>::new());
}

#[test]
fn lab_is_cleaned_up_on_sigint() {
    let (status, resources) = signal_while_starting(Signal::SIGINT);
    assert_eq!(status.code(), Some(1));
    assert_eq!(leftovers(&resources), Vec::<String>::new());
}

#[test]
fn lab_is_cleaned_up_on_panic() {
    for version in OvnVersion::STABLE {
        assert_cleanup_on_panic(version);
    }
}

fn assert_cleanup_on_panic(version: OvnVersion) {
    let (sender, receiver) = mpsc::channel();
    let owner = thread::spawn(move || {
        let lab = Lab::builder().version(version).udns(1).start().unwrap();
        sender.send(LabResources::from_lab(&lab)).unwrap();
        panic!("simulated test failure");
    });
    assert!(owner.join().is_err());
    let resources = receiver.recv().unwrap();
    assert_eq!(leftovers(&resources), Vec::<String>::new());
}

#[test]
fn udn_can_be_added_and_removed_at_run_time() {
    let mut lab = Lab::builder().udns(1).start().unwrap();
    let network = lab.add_udn(7).unwrap();
    lab.add_pod(network).unwrap();
    lab.set_flows(FlowSet::Legacy).unwrap();
    assert!(
        lab.ping(network, GATEWAY_IPV4.into(), TIMEOUT)
            .unwrap()
            .is_some()
    );
    lab.remove_udn(7).unwrap();
    lab.set_flows(FlowSet::Legacy).unwrap();
    let trace = lab.trace(&lab.uplink(), &gateway_reply()).unwrap();
    assert_eq!(trace.br_int_copies, 2, "{}", trace.raw);
}

#[test]
fn secondary_localnet_creates_patch_port() {
    let mut lab = Lab::builder().udns(1).start().unwrap();
    let secondary = lab.add_secondary_localnet("storage-1").unwrap();
    assert_eq!(
        secondary.patch_port(),
        "patch-cluster_udn_storage.1_ovn_localnet_port-to-br-int"
    );
    assert!(
        lab.openflow_ports()
            .unwrap()
            .contains_key(&secondary.patch_port())
    );
}

#[test]
fn switch_restart_clears_flows_flags_and_fdb() {
    let mut lab = Lab::builder()
        .run_manager(false)
        .udns(1)
        .pods_on_networks([1])
        .start()
        .unwrap();
    lab.restart_daemon(Daemon::Vswitchd).unwrap();
    assert!(!lab.has_static_fdb_entry().unwrap());
    assert!(lab.no_flood_ports().unwrap().is_empty());
    assert_eq!(lab.flows("br-ex").unwrap().len(), 1);
    lab.set_flows(FlowSet::Legacy).unwrap();
    assert!(
        lab.ping(Network(1), GATEWAY_IPV4.into(), TIMEOUT)
            .unwrap()
            .is_some()
    );
}

#[test]
fn only_default_router_and_host_answer_for_node_address() {
    let lab = Lab::builder().udns(3).start().unwrap();
    let is_reply = |frame: &[u8]| {
        let arp_operation = frame.get(20..22);
        frame.starts_with(&GATEWAY_MAC.0) && arp_operation == Some(&ARP_REPLY)
    };
    // The legacy flows send the request to the default router twice: by explicit output and by
    // flooding.
    for (flows, expected_replies) in [(FlowSet::Legacy, 3), (FlowSet::Base, 2)] {
        lab.set_flows(flows).unwrap();
        let capture = lab.capture_outside().unwrap();
        let request = broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4);
        lab.send_from_outside(&[request], Duration::ZERO).unwrap();
        wait_until(TIMEOUT, "an ARP reply", || match capture.count(is_reply) {
            0 => Err("no reply was captured"),
            _ => Ok(()),
        })
        .unwrap();
        let quiet_period = Duration::from_secs(1);
        let replies = capture.count_when_quiet(quiet_period, is_reply).unwrap();
        assert_eq!(
            replies,
            expected_replies,
            "{flows:?}: {:02x?}",
            capture.frames()
        );
    }
}

#[test]
fn connectivity_recovers_after_restarting_all_daemons() {
    let mut lab = Lab::builder()
        .udns(1)
        .pods_on_networks([1])
        .start()
        .unwrap();
    for daemon in Daemon::ALL {
        let before = lab.pid(daemon).unwrap();
        lab.restart_daemon(daemon).unwrap();
        assert_ne!(lab.pid(daemon).unwrap(), before);
    }
    lab.set_flows(FlowSet::Legacy).unwrap();
    lab.sync().unwrap();
    wait_until(TIMEOUT * 3, "the pod to reach the outside", || {
        match lab.ping(Network(1), GATEWAY_IPV4.into(), Duration::from_secs(1)) {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .unwrap();
}
