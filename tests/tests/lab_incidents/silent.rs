//! Tests how the agent classifies unanswered traffic. A changed MAC, a stopped host or an unplugged
//! cable must raise an incident, while a firewall that filters packets must not.

use std::{
    net::{IpAddr, TcpStream},
    thread,
    time::Duration,
};

use neighsteer_tests::{
    exit_code::EXIT_FAULT,
    lab::{
        BRIDGE_MAC, EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, NODE_IPV6,
        Namespace, Network, binary, wait_until,
    },
};
use serde_json::json;

use crate::{
    MAC_A, MAC_B, UNUSED_IP,
    faults::{Mode, incident_addresses, provoke_incidents, start_node, wait_for_counter_reading},
    open_incidents,
    rig::{PING_TIMEOUT, Rig, TIMEOUT, eventually},
};

/// The first marker ID that `start_node` has not used. A marker is a frame with a unique ID, and
/// `wait_for_counter_reading` returns once the agent has seen it.
const FIRST_FREE_MARKER_ID: u8 = 3;
const IPPROTO_TCP: u8 = 6;
const SERVICE_PORT: u16 = 80;
const FILTERED_PORT: u16 = 81;

fn ping_each(rig: &Rig, addresses: &[IpAddr]) {
    thread::scope(|scope| {
        for address in addresses {
            let timeout = Duration::from_secs(1);
            scope.spawn(move || rig.lab.ping(Network(1), *address, timeout).unwrap());
        }
    });
}

fn wait_for_ping_replies(rig: &Rig, addresses: &[IpAddr]) {
    for &address in addresses {
        eventually("a ping reply", || {
            rig.lab
                .ping(Network(1), address, PING_TIMEOUT)
                .unwrap()
                .ok_or(address)
        });
    }
}

/// Returns whether a pod's SYN gets a reply within a second. A reset counts as a reply.
fn is_syn_answered(rig: &Rig, address: IpAddr, port: u16) -> bool {
    let connect = || TcpStream::connect_timeout(&(address, port).into(), Duration::from_secs(1));
    let result = rig.lab.pod_netns(Network(1)).enter(connect).unwrap();
    let timed_out = result.is_err_and(|error| error.kind() == std::io::ErrorKind::TimedOut);
    !timed_out
}

fn run_ip(namespace: &Namespace, arguments: &str) {
    let status = namespace.command("ip").args(arguments.split(' ')).status();
    assert!(status.unwrap().success(), "{arguments}");
}

/// Sets the far end of the uplink `up` or `down`.
fn set_cable(rig: &Rig, state: &str) {
    run_ip(
        rig.lab.external_netns(),
        &format!("link set {EXTERNAL_INTERFACE} {state}"),
    );
}

/// Makes a host drop its replies from a TCP port.
fn block_tcp_port(namespace: &Namespace, port: u16) {
    for family in ["-4", "-6"] {
        run_ip(
            namespace,
            &format!("{family} rule add ipproto {IPPROTO_TCP} sport {port} blackhole"),
        );
    }
}

/// Adds permanent neighbour entries for this node, so that the host sends no ARP request or NS,
/// like a router whose entries last for hours.
fn add_permanent_node_entries(namespace: &Namespace, interface: &str) {
    for node in [IpAddr::from(NODE_IPV4), NODE_IPV6.into()] {
        run_ip(
            namespace,
            &format!("neigh replace {node} lladdr {BRIDGE_MAC} dev {interface} nud permanent"),
        );
    }
}

fn ignore_pings(namespace: &Namespace) {
    for key in [
        "net/ipv4/icmp_echo_ignore_all",
        "net/ipv6/icmp/echo_ignore_all",
    ] {
        namespace.sysctl(key, "1").unwrap();
    }
}

/// Returns whether two timestamps of an incident are more than `gap_ms` apart. Returns `false` if
/// they are missing because the incident is not open.
fn spans_more_than(start_ms: Option<i64>, end_ms: Option<i64>, gap_ms: i64) -> bool {
    start_ms
        .zip(end_ms)
        .is_some_and(|(start, end)| end - start > gap_ms)
}

