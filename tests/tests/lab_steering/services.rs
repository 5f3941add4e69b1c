//! Tests steering of ARP requests and NS that target a service's external address. They must still
//! reach the host, without fanning out to every gateway router.
//!
//! The source is the gateway router that still receives ARP/NDP. The others are followers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::Range,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::steering::plan::MAX_SERVICE_ADDRESSES;
use neighsteer_tests::{
    frames::{
        arp::Arp, arp_announcement, broadcast_arp_request, hex, neighbor_solicitation,
        unicast_solicitation,
    },
    lab::{
        BRIDGE_MAC, BondOn, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network, Trace,
        UPLINK_PATCH, wait_until,
    },
    tools::run_checked,
};
use serde_json::json;

use crate::{
    rig::{COOKIE, Rig, STEER, TIMEOUT, bridge, eventually, now_ms, packets},
    support::{bridge_counter, start_event_driven_agent, unmanaged_rig_with_udns},
};

const SERVICE_IPV4: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 50);
const SERVICE_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 0x50);
/// Priority of our flows for requests that target a service address.
const REQUEST_PRIORITY: u16 = 111;
/// Priority of our flows for announcements of a service address.
const ANNOUNCEMENT_PRIORITY: u16 = 112;
/// The cookie on ovnkube-node's flows for the test service.
const SERVICE_COOKIE: &str = "cookie=0x25223f00bbd09464";
const NO_VLAN: Option<u16> = None;
const ARP_REPLY: [u8; 2] = [0, 2];
const NEIGHBOR_ADVERTISEMENT: u8 = 136;
const ADDRESSES: [IpAddr; 2] = [IpAddr::V4(SERVICE_IPV4), IpAddr::V6(SERVICE_IPV6)];
/// An interval longer than any test, so that the manager replaces the flows only once.
const NEVER: Duration = Duration::from_secs(3600);

/// Returns ovnkube-node's flows for a dual-stack service.
fn ovnkube_service_flows(lab: &Lab, network: Network, vlan: Option<u16>) -> String {
    let flows = ADDRESSES.map(|address| lab.service_flow(network, address, vlan).unwrap());
    flows.concat()
}

/// Runs ovnkube-node's `replace-flows` once, with `extra_flows` added.
fn replace_flows(lab: &Lab, extra_flows: &str) {
    let flows = lab.manager_flows().unwrap() + extra_flows;
    lab.spawn_manager(flows, NEVER).unwrap().stop().unwrap();
}

/// Runs the ovs-ofctl `command` on br-ex once for each line of `flows`.
fn ofctl(lab: &Lab, command: &str, flows: &str) {
    for flow in flows.lines() {
        lab.ofctl_on("br-ex", &[command], &[flow]).unwrap();
    }
}

/// Installs ovnkube-node's flows for a dual-stack service on a node without a gateway VLAN.
fn add_untagged_service(lab: &Lab, network: Network) {
    ofctl(
        lab,
        "add-flow",
        &ovnkube_service_flows(lab, network, NO_VLAN),
    );
}

/// Returns our flows for service addresses.
fn our_service_flows(rig: &Rig) -> Vec<String> {
    let mut flows = rig.our_flows();
    flows.retain(|flow| flow.contains("priority=111") || flow.contains("priority=112"));
    flows
}

/// A number of service addresses, and of our flows for them: two per IPv4 address and one per
/// IPv6 address.
#[derive(Clone, Copy)]
struct ServiceCounts {
    addresses: usize,
    flows: usize,
}

const NO_SERVICES: ServiceCounts = ServiceCounts {
    addresses: 0,
    flows: 0,
};
const IPV6_ONLY: ServiceCounts = ServiceCounts {
    addresses: 1,
    flows: 1,
};
const DUAL_STACK: ServiceCounts = ServiceCounts {
    addresses: 2,
    flows: 3,
};

