//! What belongs to a busy network is no incident: programs of real hosts, and ten thousand frames.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    frames::{Mac, arp_announcement, arp_reply, who_has},
    lab::{
        BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, NODE_IPV6, Network, PeerNode,
        wait_until,
    },
};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;

use crate::{
    Ended, ONE, SHARED, add_port,
    rig::{Rig, TIMEOUT, eventually, is_request},
    wrong,
};

/// What keepalived gives to one host at a time.
const VIRTUAL: Ipv4Addr = Ipv4Addr::new(172, 18, 5, 1);
/// Between two frames: 500 a second.
const PACE: Duration = Duration::from_millis(2);

/// Starts a program on a host.
fn start(host: &PeerNode, program: &[&str]) -> Ended {
    let mut command = host.namespace().command(program[0]);
    command.args(&program[1..]).stdout(Stdio::null());
    Ended(command.stderr(Stdio::null()).spawn().unwrap())
}

/// Runs a program on a host to its end.
pub(crate) fn run(host: &PeerNode, program: &[&str]) {
    assert!(
        start(host, program).0.wait().unwrap().success(),
        "{program:?}"
    );
}

/// Writes a program's file into the lab's folder.
fn file(rig: &Rig, name: &str, content: &str) -> String {
    let path = rig.lab.directory().join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// A host takes part in VRRP (RFC 9568).
fn keepalived(rig: &Rig, host: &PeerNode, priority: u8) -> Ended {
    let config = format!(
        "vrrp_instance one {{\n interface eth0\n virtual_router_id 7\n priority {priority}\n \
         virtual_ipaddress {{\n {VIRTUAL}/16\n }}\n}}\n"
    );
    let config = file(rig, &format!("keepalived{priority}"), &config);
    let [pid, vrrp] = ["pid", "vrrp"].map(|suffix| format!("{config}.{suffix}"));
    let files = ["-f", &config, "-p", &pid, "-r", &vrrp];
    start(host, &[&["keepalived", "-n", "-P"][..], &files].concat())
}

/// Waits until a host says that it has the address, and has a pod reach it.
fn wait_for_host(rig: &Rig, address: IpAddr, mac: Mac) {
    eventually(format!("{address} at {mac}"), || {
        let (listed, _) = rig.query_json(&["neighbors", &address.to_string()]);
        let is_there = listed[0]["claims"][0]["mac"] == mac.to_string();
        if is_there { Ok(()) } else { Err(listed) }
    });
    // OVN learns the MAC independently of the agent's neighbour table.
    eventually("no router with another MAC", || {
        let rows = rig.lab.mac_bindings(address).unwrap();
        let is_current = rows.iter().all(|row| row.mac == mac.to_string());
        if is_current {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    });
    rig.lab.sync().unwrap();
    rig.ping(Network(1), address);
}

#[test]
fn ten_thousand_frames_of_a_busy_network_are_no_incident() {
    // The hundred hosts come faster than OVN-Kubernetes' meter allows, which is an incident.
    let rig = Rig::build(Lab::builder().meter(false), 2, &[1]);
    add_port(&rig);
    let _agent = rig.steering_agent();
    let hosts = [1, 2, 3, 4].map(|number| rig.lab.add_peer_node(number).unwrap());
    let known = (0..5_000).map(|number| u8::try_from(number % 100).unwrap());
    let known = known.map(|host| (Mac([2, 0, 0, 0, 2, host]), Ipv4Addr::new(172, 18, 7, host)));
    let frames = known.flat_map(|(mac, ip)| {
        let asks = who_has(mac, ip, GATEWAY_IPV4);
        [asks, arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4)]
    });
    let frames: Vec<_> = frames.collect();
    thread::scope(|scope| {
        scope.spawn(|| rig.lab.send_from_outside(&frames, PACE).unwrap());

        // A virtual address goes to the other host where the first one stops.
        let first = keepalived(&rig, &hosts[0], 200);
        wait_for_host(&rig, VIRTUAL.into(), hosts[0].mac());
        let _second = keepalived(&rig, &hosts[1], 100);
        let pid = i32::try_from(first.0.id()).unwrap();
        kill(Pid::from_raw(pid), Signal::SIGTERM).unwrap();
        wait_for_host(&rig, VIRTUAL.into(), hosts[1].mac());

        // DHCP clients probe the address that they are offered (RFC 5227).
        let leases = file(&rig, "leases", "");
        let config =
            format!("start 172.18.6.1\nend 172.18.6.9\ninterface eth0\nlease_file {leases}\n");
        let config = file(&rig, "udhcpd", &config);
        let _server = start(&hosts[2], &["busybox", "udhcpd", "-f", &config]);
        run(
            &hosts[3],
            &[
                "busybox",
                "udhcpc",
                "-i",
                "eth0",
                "-a",
                "-n",
                "-q",
                "-s",
                "/bin/true",
            ],
        );

        // IPv6 hosts have temporary addresses (RFC 8981).
        let is_private = "net/ipv6/conf/eth0/use_tempaddr";
        hosts[3].namespace().sysctl(is_private, "2").unwrap();
        let address = ["fd00:18:0:0:4::4/64", "dev", "eth0", "mngtmpaddr"];
        run(&hosts[3], &[&["ip", "addr", "add"][..], &address].concat());
        run(&hosts[3], &["ping", "-c", "1", &NODE_IPV6.to_string()]);

        // A virtual machine leaves this node, and announces itself from its new place; so does a bond's address.
        let announced = vec![arp_announcement(ONE, SHARED); 5];
        let pace = Duration::from_millis(50);
        rig.lab
            .send(rig.lab.node_netns(), "vm1", &announced, pace)
            .unwrap();
        rig.lab.send_from_outside(&announced, pace).unwrap();
    });
    let last = Ipv4Addr::new(172, 18, 7, 200);
    let frame = arp_reply(ONE, last, BRIDGE_MAC, NODE_IPV4);
    rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
    eventually("all frames to be read", || {
        let (listed, _) = rig.query_json(&["neighbors", &last.to_string()]);
        if listed[0].is_object() {
            Ok(())
        } else {
            Err(listed)
        }
    });
    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let none = json!({"node": report["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(report, none);
}

#[test]
fn the_probes_by_which_ovn_refreshes_rows_are_no_incident() {
    // OVN probes a row in use once the neighbour has sent nothing for this long. A reply refreshes the row without a
    // probe, so the pods send UDP to a socket that never answers.
    let rig = Rig::build(Lab::builder().age_threshold(16), 2, &[0, 1]);
    let _agent = rig.steering_agent();
    let bind = || UdpSocket::bind("[::]:9").unwrap();
    let _sink = rig.lab.external_netns().enter(bind).unwrap();
    let mut neighbours = vec![IpAddr::from(GATEWAY_IPV4), GATEWAY_IPV6.into()];
    for host in (1..=5).map(|host| IpAddr::from([172, 18, 7, host])) {
        rig.lab.add_external_host(host).unwrap();
        neighbours.push(host);
    }
    let pods = [Network::DEFAULT, Network(1)].map(|network| {
        for neighbour in &neighbours {
            rig.ping(network, *neighbour);
        }
        rig.lab.pod_netns(network).enter(bind).unwrap()
    });
    // The rows exist, so each further request is a probe.
    let capture = rig.lab.capture_outside().unwrap();
    let start = Instant::now();
    wait_until(TIMEOUT * 4, "two probes of each neighbour", || {
        let probes: Vec<_> = neighbours
            .iter()
            .map(|neighbour| {
                for pod in &pods {
                    pod.send_to(b"one way", (*neighbour, 9)).unwrap();
                }
                capture.count(|frame| is_request(frame, *neighbour))
            })
            .collect();
        let is_enough =
            probes.iter().all(|count| *count >= 2) && start.elapsed() > Duration::from_secs(20);
        if is_enough {
            Ok(())
        } else {
            Err(format!("{probes:?}"))
        }
    })
    .unwrap();
    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let none = json!({"node": report["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(report, none);
    // The masquerade next hop, which never answers, is not on the way.
    assert_eq!(wrong(&rig, &["tenant-1", "192.0.2.1"]), None);
}