fn check_changed_mac_incidents(mode: Mode) {
    // Use a high age threshold, or OVN's refresh probes would repair the stale bindings.
    let (rig, mut agent) = start_node(Lab::builder().age_threshold(3_600), mode);
    let _agent = if mode == Mode::Steering {
        // Restart the agent without healing, which would repair the bindings too.
        agent.terminate(TIMEOUT).unwrap();
        rig.steering_agent_with(&["--steer", "--heal=false"])
    } else {
        agent
    };
    let mut peer = rig.lab.add_peer_node(1).unwrap();
    let firewall = rig.lab.add_peer_node(2).unwrap();
    let ignore_pings_key = "net/ipv4/icmp_echo_ignore_all";
    firewall.namespace().sysctl(ignore_pings_key, "1").unwrap();
    let remote_ip = "192.0.2.1".parse().unwrap();
    let blocked_ip = "198.51.100.1".parse().unwrap();
    rig.lab.add_external_host(remote_ip).unwrap();
    let [ipv4, ipv6] = peer.addresses();
    wait_for_ping_replies(&rig, &[ipv4, ipv6, remote_ip]);
    wait_for_counter_reading(&rig, FIRST_FREE_MARKER_ID);

    // The peer changes its MAC. The other targets never answered, so they raise no incident.
    let old_mac = peer.mac();
    peer.set_mac(MAC_B).unwrap();
    let expected = [ipv4, ipv6].map(|ip| (format!("silent-host {ip}"), "answers no packets"));
    let targets = [firewall.ipv4().into(), blocked_ip, ipv4, ipv6];
    for incident in provoke_incidents(&rig, expected, || ping_each(&rig, &targets)) {
        let details = &incident["figures"];
        assert_eq!(details["macs"], json!([old_mac.to_string()]), "{incident}");
        let networks = details["networks"].as_array().unwrap();
        assert!(networks.contains(&json!("tenant-1")), "{incident}");
    }
    assert_eq!(incident_addresses(&rig), [ipv4, ipv6].into());

    // Now change the gateway's MAC as well.
    run_ip(
        rig.lab.external_netns(),
        &format!("link set {EXTERNAL_INTERFACE} address {MAC_A}"),
    );

    let expected = [(format!("silent-host {GATEWAY_IPV4}"), "the next hop")];
    let [incident] = provoke_incidents(&rig, expected, || ping_each(&rig, &[remote_ip]));
    assert_eq!(incident["figures"]["is_next_hop"], true, "{incident}");
}

#[test]
fn observer_reports_changed_macs_but_not_filtered_traffic() {
    check_changed_mac_incidents(Mode::Observing);
}

#[test]
fn steering_agent_reports_changed_macs_when_healing_is_off() {
    check_changed_mac_incidents(Mode::Steering);
}