/// Waits until the agent reports the service addresses and has installed the flows for them.
fn wait_for_service_flows(rig: &Rig, ServiceCounts { addresses, flows }: ServiceCounts) {
    // The largest lab needs this long on a busy machine.
    wait_until(10 * TIMEOUT, "our flows for service addresses", || {
        let status = rig.status();
        let address_count =
            bridge(&status, "br-ex").map(|bridge| bridge["service_addresses"].clone());
        let flow_count = our_service_flows(rig).len();
        if address_count == Some(addresses.into()) && flow_count == flows {
            Ok(())
        } else {
            Err(format!("{address_count:?} addresses, {flow_count} flows"))
        }
    })
    .unwrap();
}

// Indices into the result of `requests`.
const BROADCAST_ARP: usize = 0;
const FLOODED_REQUESTS: Range<usize> = 0..2;
const UNICAST_ARP: usize = 2;

/// Returns requests for the service addresses: broadcast ARP, multicast NS, unicast ARP and unicast
/// NS.
fn requests() -> [Vec<u8>; 4] {
    [
        broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, SERVICE_IPV4),
        neighbor_solicitation(GATEWAY_MAC, GATEWAY_IPV6, SERVICE_IPV6),
        Arp::request(GATEWAY_MAC, GATEWAY_IPV4, SERVICE_IPV4)
            .frame(BRIDGE_MAC)
            .to_bytes(),
        unicast_solicitation(GATEWAY_MAC, GATEWAY_IPV6, BRIDGE_MAC, SERVICE_IPV6),
    ]
}

fn trace(lab: &Lab, frame: &[u8]) -> Trace {
    lab.trace(&lab.uplink(), frame).unwrap()
}

/// Assigns the service addresses to the host, which stands in for a load balancer speaker, and
/// asserts that it answers `requests`.
fn assert_host_answers(lab: &Lab, requests: &[Vec<u8>]) {
    for address in [
        format!("{SERVICE_IPV4}/32"),
        format!("{SERVICE_IPV6}/128 nodad"),
    ] {
        let status = lab
            .node_netns()
            .command("ip")
            .args(["address", "replace", "dev", "br-ex"])
            .args(address.split(' '))
            .status()
            .unwrap();
        assert!(status.success());
    }

    let capture = lab.capture_outside().unwrap();
    // These offsets assume an untagged frame.
    let is_reply = |frame: &[u8]| {
        let operation = frame.get(20..22);
        let sender_ip = frame.get(28..32);
        operation == Some(&ARP_REPLY) && sender_ip == Some(&SERVICE_IPV4.octets())
    };
    let is_advertisement = |frame: &[u8]| {
        let icmp_type = frame.get(54);
        let target = frame.get(62..78);
        icmp_type == Some(&NEIGHBOR_ADVERTISEMENT) && target == Some(&SERVICE_IPV6.octets())
    };
    wait_until(4 * TIMEOUT, "the host's ARP reply and NA", || {
        let replies = capture.count(is_reply);
        let advertisements = capture.count(is_advertisement);
        if replies > 0 && advertisements > 0 {
            return Ok(());
        }
        lab.send_from_outside(requests, Duration::ZERO).unwrap();
        Err(format!("{replies} ARP replies, {advertisements} NAs"))
    })
    .unwrap();
}

