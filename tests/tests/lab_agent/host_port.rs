//! Tests nodes whose host is behind a port that only ovnkube-node's flows and FDB entry name.

use std::fs;

use neighsteer_tests::lab::{
    AgentProcess, BRIDGE, BRIDGE_MAC, Builder, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4,
    NODE_IPV6, Network, Release,
};
use serde_json::json;

use crate::rig::{Rig, TIMEOUT, bridge, eventually};

/// The two representors. The host starts behind the one whose name sorts last.
const FIRST: &str = "pf0hpf";
const SECOND: &str = "pf1hpf";
const LOCAL_PORT_MAC: &str = "02:42:ac:12:00:fe";

/// In the mode `full`, a node with an accelerated gateway interface. Otherwise a DPU with two PFs.
struct Node {
    rig: Rig,
    mode: &'static str,
}

impl Node {
    fn start(mode: &'static str) -> Self {
        Self::start_with(mode, Lab::builder().release(Release::V1_3))
    }

    fn start_with(mode: &'static str, builder: Builder) -> Self {
        let rig = Rig::new(builder.run_manager(false).pods_on_networks([1]).udns(2));
        let (lab, netns) = (&rig.lab, rig.lab.node_netns());
        lab.describe_port(&lab.uplink(), "p0").unwrap();
        for port in [FIRST, SECOND] {
            let peer = format!("{port}-host");
            netns
                .ip(&format!("link add {port} up type veth peer name {peer}\n"))
                .unwrap();
            netns
                .sysctl(&format!("net/ipv4/conf/{peer}/arp_ignore"), "0")
                .unwrap();
            netns
                .sysctl(&format!("net/ipv6/conf/{peer}/disable_ipv6"), "0")
                .unwrap();
            lab.describe_port(port, port).unwrap();
            lab.vsctl(["add-port", BRIDGE, port]).unwrap();
        }
        let hwaddr = format!("other_config:hwaddr=\"{LOCAL_PORT_MAC}\"");
        lab.vsctl(["set", "bridge", BRIDGE, &hwaddr]).unwrap();
        let uplink = lab.uplink();
        netns
            .ip(&format!(
                "addr flush dev {BRIDGE}\nlink set {uplink} address {LOCAL_PORT_MAC}\n"
            ))
            .unwrap();
        netns
            .sysctl(&format!("net/ipv4/conf/{BRIDGE}/arp_ignore"), "8")
            .unwrap();
        let node = Self { rig, mode };
        node.put_host_behind(SECOND);
        node
    }

    /// Moves the node's addresses, and writes what ovnkube-node writes when it starts.
    fn put_host_behind(&self, port: &str) {
        let lab = &self.rig.lab;
        let other = if port == FIRST { SECOND } else { FIRST };
        let commands = format!(
            "addr flush dev {other}-host\n\
             link set {other}-host down\n\
             link set {port}-host address {BRIDGE_MAC} up\n\
             addr add {NODE_IPV4}/16 dev {port}-host\n\
             addr add {NODE_IPV6}/64 dev {port}-host nodad\n"
        );
        lab.node_netns().ip(&commands).unwrap();
        lab.configure_masquerade_on(&format!("{port}-host"), lab.networks())
            .unwrap();
        lab.add_static_fdb_entry_to(port).unwrap();
        let flows = lab
            .manager_flows()
            .unwrap()
            .replace("LOCAL", &self.number(port));
        lab.spawn_manager(flows, TIMEOUT).unwrap().stop().unwrap();
    }

    fn number(&self, port: &str) -> String {
        self.rig.lab.ofport(port).unwrap().to_string()
    }

    fn agent(&self, flags: &[&str]) -> AgentProcess {
        let sysfs = self.rig.lab.sysfs().display().to_string();
        self.rig
            .agent(&[&["--mode", self.mode, "--sysfs", &sysfs], flags].concat())
    }

    fn wait_until_healthy(&self, host: &str) {
        self.rig
            .wait_until_status("a healthy agent that knows the host's port", |status| {
                status["groups"][0]["host"] == host
                    && status["settled"] == true
                    && status["problems"] == json!([])
            });
    }

    fn wait_until_declined(&self, reason: &str) {
        self.rig.wait_until_status(reason, |status| {
            status["problems"].to_string().contains(reason)
                && bridge(status, BRIDGE)
                    .is_some_and(|bridge| bridge["converged"] == true && bridge["flows"] == 0)
        });
    }