#[test]
fn stopped_host_raises_incident_but_filtered_ports_do_not() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let firewall = rig.lab.add_peer_node(1).unwrap();
    let stopped_host = rig.lab.add_peer_node(2).unwrap();
    let remote_ip = "192.0.2.1".parse().unwrap();
    rig.lab.add_external_host(remote_ip).unwrap();
    add_permanent_node_entries(firewall.namespace(), "eth0");
    add_permanent_node_entries(stopped_host.namespace(), "eth0");
    block_tcp_port(firewall.namespace(), FILTERED_PORT);
    block_tcp_port(rig.lab.external_netns(), FILTERED_PORT);
    let ips_on_gateway = [remote_ip, GATEWAY_IPV4.into(), GATEWAY_IPV6.into()];
    let firewalled_ips = [&firewall.addresses()[..], &ips_on_gateway].concat();
    let [ipv4, ipv6] = stopped_host.addresses();
    wait_for_ping_replies(&rig, &firewalled_ips);
    wait_for_ping_replies(&rig, &[ipv4]);
    for &address in firewalled_ips.iter().chain([&ipv6]) {
        eventually("a TCP reset", || {
            if is_syn_answered(&rig, address, SERVICE_PORT) {
                Ok(())
            } else {
                Err(address)
            }
        });
    }

    // The host stops answering pings and SYNs, but still answers ARP and NDP.
    ignore_pings(stopped_host.namespace());
    block_tcp_port(stopped_host.namespace(), SERVICE_PORT);
    let send_unanswered_traffic = || {
        thread::scope(|scope| {
            for &address in &firewalled_ips {
                let rig = &rig;
                scope.spawn(move || assert!(!is_syn_answered(rig, address, FILTERED_PORT)));
            }
            scope.spawn(|| is_syn_answered(&rig, ipv6, SERVICE_PORT));
            ping_each(&rig, &[ipv4]);
        });
    };
    let keys = [ipv4, ipv6].map(|address| format!("silent-host {address}"));
    let expected = || {
        keys.clone()
            .map(|key| (key, "is answered, but IP packets are not"))
    };
    // The hosts reply to the agent's healing probes.
    provoke_incidents(&rig, expected(), send_unanswered_traffic);
    assert_eq!(open_incidents(&rig), keys);

    for (address, protocol) in [(ipv4, "ARP"), (ipv6, "NDP")] {
        send_unanswered_traffic();
        let why = rig.run(&["why", "tenant-1", &address.to_string()]);
        let text = String::from_utf8_lossy(&why.stdout);
        assert_eq!(why.status.code(), Some(EXIT_FAULT), "{text}");
        assert!(
            text.contains(&format!("{protocol} is answered, but IP packets are not")),
            "{text}"
        );
    }
    provoke_incidents(&rig, expected(), send_unanswered_traffic);
    assert_eq!(open_incidents(&rig), keys);
    assert_eq!(incident_addresses(&rig), [ipv4, ipv6].into());
}

#[test]
fn why_fails_for_stopped_host_despite_probe_reply() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let stopped_host = rig.lab.add_peer_node(1).unwrap();
    add_permanent_node_entries(stopped_host.namespace(), "eth0");
    let address = stopped_host.ipv4().into();
    wait_for_ping_replies(&rig, &[address]);
    ignore_pings(stopped_host.namespace());
    let key = format!("silent-host {address}");
    let [incident] = provoke_incidents(&rig, [(key.clone(), "answers no packets")], || {
        ping_each(&rig, &[address])
    });
    // The advice is the same in every mode, so it must not depend on a flag.
    assert!(
        !incident["advice"].to_string().contains("--heal"),
        "{incident}"
    );

    // Without NET_RAW, `why` cannot probe, so it must not claim that the host answers ARP.
    let mut unprivileged = rig.lab.node_netns().command("setpriv");
    unprivileged.args(["--bounding-set=-net_raw", "--inh-caps=-all", "--"]);
    unprivileged.arg(binary().unwrap());
    unprivileged.args(["why", "tenant-1", &address.to_string()]);
    let why = unprivileged.args(rig.lab.agent_flags()).output().unwrap();
    let text = String::from_utf8_lossy(&why.stdout);
    assert!(text.contains("silent-host is open: "), "{text}");
    assert!(!text.contains("packets are not: "), "{text}");

    let why = rig.run(&["why", "tenant-1", &address.to_string()]);
    assert_eq!(why.status.code(), Some(EXIT_FAULT), "{why:?}");
    provoke_incidents(&rig, [(key, "is answered, but IP packets are not")], || {
        ping_each(&rig, &[address])
    });
}