/// 100 UDNs are enough to exceed the resubmit limit. Running with `NEIGHSTEER_LAB_MANY=500` takes
/// minutes and starves concurrent tests.
#[test]
fn flow_and_resubmit_counts_do_not_grow_with_networks() {
    let many_udns =
        std::env::var("NEIGHSTEER_LAB_MANY").map_or(100, |number| number.parse().unwrap());
    let [cost_with_few, cost_with_many] = [5, many_udns].map(|udns| {
        let rig = Rig::new(Lab::builder().run_manager(false).udns(udns));
        // Put the service in a UDN so that its requests are delivered to the source.
        add_untagged_service(&rig.lab, Network(1));
        let before = trace(&rig.lab, &requests()[BROADCAST_ARP]);
        assert!(before.br_int_copies >= 5, "{}", before.br_int_copies);
        // Without the agent, only the large lab exceeds the resubmit limit.
        assert_eq!(before.over_limit, udns == many_udns);
        let _agent = rig.agent(&[&STEER[..], &["--mirror=asked"]].concat());
        wait_for_service_flows(&rig, DUAL_STACK);
        let resubmits = requests().map(|request| {
            let trace = trace(&rig.lab, &request);
            assert_eq!(trace.priority(), Some(REQUEST_PRIORITY));
            assert_eq!(trace.br_int_copies, 1);
            trace.lookups
        });
        assert_host_answers(&rig.lab, &requests()[FLOODED_REQUESTS]);
        let flows = rig.our_flows();
        assert!(flows.len() > DUAL_STACK.flows, "{flows:?}");
        (resubmits, flows.len())
    });
    assert_eq!(cost_with_few, cost_with_many);
}

#[test]
fn flows_track_services_and_are_removed_by_pause_and_cleanup() {
    let rig = unmanaged_rig_with_udns(3);
    let lab = &rig.lab;
    let flows = ovnkube_service_flows(lab, Network::DEFAULT, NO_VLAN);
    replace_flows(lab, &flows);
    let dry_run = rig.json(&[&["agent", "--dry-run"], &STEER[..]].concat());
    assert_eq!(
        dry_run.to_string().matches("priority=111").count(),
        2,
        "{dry_run}"
    );
    assert_eq!(our_service_flows(&rig), Vec::<String>::new());

    let mut agent = start_event_driven_agent(&rig);
    wait_for_service_flows(&rig, DUAL_STACK);
    // A single table lookup means that the request enters no router pipeline.
    assert_eq!(trace(lab, &requests()[BROADCAST_ARP]).lookups, 1);
    // Keep the services, remove them, then add them again.
    for (flows, expected) in [
        (&*flows, DUAL_STACK),
        ("", NO_SERVICES),
        (&*flows, DUAL_STACK),
    ] {
        replace_flows(lab, flows);
        wait_for_service_flows(&rig, expected);
    }

    // The agent must also notice changes that do not touch its own flows.
    ofctl(lab, "del-flows", &format!("{SERVICE_COOKIE}/-1,arp"));
    wait_for_service_flows(&rig, IPV6_ONLY);
    add_untagged_service(lab, Network(2));
    wait_for_service_flows(&rig, DUAL_STACK);
    eventually("the source to get requests for a UDN's service", || {
        let router_copies = requests().map(|request| trace(lab, &request).br_int_copies);
        if router_copies == [1; 4] {
            Ok(())
        } else {
            Err(format!("{router_copies:?}"))
        }
    });
    let differences = rig.run(&["flows", "--diff"]);
    assert!(differences.status.success(), "{differences:?}");

    for (command, expected) in [("pause", NO_SERVICES), ("resume", DUAL_STACK)] {
        run_checked(&mut rig.query(&[command]));
        wait_for_service_flows(&rig, expected);
    }
    agent.terminate(TIMEOUT).unwrap();
    assert!(rig.run(&["cleanup"]).status.success());
    let remaining = lab.flows("br-ex").unwrap().concat();
    assert!(!remaining.contains(COOKIE));
    assert_eq!(remaining.matches(SERVICE_COOKIE).count(), 2);
}

