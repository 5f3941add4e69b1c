//! Measures the agent's overhead on the kernel datapath by comparing upcalls, datapath flows and
//! revalidations with and without it.
//!
//! An upcall passes a packet from the kernel to ovs-vswitchd. In a revalidation, ovs-vswitchd
//! checks every cached datapath flow against the OpenFlow tables.

mod counters;

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    ops::Range,
    sync::LazyLock,
    thread,
    time::Duration,
};

use anyhow::ensure;
use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::broadcast_arp_request,
    lab::{AgentProcess, BRIDGE, GATEWAY_IPV4, GATEWAY_MAC, Lab, Network, wait_until},
    redirects::{self, Failovers},
    rig::{Rig, TIMEOUT, eventually},
    vm,
};

/// Number of addresses to scan. Also used as the number of on-link tunnel peers.
const ADDRESS_COUNT: u8 = 200;
/// Number of broadcast requests to send, spread across `SENDER_COUNT` hosts.
const REQUEST_COUNT: u64 = 1000;
const SENDER_COUNT: u8 = 5;
const DISCARD_PORT: u16 = 9;
const GENEVE_PORT: u16 = 6081;

// Field offsets in an untagged Ethernet frame.
const ARP_TARGET_IP: Range<usize> = 38..42;
const UDP_DESTINATION_PORT: Range<usize> = 36..38;

/// Measurements from one run.
#[derive(Debug)]
struct Costs {
    scan_revalidations: u64,
    broadcast_upcalls: u64,
    tunnel_flows: usize,
}

/// Measurements as `[without agent, with agent]`. The tests share one lab because it takes half a
/// minute to start.
static COSTS: LazyLock<[Costs; 2]> = LazyLock::new(|| {
    let rig = Rig::from_lab(
        Lab::builder()
            .pods_on_networks([1])
            .kernel_datapath()
            .start()
            .unwrap(),
    );
    let lab = &rig.lab;
    counters::disable_flow_eviction(lab);
    // Install ovnkube-node's full flow set, in which the host's Geneve packets bypass conntrack.
    // Then stop the simulated ovnkube-node (the manager) at once. Its periodic flow replacement
    // would add revalidations and delete the datapath flows we are measuring.
    let min_flow_count = 0;
    lab.spawn_manager(
        lab.manager_flows_padded_to(min_flow_count).unwrap(),
        TIMEOUT,
    )
    .unwrap()
    .stop()
    .unwrap();
    add_tunnel_peers(lab);
    [false, true].map(|has_agent| measure(&rig, has_agent))
});

/// Returns the host's tunnel peers: on-link nodes with distinct MACs, plus a few behind the
/// gateway.
fn tunnel_peers() -> impl Iterator<Item = Ipv4Addr> {
    (1..=ADDRESS_COUNT)
        .map(|host| Ipv4Addr::new(172, 18, 60, host))
        .chain((1..=20).map(|host| Ipv4Addr::new(198, 51, 100, host)))
}

/// Adds the host's neighbour entries and route for the tunnel peers. The entries are permanent, so
/// the host keeps the gateway's old MAC during the later failover.
fn add_tunnel_peers(lab: &Lab) {
    let mut lines = vec![
        format!("neigh replace {GATEWAY_IPV4} lladdr {GATEWAY_MAC} dev {BRIDGE}"),
        format!("route add 198.51.100.0/24 via {GATEWAY_IPV4}"),
    ];
    lines.extend(tunnel_peers().take(ADDRESS_COUNT.into()).map(|ip| {
        let mac = Mac([2, 0, 0, 0, 0x0c, ip.octets()[3]]);
        format!("neigh replace {ip} lladdr {mac} dev {BRIDGE}")
    }));
    let batch = lab.directory().join("peers");
    fs::write(&batch, lines.join("\n")).unwrap();
    let status = lab.node_netns().command("ip").arg("-b").arg(batch).status();
    assert!(status.unwrap().success());
}

fn start_synced_agent(rig: &Rig) -> AgentProcess {
    let agent = crate::start_steering_agent(rig, &[neighsteer_tests::rig::LONG_MIRROR_GRACE_FLAG]);
    rig.wait_until_status("the mirror to sync", |status| {
        status["mirror"][BRIDGE]["synced"] == true
    });
    agent
}

fn measure(rig: &Rig, has_agent: bool) -> Costs {
    let lab = &rig.lab;
    // The previous run stopped ovn-controller, so let it catch up on that run's announcements.
    lab.sync().unwrap();
    // `Failovers::start` inserts rows for the gateway. Retry if a router has learnt it first.
    let failovers = wait_until(TIMEOUT, "every router to have the gateway's MAC", || {
        lab.clear_mac_bindings()?;
        Failovers::start(lab, None, &[(GATEWAY_IPV4.into(), GATEWAY_MAC)])
    })
    .unwrap();
    let _agent = has_agent.then(|| start_synced_agent(rig));
    // Each run scans its own subnet. This is the third octet.
    let unscanned_subnet = if has_agent { 51 } else { 50 };
    Costs {
        scan_revalidations: count_scan_revalidations(lab, unscanned_subnet),
        broadcast_upcalls: count_broadcast_upcalls(lab),
        tunnel_flows: count_tunnel_flows_in_failover(lab, &failovers, has_agent),
    }
}