#[test]
fn dead_host_incident_stays_open_until_host_replies() {
    let (rig, _agent) = start_node(Lab::builder().age_threshold(3_600), Mode::Observing);
    let hosts = [1, 2].map(|number| rig.lab.add_peer_node(number).unwrap());
    // Both hosts go down, but only `silent` still has a MAC binding by then.
    let [unresolved, silent] = hosts.each_ref().map(|host| IpAddr::from(host.ipv4()));
    wait_for_ping_replies(&rig, &[unresolved]);
    run_ip(hosts[0].namespace(), "link set eth0 down");
    rig.lab.clear_mac_bindings().unwrap();
    wait_for_ping_replies(&rig, &[silent]);
    run_ip(hosts[1].namespace(), "link set eth0 down");
    let keys = [
        format!("no-answer {unresolved}"),
        format!("silent-host {silent}"),
    ];
    let with_any_text = keys.clone().map(|key| (key, ""));
    provoke_incidents(&rig, with_any_text, || {
        ping_each(&rig, &[unresolved, silent])
    });
    wait_until(
        TIMEOUT * 3,
        "both incidents to stay open for 30 s without traffic",
        || {
            let (report, _) = rig.query_json(&["incidents"]);
            let is_unchanged_for_30_s = |index: usize| {
                let incident = &report["open"][index];
                let since_ms = incident["since_ms"].as_i64();
                let changed_ms = incident["changed_ms"].as_i64();
                let last_ms = incident["last_ms"].as_i64();
                spans_more_than(changed_ms.or(since_ms), last_ms, 30_000)
            };
            if is_unchanged_for_30_s(0) && is_unchanged_for_30_s(1) {
                Ok(())
            } else {
                Err(report)
            }
        },
    )
    .unwrap();
    assert_eq!(open_incidents(&rig), keys);

    for host in &hosts {
        let address = host.ipv4().to_string();
        let passive_why = ["why", "tenant-1", &address, "--passive"];
        assert_eq!(rig.run(&passive_why).status.code(), Some(EXIT_FAULT));
        run_ip(host.namespace(), "link set eth0 up");
        eventually("`why` to find that the host is back", || {
            let why = rig.run(&["why", "tenant-1", &address]);
            if why.status.success() {
                Ok(())
            } else {
                Err(format!("{why:?}"))
            }
        });
    }
    crate::wait_for_incidents_to_close(&rig);
}

#[test]
fn unplugging_and_replugging_cable_raises_single_incident() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let resolved_ips = rig.lab.add_peer_node(1).unwrap().addresses();
    let unresolved = rig.lab.add_peer_node(2).unwrap().addresses();
    wait_for_ping_replies(&rig, &resolved_ips);
    let targets = [resolved_ips, unresolved].concat();

    set_cable(&rig, "down");
    let key = format!("no-carrier {}", rig.lab.uplink());
    wait_until(TIMEOUT * 2, "the incident to last more than 9 s", || {
        ping_each(&rig, &targets);
        let (report, _) = rig.query_json(&["incidents"]);
        let since_ms = report["open"][0]["since_ms"].as_i64();
        let last_ms = report["open"][0]["last_ms"].as_i64();
        if spans_more_than(since_ms, last_ms, 9_000) {
            Ok(())
        } else {
            Err(report)
        }
    })
    .unwrap();
    assert_eq!(open_incidents(&rig), [key]);

    set_cable(&rig, "up");
    wait_for_ping_replies(&rig, &[resolved_ips[0]]);
    let why = rig.run(&["why", "tenant-1", &resolved_ips[0].to_string()]);
    assert!(why.status.success(), "{why:?}");
    eventually("the incident to close", || {
        let open = open_incidents(&rig);
        if open.is_empty() {
            Ok(())
        } else {
            Err(format!("{open:?}"))
        }
    });
    assert_eq!(incident_addresses(&rig), [].into());

    // With the cable back, unanswered requests are reported per host again.
    let expected = [(format!("no-answer {UNUSED_IP}"), "no host answers")];
    provoke_incidents(&rig, expected, || ping_each(&rig, &[UNUSED_IP.into()]));
}

