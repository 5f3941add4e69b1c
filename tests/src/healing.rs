//! Injects stale-MAC faults and asserts that the agent heals them within the time limit. Shared by
//! the kernel and userspace datapath tests.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::{
    apiserver::{self, ApiServer, NODES},
    egress_nodes::{egress_ip_object, start_api_server},
    lab::{
        AgentProcess, BRIDGE, BRIDGE_MAC, EXTERNAL_INTERFACE, GATEWAY_IPV4, NODE, NODE_IPV4,
        NODE_IPV6, Network, POD_IPV4, POD_IPV6, node_manifest,
    },
    rig::{Rig, eventually},
    stale_macs::{Kind, MovingHost, Stream},
};

/// Maximum acceptable outage for two-way traffic.
pub const MAX_OUTAGE: Duration = Duration::from_secs(5);
/// Addresses behind the gateway.
pub const REMOTE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];
/// The EgressIPs configured by [`add_egress_ips`].
pub const EGRESS_IPS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(172, 18, 0, 60)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 0x60)),
];
/// A MAC that is initially unused in the lab.
pub const OTHER_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 0x99]);

/// Starts an agent, and waits until healing is active. `flags` must include `--steer` or `--heal`.
pub fn healing_agent(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let agent = rig.agent(flags);
    rig.wait_until_status("healing to become active", |status| {
        status["healing"][BRIDGE]["state"] == "active" && status["settled"] == true
    });
    // An agent that mirrors must also have set up the shared lookup, through which UDNs use the
    // default network's MAC bindings.
    if flags.contains(&"--steer") && rig.status()["mirror"][BRIDGE].is_object() {
        rig.wait_for_lookup(BRIDGE, "active");
    }
    agent
}

/// Like [`healing_agent`], with an API server that assigns [`EGRESS_IPS`] to the node. The server
/// runs until the sender is dropped.
pub fn agent_with_assignments(
    rig: &Rig,
    mode: &str,
) -> (AgentProcess, ApiServer, oneshot::Sender<()>) {
    let (server, shutdown) = start_api_server(&rig.lab);
    server.put(
        NODES,
        node_manifest(NODE, &rig.lab.chassis(), BRIDGE_MAC, NODE_IPV4, NODE_IPV6),
    );
    server.enable_resource(apiserver::EGRESS_IPS);
    for ip in EGRESS_IPS {
        server.put(apiserver::EGRESS_IPS, egress_ip_object(ip, NODE));
    }
    let kubeconfig = format!("--kubeconfig={}", server.kubeconfig().display());
    let agent = healing_agent(rig, &[mode, "--nodes=kubernetes", &kubeconfig]);
    (agent, server, shutdown)
}

/// Returns the agent's healing status for the bridge.
pub fn status(rig: &Rig) -> Value {
    rig.wait_for_status("the healing status", |status| {
        status["healing"].get(BRIDGE).cloned()
    })
}

/// Asserts that all streams recover in time.
#[track_caller]
pub fn assert_recovered(rig: &Rig, streams: &[Stream], fault_time: Instant) {
    // An outage of `None` means that the stream did not recover within the limit.
    let outages: Vec<_> = streams
        .iter()
        .map(|stream| stream.time_to_recover(fault_time, MAX_OUTAGE))
        .collect();
    println!("outages: {outages:?}");
    assert!(
        !outages.contains(&None),
        "a stream did not recover in time; outages: {outages:?}, healing status: {}",
        status(rig)
    );
}

/// Silently changes a host's MAC while it exchanges every kind of two-way traffic with the pod on
/// `network`, and asserts that the traffic recovers.
pub fn assert_host_move_heals(rig: &Rig, network: Network) {
    let pod = rig.lab.pod_netns(network);
    let host_number = 20;
    let mut host = MovingHost::start(&rig.lab, host_number, &pod, &Kind::TWO_WAY).unwrap();
    let outages = host.change_mac(MAX_OUTAGE).unwrap();
    println!("outages: {outages:?}");
    assert!(
        !outages.contains(&None),
        "a stream did not recover in time; outages: {outages:?}, healing status: {}",
        status(rig)
    );
}