#[test]
fn diagnostics_agree_and_audit_reports_unsteered_service_flow() {
    let rig = unmanaged_rig_with_udns(3);
    let lab = &rig.lab;
    add_untagged_service(lab, Network::DEFAULT);
    let _agent = start_event_driven_agent(&rig);
    wait_for_service_flows(&rig, DUAL_STACK);

    for request in requests() {
        let report = rig.json(&["trace", "--hex", &hex(&request)]);
        assert_eq!(report["disagreements"], json!([]), "{report}");
        let kind = report["classifier"]["kind"].as_str().unwrap();
        let decision = report["classifier"]["decision"].as_str().unwrap();
        let before = packets(&rig, kind, decision);
        eventually("stats to count the traced decision", || {
            lab.send_from_outside(std::slice::from_ref(&request), Duration::ZERO)
                .unwrap();
            if packets(&rig, kind, decision) > before {
                Ok(())
            } else {
                Err(decision)
            }
        });
    }
    assert_eq!(rig.json(&["audit"])[0]["findings"], json!([]));

    // Add an action that the agent does not recognise, so that it stops steering this address.
    let flow = lab
        .service_flow(Network::DEFAULT, SERVICE_IPV4.into(), NO_VLAN)
        .unwrap();
    ofctl(
        lab,
        "add-flow",
        &flow.replace("actions=", "actions=set_queue:1,"),
    );
    wait_for_service_flows(&rig, IPV6_ONLY);
    let findings = rig.json(&["audit"])[0]["findings"].clone();
    assert_eq!(findings.as_array().unwrap().len(), 1, "{findings}");
    assert_eq!(findings[0]["finding"], "fan-out");
    assert!(
        findings[0]["flow"]["match"]
            .as_str()
            .unwrap()
            .contains("172.18.0.50")
    );
    let report = rig.json(&["trace", "--hex", &hex(&requests()[UNICAST_ARP])]);
    assert_eq!(
        report["disagreements"][0]["disagreement"],
        "seen-by-followers"
    );
}

#[test]
fn host_receives_request_untagged_on_gateway_vlan() {
    const VLAN: u8 = 117;
    let rig = unmanaged_rig_with_udns(2);
    let lab = &rig.lab;
    lab.set_gateway_vlan(Some(VLAN.into())).unwrap();
    lab.sync().unwrap();
    ofctl(
        lab,
        "add-flow",
        &ovnkube_service_flows(lab, Network::DEFAULT, Some(VLAN.into())),
    );

    let _agent = start_event_driven_agent(&rig);
    wait_for_service_flows(&rig, DUAL_STACK);
    let add_vlan_tag = |frame: Vec<u8>| [&frame[..12], &[0x81, 0, 0, VLAN], &frame[12..]].concat();
    let requests = requests().map(add_vlan_tag);
    for request in &requests {
        let trace = trace(lab, request);
        assert_eq!(trace.priority(), Some(REQUEST_PRIORITY));
        assert_eq!(trace.lookups, 1);
    }
    assert_host_answers(lab, &requests[FLOODED_REQUESTS]);

    let announcement = trace(
        lab,
        &add_vlan_tag(arp_announcement(GATEWAY_MAC, SERVICE_IPV4)),
    );
    assert_eq!(announcement.priority(), Some(ANNOUNCEMENT_PRIORITY));
    assert_eq!(announcement.br_int_copies, 1);
    assert!(
        announcement.lookups > 10,
        "the source must process the announcement: {}",
        announcement.raw
    );
    let differences = rig.run(&["flows", "--diff"]);
    assert!(differences.status.success(), "{differences:?}");
}

#[test]
fn service_failover_reaches_followers_with_or_without_source_row() {
    const OLD_MAC: &str = "02:aa:00:00:00:01";
    const NEW_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 2]);
    let rig = unmanaged_rig_with_udns(2);
    let lab = &rig.lab;
    let second_service = Ipv4Addr::new(172, 18, 0, 51);
    // Each service address is listed with the networks whose routers have a row for it.
    let cases = [
        (SERVICE_IPV4, &[Network::DEFAULT, Network(2)][..]),
        (second_service, &[Network(2)]),
    ];

    for (address, networks) in cases {
        let flow = lab
            .service_flow(Network::DEFAULT, address.into(), NO_VLAN)
            .unwrap();
        ofctl(lab, "add-flow", &flow);
        for network in networks {
            lab.insert_mac_binding(*network, &address.to_string(), OLD_MAC, now_ms())
                .unwrap();
        }
    }

    let _agent = start_event_driven_agent(&rig);
    let two_ipv4_services = ServiceCounts {
        addresses: 2,
        flows: 4,
    };
    wait_for_service_flows(&rig, two_ipv4_services);
    for (address, _) in cases {
        eventually("every row to have the new MAC", || {
            let rows = lab.mac_bindings(address.into()).unwrap();
            if !rows.is_empty() && rows.iter().all(|row| row.mac == NEW_MAC.to_string()) {
                return Ok(());
            }
            lab.send_from_outside(&[arp_announcement(NEW_MAC, address)], Duration::ZERO)
                .unwrap();
            Err(format!("{rows:?}"))
        });
    }
}

