//! Guards against false positives on a busy network. VRRP failover, DHCP, OVN's refresh probes and
//! ten thousand ordinary ARP frames must not raise an incident.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp_announcement, arp_reply, broadcast_arp_request},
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
    ChildGuard, HOST_IP, MAC_A, add_vm_port, failing_why_step,
    rig::{Rig, TIMEOUT, eventually, is_request},
};

/// The address that keepalived assigns to one host at a time.
const VIRTUAL_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 5, 1);
const MASTER_PRIORITY: u8 = 200;
const BACKUP_PRIORITY: u8 = 100;
/// The interval between frames, for 500 frames a second.
const PACE: Duration = Duration::from_millis(2);

/// Starts a program on a host.
fn spawn_on_host(host: &PeerNode, program: &[&str]) -> ChildGuard {
    let mut command = host.namespace().command(program[0]);
    command.args(&program[1..]).stdout(Stdio::null());
    ChildGuard(command.stderr(Stdio::null()).spawn().unwrap())
}

/// Runs a program on a host and asserts that it succeeds.
pub(crate) fn run_on_host(host: &PeerNode, program: &[&str]) {
    assert!(
        spawn_on_host(host, program).0.wait().unwrap().success(),
        "{program:?}"
    );
}

/// Writes a file into the lab's directory and returns its path.
fn write_file(rig: &Rig, name: &str, content: &str) -> String {
    let path = rig.lab.directory().join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// Starts keepalived on a host to run VRRP (RFC 9568).
fn start_keepalived(rig: &Rig, host: &PeerNode, priority: u8) -> ChildGuard {
    let config = format!(
        "vrrp_instance one {{\n interface eth0\n virtual_router_id 7\n priority {priority}\n \
         virtual_ipaddress {{\n {VIRTUAL_IP}/16\n }}\n}}\n"
    );
    let config = write_file(rig, &format!("keepalived{priority}"), &config);
    let pid_file = format!("{config}.pid");
    let vrrp_pid_file = format!("{config}.vrrp");
    let files = ["-f", &config, "-p", &pid_file, "-r", &vrrp_pid_file];
    spawn_on_host(host, &[&["keepalived", "-n", "-P"][..], &files].concat())
}

/// Waits until `mac` claims the address, then asserts that a pod can ping it.
fn wait_for_host(rig: &Rig, address: IpAddr, mac: Mac) {
    eventually(format!("{mac} to claim {address}"), || {
        let (listing, _) = rig.query_json(&["neighbors", &address.to_string()]);
        let is_claimed = listing[0]["claims"][0]["mac"] == mac.to_string();
        if is_claimed { Ok(()) } else { Err(listing) }
    });

    // OVN learns the MAC independently of the agent's neighbour table.
    eventually("all routers to have the current MAC", || {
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
fn busy_network_raises_no_incidents() {
    // Disable OVN-Kubernetes' meter, since a hundred new hosts at this rate would exceed it and
    // raise an incident.
    let rig = Rig::new(Lab::builder().meter(false).udns(2).pods_on_networks([1]));
    add_vm_port(&rig);
    let _agent = rig.steering_agent();
    let [vrrp_master, vrrp_backup, dhcp_server, client] =
        [1, 2, 3, 4].map(|number| rig.lab.add_peer_node(number).unwrap());
    let frames: Vec<_> = (0..5_000)
        .map(|number| u8::try_from(number % 100).unwrap())
        .map(|host| (Mac([2, 0, 0, 0, 2, host]), Ipv4Addr::new(172, 18, 7, host)))
        .flat_map(|(mac, ip)| {
            let request = broadcast_arp_request(mac, ip, GATEWAY_IPV4);
            [request, arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4)]
        })
        .collect();

    thread::scope(|scope| {
        scope.spawn(|| rig.lab.send_from_outside(&frames, PACE).unwrap());

        // The virtual IP fails over to the second host when the first one stops.
        let master_daemon = start_keepalived(&rig, &vrrp_master, MASTER_PRIORITY);
        wait_for_host(&rig, VIRTUAL_IP.into(), vrrp_master.mac());
        let _backup_daemon = start_keepalived(&rig, &vrrp_backup, BACKUP_PRIORITY);
        let pid = i32::try_from(master_daemon.0.id()).unwrap();
        kill(Pid::from_raw(pid), Signal::SIGTERM).unwrap();
        wait_for_host(&rig, VIRTUAL_IP.into(), vrrp_backup.mac());

        // DHCP clients probe the address that they are offered (RFC 5227).
        let leases = write_file(&rig, "leases", "");
        let config =
            format!("start 172.18.6.1\nend 172.18.6.9\ninterface eth0\nlease_file {leases}\n");
        let config = write_file(&rig, "udhcpd", &config);
        let _server = spawn_on_host(&dhcp_server, &["busybox", "udhcpd", "-f", &config]);
        run_on_host(
            &client,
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
        let tempaddr_sysctl = "net/ipv6/conf/eth0/use_tempaddr";
        client.namespace().sysctl(tempaddr_sysctl, "2").unwrap();
        let address = ["fd00:18:0:0:4::4/64", "dev", "eth0", "mngtmpaddr"];
        run_on_host(&client, &[&["ip", "addr", "add"][..], &address].concat());
        run_on_host(&client, &["ping", "-c", "1", &NODE_IPV6.to_string()]);

        // A VM migrates off this node and announces itself from outside. A bond failover looks the
        // same.
        let announcements = vec![arp_announcement(MAC_A, HOST_IP); 5];
        let pace = Duration::from_millis(50);
        rig.lab
            .send(rig.lab.node_netns(), "vm1", &announcements, pace)
            .unwrap();
        rig.lab.send_from_outside(&announcements, pace).unwrap();
    });

    // Once the agent lists this last sender, it has read all earlier frames.
    let marker_ip = Ipv4Addr::new(172, 18, 7, 200);
    let frame = arp_reply(MAC_A, marker_ip, BRIDGE_MAC, NODE_IPV4);
    rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
    eventually("all frames to be read", || {
        let (listing, _) = rig.query_json(&["neighbors", &marker_ip.to_string()]);
        if listing[0].is_object() {
            Ok(())
        } else {
            Err(listing)
        }
    });

    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let empty_report = json!({"node": report["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(report, empty_report);
}

#[test]
fn ovn_refresh_probes_raise_no_incidents() {
    // OVN probes an active row once the neighbour has been silent for the age threshold. Return
    // traffic would refresh the row without a probe, so the pods send UDP to a socket that never
    // replies.
    let rig = Rig::new(
        Lab::builder()
            .age_threshold(16)
            .udns(2)
            .pods_on_networks([0, 1]),
    );
    let _agent = rig.steering_agent();
    let bind = || UdpSocket::bind("[::]:9").unwrap();
    let _sink = rig.lab.external_netns().enter(bind).unwrap();
    let mut neighbours = vec![IpAddr::from(GATEWAY_IPV4), GATEWAY_IPV6.into()];
    for host in (1..=5).map(|host| IpAddr::from([172, 18, 7, host])) {
        rig.lab.add_external_host(host).unwrap();
        neighbours.push(host);
    }

    let pod_sockets = [Network::DEFAULT, Network(1)].map(|network| {
        for neighbour in &neighbours {
            rig.ping(network, *neighbour);
        }
        rig.lab.pod_netns(network).enter(bind).unwrap()
    });

    // The rows exist, so each further request is a probe.
    let capture = rig.lab.capture_outside().unwrap();
    let start = Instant::now();
    wait_until(TIMEOUT * 4, "two probes to each neighbour", || {
        let probes: Vec<_> = neighbours
            .iter()
            .map(|neighbour| {
                for socket in &pod_sockets {
                    socket.send_to(b"one way", (*neighbour, 9)).unwrap();
                }
                capture.count(|frame| is_request(frame, *neighbour))
            })
            .collect();
        let is_enough =
            probes.iter().all(|count| *count >= 2) && start.elapsed() > Duration::from_secs(20);
        if is_enough {
            Ok(())
        } else {
            Err(format!("probes per neighbour: {probes:?}"))
        }
    })
    .unwrap();
    let (report, _) = rig.query_json(&["incidents", "--all"]);
    let empty_report = json!({"node": report["node"], "open": [], "over": [], "left_out": 0});
    assert_eq!(report, empty_report);

    // The masquerade next hop never replies, but it is not on the packet's path.
    assert_eq!(failing_why_step(&rig, &["tenant-1", "192.0.2.1"]), None);
}