/// Starts continuous IPv4 and IPv6 queries through the gateway from the pod on `network`.
pub fn routed_streams(rig: &Rig, network: Network) -> [Stream; 2] {
    let outside = rig.lab.external_netns();
    let streams = REMOTE.map(|address| {
        outside
            .ip(&format!("link set lo up\naddr replace {address} dev lo\n"))
            .unwrap();
        eventually("the address to be usable", || {
            Stream::start(&rig.lab.pod_netns(network), outside, address, Kind::Queries)
        })
    });
    for stream in &streams {
        stream.wait_for_exchanges(2).unwrap();
    }
    streams
}

/// Changes the gateway's MAC without announcing it, and returns the time of the change.
pub fn set_gateway_mac(rig: &Rig, mac: Mac) -> Instant {
    let command = format!("link set {EXTERNAL_INTERFACE} address {mac}\n");
    rig.lab.external_netns().ip(&command).unwrap();
    Instant::now()
}

/// Silently changes the gateway's MAC while a network's pod sends through it.
pub fn assert_gateway_move_heals(rig: &Rig, network: Network) {
    let streams = routed_streams(rig, network);
    let mac = Mac([2, 0xaa, 0, 0, 0, 1]);
    let fault_time = set_gateway_mac(rig, mac);
    assert_recovered(rig, &streams, fault_time);
    eventually("all routers to have the new MAC", || {
        let rows = rig.lab.mac_bindings(GATEWAY_IPV4.into()).unwrap();
        if rows.iter().all(|row| row.mac == mac.to_string()) {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    });
}

/// Assigns [`EGRESS_IPS`] to the default network's pod, using the same SNAT rules as ovnkube.
pub fn add_egress_ips(rig: &Rig) {
    let router = Network::DEFAULT.gateway_router();
    for (egress_ip, pod_ip) in EGRESS_IPS
        .into_iter()
        .zip([IpAddr::from(POD_IPV4), POD_IPV6.into()])
    {
        let pod_ip = pod_ip.to_string();
        rig.nbctl(&["--if-exists", "lr-nat-del", &router, "snat", &pod_ip]);
        rig.nbctl(&[
            "--wait=hv",
            "lr-nat-add",
            &router,
            "snat",
            &egress_ip.to_string(),
            &pod_ip,
        ]);
    }
}

/// Poisons the gateway's neighbour cache by mapping [`EGRESS_IPS`] to [`OTHER_MAC`] with a
/// four-hour lifetime. Returns the time of the change.
pub fn misdirect_egress_ips(rig: &Rig) -> Instant {
    let outside = rig.lab.external_netns();
    for (family, address) in ["ipv4", "ipv6"].into_iter().zip(EGRESS_IPS) {
        let key = format!("net/{family}/neigh/{EXTERNAL_INTERFACE}/base_reachable_time_ms");
        outside.sysctl(&key, "14400000").unwrap();
        let command = format!(
            "neigh replace {address} lladdr {OTHER_MAC} dev {EXTERNAL_INTERFACE} nud reachable\n"
        );
        outside.ip(&command).unwrap();
    }
    Instant::now()
}

/// Runs every fault in turn: a host MAC change, a gateway MAC change, and stale EgressIP entries on
/// the gateway. Requires pods on networks 0 and 1, and [`agent_with_assignments`].
pub fn heal_each_fault(rig: &Rig) {
    add_egress_ips(rig);
    assert_host_move_heals(rig, Network(1));
    assert_gateway_move_heals(rig, Network(1));
    let streams = routed_streams(rig, Network::DEFAULT);
    let fault_time = misdirect_egress_ips(rig);
    assert_recovered(rig, &streams, fault_time);
}