    #[track_caller]
    fn assert_host_works(&self, port: &str) {
        let lab = &self.rig.lab;
        assert_eq!(lab.static_fdb_entry().unwrap(), Some(self.number(port)));
        lab.sync_datapath().unwrap();
        let netns = lab.node_netns();
        netns.ip(&format!("neigh flush dev {port}-host\n")).unwrap();
        for gateway in [GATEWAY_IPV4.to_string(), GATEWAY_IPV6.to_string()] {
            let output = netns
                .command("ping")
                .args(["-c1", "-W10", &gateway])
                .output()
                .unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }

    /// Leaves the FDB and the state file as 0.6.0 does when it takes `guess` for the host's port.
    fn guess_wrongly(&self, guess: &str, replaced: &[&str]) {
        let entry = |port: &str| json!({ "mac": BRIDGE_MAC.to_string(), "vlan": 0, "port": port });
        let replaced: Vec<_> = replaced.iter().copied().map(entry).collect();
        let record = json!({ "static_fdb": [entry(guess)], "static_fdb_replaced": replaced });
        let state = json!({ "format": 2, "bridges": { BRIDGE: record } });
        let directory = self.rig.lab.state_directory();
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("state.json"), state.to_string()).unwrap();
        self.rig.lab.add_static_fdb_entry_to(guess).unwrap();
    }

    fn clean_up(&self) {
        let output = self.rig.run(&["cleanup"]);
        assert!(output.status.success(), "{output:?}");
    }
}

fn assert_host_works_in_every_state(node: &Node) {
    let mut observer = node.agent(&[]);
    node.wait_until_healthy(SECOND);
    node.assert_host_works(SECOND);
    observer.terminate(TIMEOUT).unwrap();

    let mut agent = node.agent(&["--steer"]);
    node.wait_until_healthy(SECOND);
    assert!(!node.rig.our_flows().is_empty());
    node.assert_host_works(SECOND);
    node.rig.ping(Network(1), GATEWAY_IPV4.into());

    agent.kill().unwrap();
    eventually("the steering flows to expire", || {
        let flows = node.rig.our_flows();
        flows.is_empty().then_some(()).ok_or(flows.len())
    });
    node.assert_host_works(SECOND);

    let mut agent = node.agent(&["--steer"]);
    node.wait_until_healthy(SECOND);
    node.put_host_behind(FIRST);
    node.wait_until_healthy(FIRST);
    node.assert_host_works(FIRST);
    assert_eq!(
        bridge(&node.rig.status(), BRIDGE).unwrap()["fdb_changed"],
        0
    );

    agent.terminate(TIMEOUT).unwrap();
    node.clean_up();
    node.assert_host_works(FIRST);
    let topology = node.rig.json(&["topology", "--mode", node.mode]);
    assert_eq!(topology["groups"][0]["host"]["representor"]["name"], FIRST);
}

#[test]
fn host_on_accelerated_interface_works_in_every_state() {
    assert_host_works_in_every_state(&Node::start("full"));
}

#[test]
fn host_behind_second_pf_works_in_every_state() {
    assert_host_works_in_every_state(&Node::start("dpu"));
}

#[test]
fn wrong_entry_of_an_earlier_agent_is_corrected() {
    let mut node = Node::start("full");
    for (mode, guess) in [("full", BRIDGE), ("dpu", FIRST)] {
        node.mode = mode;
        // After a restart of ovs-vswitchd, there was no entry to replace.
        for replaced in [&[SECOND][..], &[]] {
            for flags in [&["--steer"][..], &[]] {
                node.guess_wrongly(guess, replaced);
                let mut agent = node.agent(flags);
                node.wait_until_healthy(SECOND);
                node.assert_host_works(SECOND);
                agent.terminate(TIMEOUT).unwrap();
                node.assert_host_works(SECOND);
            }
            node.guess_wrongly(guess, replaced);
            node.clean_up();
            node.assert_host_works(SECOND);
        }
    }
}