#[test]
fn service_request_from_new_mac_updates_bindings() {
    const OLD_MAC: &str = "02:aa:00:00:00:01";
    const NEW_MAC: Mac = Mac([0x02, 0xaa, 0, 0, 0, 2]);
    let rig = unmanaged_rig_with_udns(2);
    let lab = &rig.lab;
    let ipv4 = Ipv4Addr::new(172, 18, 0, 77);
    let ipv6 = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 0x77);
    let cases = [
        (
            IpAddr::V4(ipv4),
            broadcast_arp_request(NEW_MAC, ipv4, SERVICE_IPV4),
        ),
        (
            IpAddr::V6(ipv6),
            neighbor_solicitation(NEW_MAC, ipv6, SERVICE_IPV6),
        ),
    ];
    add_untagged_service(lab, Network::DEFAULT);

    for (host, _) in &cases {
        for network in lab.networks() {
            lab.insert_mac_binding(network, &host.to_string(), OLD_MAC, now_ms())
                .unwrap();
        }
    }

    let _agent = start_event_driven_agent(&rig);
    wait_for_service_flows(&rig, DUAL_STACK);
    for (host, request) in cases {
        eventually("every row to have the new MAC", || {
            let rows = lab.mac_bindings(host).unwrap();
            if rows.len() == 3 && rows.iter().all(|row| row.mac == NEW_MAC.to_string()) {
                return Ok(());
            }
            lab.send_from_outside(std::slice::from_ref(&request), Duration::ZERO)
                .unwrap();
            Err(format!("{rows:?}"))
        });
    }
}

#[test]
fn request_from_bond_reaches_host_but_not_routers() {
    let rig = unmanaged_rig_with_udns(2);
    let lab = &rig.lab;
    lab.bond_uplink(BondOn::PhysicalBridge(NO_VLAN), FlowSet::Legacy)
        .unwrap();
    add_untagged_service(lab, Network::DEFAULT);
    let _agent = start_event_driven_agent(&rig);
    wait_for_service_flows(&rig, DUAL_STACK);
    for request in requests() {
        let trace = lab.trace(UPLINK_PATCH, &request).unwrap();
        assert_eq!(trace.priority(), Some(REQUEST_PRIORITY));
        assert_eq!(trace.br_int_copies, 0);
    }
    assert_host_answers(lab, &requests()[FLOODED_REQUESTS]);
}

#[test]
fn addresses_over_limit_are_counted_and_logged() {
    let rig = unmanaged_rig_with_udns(2);
    let flow = rig
        .lab
        .service_flow(Network::DEFAULT, SERVICE_IPV6.into(), NO_VLAN)
        .unwrap();
    let flows = (0..MAX_SERVICE_ADDRESSES + 2)
        .map(|number| flow.replace("::50", &format!("::1:{number:x}")));
    replace_flows(&rig.lab, &flows.collect::<String>());
    let mut agent = start_event_driven_agent(&rig);
    let at_limit = ServiceCounts {
        addresses: MAX_SERVICE_ADDRESSES,
        flows: MAX_SERVICE_ADDRESSES,
    };
    wait_for_service_flows(&rig, at_limit);
    assert_eq!(bridge_counter(&rig, "service_addresses_over_max"), 2);
    agent
        .wait_for_log("too many service addresses", TIMEOUT)
        .unwrap();
}