#[test]
fn hardware_offload_suppresses_silent_host_incidents_with_note() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let peer = rig.lab.add_peer_node(1).unwrap();
    add_permanent_node_entries(peer.namespace(), "eth0");
    wait_for_ping_replies(&rig, &peer.addresses());
    let offload = ["set", "open", ".", "other_config:hw-offload=true"];
    rig.lab
        .vsctl(["--no-wait"].into_iter().chain(offload))
        .unwrap();
    wait_for_counter_reading(&rig, FIRST_FREE_MARKER_ID);

    // Offloaded replies bypass the eBPF program. Simulate that by not replying at all.
    ignore_pings(peer.namespace());
    // Keep pinging for seven more counter readings, which gives an incident time to open.
    for marker_id in (FIRST_FREE_MARKER_ID + 1..).take(7) {
        ping_each(&rig, &peer.addresses());
        wait_for_counter_reading(&rig, marker_id);
    }
    assert_eq!(incident_addresses(&rig), [].into());
    eventually("the note about hardware offload", || {
        let (report, _) = rig.query_json(&["incidents"]);
        let note = report["not_seen"]["br-ex"].as_str().unwrap_or_default();
        if note.contains("hardware offload") {
            Ok(())
        } else {
            Err(report)
        }
    });

    let doctor = rig.run(&["doctor"]);
    let doctor = String::from_utf8_lossy(&doctor.stdout);
    for line in [
        "datapath: the kernel loads the tc program",
        "br-ex: with hardware offload",
    ] {
        assert!(doctor.contains(line), "{doctor}");
    }
}

#[test]
fn late_forwarding_and_link_flaps_are_attributed_to_uplink() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let resolved_ips = rig.lab.add_peer_node(1).unwrap().addresses();
    wait_for_ping_replies(&rig, &resolved_ips);
    let expected = |message| [(format!("no-carrier {}", rig.lab.uplink()), message)];

    // Simulate a switch port in spanning tree's listening and learning states.
    set_cable(&rig, "down");
    let mut tc = rig.lab.external_netns().command("tc");
    tc.args(format!("qdisc add dev {EXTERNAL_INTERFACE} root pfifo limit 0").split(' '));
    assert!(tc.status().unwrap().success());
    set_cable(&rig, "up");
    provoke_incidents(&rig, expected("has a carrier again"), || {
        ping_each(&rig, &resolved_ips)
    });

    // Now the link flaps.
    provoke_incidents(&rig, expected("times in 10 s"), || {
        set_cable(&rig, "down");
        set_cable(&rig, "up");
        ping_each(&rig, &resolved_ips);
    });
    assert_eq!(incident_addresses(&rig), [].into());
}

/// After a failover, a VRRP master that does not own the address still forwards traffic but drops
/// pings.
#[test]
fn forwarding_gateway_may_drop_pings_without_incident() {
    let (rig, _agent) = start_node(Lab::builder().age_threshold(3_600), Mode::Observing);
    let remote_ip = "192.0.2.1".parse().unwrap();
    rig.lab.add_external_host(remote_ip).unwrap();
    let gateways = [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()];
    add_permanent_node_entries(rig.lab.external_netns(), EXTERNAL_INTERFACE);
    wait_for_ping_replies(&rig, &gateways);
    ignore_pings(rig.lab.external_netns());
    // Keep pinging for five counter readings.
    for marker_id in (FIRST_FREE_MARKER_ID..).take(5) {
        ping_each(&rig, &gateways);
        // Only the traffic matters here: it shows that the gateway still forwards.
        is_syn_answered(&rig, remote_ip, SERVICE_PORT);
        wait_for_counter_reading(&rig, marker_id);
    }
    assert_eq!(incident_addresses(&rig), [].into());
}

#[test]
fn healing_agent_does_not_advise_healing_for_a_dead_host() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let host = rig.lab.add_peer_node(1).unwrap();
    let [address, _] = host.addresses();
    add_permanent_node_entries(host.namespace(), "eth0");
    wait_for_ping_replies(&rig, &[address]);
    host.namespace().ip("link set eth0 down\n").unwrap();

    // The agent's own probes show that the host does not reply to ARP either.
    let expected = [(format!("no-answer {address}"), "does not answer")];
    let [incident] = provoke_incidents(&rig, expected, || ping_each(&rig, &[address]));
    assert!(
        !incident["advice"].to_string().contains("--heal"),
        "{incident}"
    );
}