#[test]
fn bridge_is_not_steered_while_the_host_port_is_in_doubt() {
    let node = Node::start("dpu");
    let mut observer = node.agent(&["--host-representor", FIRST]);
    node.wait_until_healthy(SECOND);
    observer.terminate(TIMEOUT).unwrap();

    let mut agent = node.agent(&["--steer", "--host-representor", FIRST]);
    node.wait_until_declined("--host-representor names pf0hpf");
    node.assert_host_works(SECOND);
    agent.terminate(TIMEOUT).unwrap();

    let lab = &node.rig.lab;
    lab.add_static_fdb_entry_to(FIRST).unwrap();
    let _agent = node.agent(&["--steer"]);
    node.wait_until_declined("name different ports");
    assert_eq!(lab.static_fdb_entry().unwrap(), Some(node.number(FIRST)));
    lab.add_static_fdb_entry_to(SECOND).unwrap();
    node.wait_until_healthy(SECOND);
}

#[test]
fn hosts_frames_choose_among_pfs_on_a_bridge_without_ovnkube() {
    let node = Node::start("dpu");
    let lab = &node.rig.lab;
    node.rig.remove_ovnkube_flows();
    let netns = lab.node_netns();
    netns.ip(&format!("link set {SECOND} down\n")).unwrap();
    lab.remove_static_fdb_entry().unwrap();

    let mut observer = node.agent(&[]);
    node.rig
        .wait_until_status("the bridge to be observed", |status| {
            status["groups"][0].is_object()
        });
    observer.terminate(TIMEOUT).unwrap();

    let _agent = node.agent(&["--steer", "--flows=complete"]);
    node.wait_until_declined("may be behind any of");
    netns.ip(&format!("link set {SECOND} up\n")).unwrap();
    eventually("the host's frames to decide", || {
        let mut ping = netns.command("ping");
        ping.args(["-c1", "-W1", &GATEWAY_IPV4.to_string()])
            .output()
            .unwrap();
        lab.static_fdb_entry().unwrap().ok_or("no static FDB entry")
    });
    node.wait_until_healthy(SECOND);
    node.assert_host_works(SECOND);
}

#[test]
fn accelerated_interface_in_a_vlan_is_steered_without_findings() {
    for release in [Release::V1_3, Release::V1_4] {
        let node = Node::start_with("full", Lab::builder().release(release).vlan(100));
        let rig = &node.rig;
        rig.lab.vsctl(["del-port", BRIDGE, FIRST]).unwrap();
        rig.lab.vsctl(["set", "port", SECOND, "tag=100"]).unwrap();
        let mut agent = node.agent(&["--steer"]);
        node.wait_until_healthy(SECOND);
        rig.wait_for_lease();
        rig.ping(Network(1), GATEWAY_IPV4.into());
        rig.wait_until_known_to_all(GATEWAY_IPV4.into());
        for command in [
            &["audit"][..],
            &["why", "default", &GATEWAY_IPV4.to_string()],
        ] {
            let output = rig.run(command);
            assert!(output.status.success(), "{release}: {output:?}");
        }
        node.assert_host_works(SECOND);
        agent.terminate(TIMEOUT).unwrap();
        node.clean_up();
        // Without an agent, the host cannot resolve IPv6 here: ovnkube-node floods NAs with their tag.
        let entry = rig.lab.static_fdb_entry().unwrap();
        assert_eq!(entry, Some(node.number(SECOND)));
    }
}

#[test]
fn host_behind_a_vf_is_judged_by_that_interface_and_not_by_the_bridges() {
    let node = Node::start("full");
    let netns = node.rig.lab.node_netns();
    netns.ip(&format!("link set {BRIDGE} down\n")).unwrap();
    let _agent = node.agent(&[]);
    node.wait_until_healthy(SECOND);
    let sysfs = node.rig.lab.sysfs().display().to_string();
    let doctor = node.rig.run(&["doctor", "--sysfs", &sysfs]);
    assert!(doctor.status.success(), "{doctor:?}");

    let vf = format!("{SECOND}-host");
    for (command, text) in [
        (
            format!("neigh del fd69::4 dev {vf}\n"),
            format!("entry on {vf} for fd69::4"),
        ),
        (
            format!("link set {vf} down\n"),
            format!("interface {vf} is down"),
        ),
    ] {
        netns.ip(&command).unwrap();
        node.rig.wait_until_status(&text, |status| {
            status["problems"].to_string().contains(&text)
        });
    }
}