/// Scans an empty subnet from a pod, one ARP request at a time. Returns the number of
/// revalidations.
fn count_scan_revalidations(lab: &Lab, subnet: u8) -> u64 {
    let socket = lab
        .pod_netns(Network(1))
        .enter(|| UdpSocket::bind("0.0.0.0:0"))
        .unwrap()
        .unwrap();
    let capture = lab.capture_outside().unwrap();
    let before = counters::revalidations(lab);
    for host in 1..=ADDRESS_COUNT {
        let address = Ipv4Addr::new(172, 18, subnet, host);
        let is_request = |frame: &[u8]| frame.get(ARP_TARGET_IP) == Some(&address.octets());
        eventually(format_args!("a request for {address}"), || {
            socket.send_to(&[0], (address, DISCARD_PORT))?;
            // Keep the scan below OVN's rate limit.
            thread::sleep(Duration::from_millis(50));
            ensure!(capture.count(is_request) > 0, "no request was captured");
            Ok(())
        });
    }
    counters::revalidations(lab) - before
}

/// Sends ARP requests between unrelated hosts, and returns the number of upcalls.
fn count_broadcast_upcalls(lab: &Lab) -> u64 {
    let ip = |host| Ipv4Addr::new(172, 18, 9, host);
    let request =
        |host| broadcast_arp_request(Mac([2, 0, 0, 0, 0x0b, host]), ip(host), ip(host + 1));
    let send = |count: u64| {
        let frames: Vec<_> = (1..=SENDER_COUNT)
            .cycle()
            .take(count.try_into().unwrap())
            .map(request)
            .collect();
        let before = counters::processed_packets(lab);
        lab.send_from_outside(&frames, Duration::from_millis(10))
            .unwrap();
        eventually("the requests to pass through the datapath", || {
            let packet_count = counters::processed_packets(lab) - before;
            if packet_count >= count {
                Ok(())
            } else {
                Err(packet_count)
            }
        });
    };
    counters::purge(lab);

    // Warm up so that the datapath flows are installed.
    send(REQUEST_COUNT / 10);
    let arp_packets = || counters::packets(&counters::datapath_flows(lab, "eth_type(0x0806)"));
    eventually("a run in which no datapath flow is deleted", || {
        let hits_before = arp_packets();
        let upcalls_before = counters::upcalls(lab);
        send(REQUEST_COUNT);
        let hits_after = arp_packets();
        let upcalls_after = counters::upcalls(lab);
        // Deleting a flow loses its counters, so retry unless ARP flow hits plus upcalls account
        // for every request.
        ensure!(
            hits_after + upcalls_after >= hits_before + upcalls_before + REQUEST_COUNT,
            "hits {hits_before} -> {hits_after}, upcalls {upcalls_before} -> {upcalls_after}"
        );
        Ok(upcalls_after - upcalls_before)
    })
}

/// Sends Geneve packets from the host before ovn-controller has applied the gateway's new MAC.
/// Returns the number of datapath flows for them.
///
/// Meanwhile, the agent installs a redirect: a flow that rewrites the old MAC to the new one.
fn count_tunnel_flows_in_failover(lab: &Lab, failovers: &Failovers<'_>, has_agent: bool) -> usize {
    // Use a different MAC for each run. No redirect is installed if the rows already have the MAC.
    let mac = Mac([2, 0xaa, 0, 0, 0, if has_agent { 2 } else { 1 }]);
    let gateway_with_new_mac = [(GATEWAY_IPV4.into(), mac)];
    let socket = lab
        .node_netns()
        .enter(|| UdpSocket::bind("0.0.0.0:0"))
        .unwrap()
        .unwrap();
    let has_expected_redirect = || !has_agent || !redirects::flows(lab).unwrap().is_empty();
    let is_geneve =
        |frame: &[u8]| frame.get(UDP_DESTINATION_PORT) == Some(&GENEVE_PORT.to_be_bytes());
    failovers.stop_controller().unwrap();
    eventually("Geneve packets during a failover", || {
        failovers.announce(&gateway_with_new_mac)?;
        ensure!(has_expected_redirect(), "there is no redirect");
        counters::purge(lab);
        let capture = lab.capture_outside()?;
        for peer in tunnel_peers() {
            socket.send_to(&[0; 8], (peer, GENEVE_PORT))?;
            // A burst would overflow the upcall and capture sockets.
            thread::sleep(Duration::from_millis(5));
        }
        let packet_count = capture.count_when_quiet(Duration::from_millis(500), is_geneve)?;
        ensure!(
            packet_count == tunnel_peers().count(),
            "expected one packet per peer, but {packet_count} left the node"
        );
        let flows = counters::datapath_flows(lab, &format!("dst={GENEVE_PORT}"));
        ensure!(
            !flows.is_empty() && has_expected_redirect(),
            "the flows changed during the measurement"
        );
        Ok(flows.len())
    })
}

/// Prints a measurement with and without the agent, and fails if the agent adds more than
/// `max_added`.
fn assert_overhead_at_most(what: &str, max_added: u64, count: impl Fn(&Costs) -> u64) {
    if vm::skip_outside_vm() {
        return;
    }
    let [baseline, with_agent] = COSTS.each_ref().map(count);
    println!("| {what} | {baseline} without the agent | {with_agent} with it |");
    assert!(
        with_agent <= baseline + max_added,
        "{what}: the agent added more than {max_added}"
    );
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn scan_does_not_revalidate_per_address() {
    // The agent keeps renewing a short-lived flow, its lease. On a slow machine that flow can
    // expire, so allow a few revalidations.
    let max_added = u64::from(ADDRESS_COUNT) / 10;
    assert_overhead_at_most("revalidations for a scan", max_added, |costs| {
        costs.scan_revalidations
    });
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn unrelated_broadcasts_do_not_upcall_per_packet() {
    assert_overhead_at_most(
        "upcalls for broadcast requests",
        REQUEST_COUNT / 10,
        |costs| costs.broadcast_upcalls,
    );
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn redirect_does_not_split_tunnel_megaflows() {
    let max_added = 2;
    assert_overhead_at_most("datapath flows for tunnels", max_added, |costs| {
        costs.tunnel_flows.try_into().unwrap()
    });
}
