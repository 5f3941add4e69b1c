//! Tests that the audit accepts a correctly steered bridge and reports each kind of
//! misconfiguration.

use neighsteer_ovn::fixtures::Recorded;

use super::*;
use crate::audit::{Lookups, TrafficKind, rules::is_for_resolver};

#[test]
fn correctly_configured_bridge_passes() {
    assert_eq!(Bridge::steered().messages(), Vec::<String>::new());
    let secondary_ports = [7, 8];
    let tagged = Bridge::customised(|network| network.vlan = 5, &secondary_ports);
    assert_eq!(tagged.messages(), Vec::<String>::new());
    assert!(Bridge::steered().audit().steered);
}

#[test]
fn steering_installed_by_manager_passes() {
    let ovnkube_cookie = neighsteer_openflow::ids::Cookie(0xdeff105);
    let mut bridge = Bridge::steered();
    for installed in &mut bridge.observed.flows {
        installed.flow.cookie = ovnkube_cookie;
    }
    bridge
        .observed
        .flows
        .retain(|installed| !is_for_resolver(&installed.flow));
    assert_eq!(bridge.messages(), Vec::<String>::new());
}

#[test]
fn missing_modified_or_stray_resolver_flow_is_reported() {
    let flows = Bridge::steered().observed.flows;
    for (index, _) in flows
        .iter()
        .enumerate()
        .filter(|(_, installed)| is_for_resolver(&installed.flow))
    {
        let mut bridge = Bridge::steered();
        bridge.observed.flows[index].flow.actions.remove(0);
        assert!(matches!(
            bridge.findings()[..],
            [Finding::OtherActions { .. }]
        ));
        bridge.observed.flows.remove(index);
        assert!(matches!(
            bridge.findings()[..],
            [Finding::MissingFlow { .. }]
        ));
    }
    let mut bridge = Bridge::steered();
    bridge.install(&format!(
        "cookie={}, priority=15, in_port=3, arp, actions=NORMAL",
        neighsteer_ovn::steering::plan::COOKIE
    ));
    assert!(matches!(bridge.findings()[..], [Finding::StrayFlow { .. }]));
}

#[test]
fn older_release_only_fans_out_services_and_internal_arp() {
    // The third node has a VLAN, so the host's untagged frames do not match the fan-out.
    let host_arp_fans_out_by_node = [true, true, false];
    for ((node, old_flows), host_arp_fans_out) in Recorded::UPGRADED
        .into_iter()
        .zip(host_arp_fans_out_by_node)
    {
        let group = &node.topology().groups[0];
        let plan = plan(group, all_gates(), Install::Complete);
        let mut observed = crate::fixtures::observed(&node, &plan);
        observed.flows.extend(parse_dump(old_flows).unwrap());
        let mut findings = audit(group, &plan, &observed, Vec::new()).findings;
        // Ignore ovnkube-node's flows for service addresses, which have priority 110.
        findings.retain(
            |finding| !matches!(finding, Finding::FanOut(fan_out) if fan_out.flow.priority == 110),
        );
        let [Finding::FanOut(fan_out)] = &findings[..] else {
            panic!("{findings:#?}");
        };
        assert_eq!(fan_out.traffic, [TrafficKind::UnicastArp].into());
        assert_eq!(
            fan_out.in_ports.contains("br-ex"),
            host_arp_fans_out,
            "{fan_out}"
        );
    }
}

#[test]
fn each_missing_flow_is_named() {
    let mut bridge = Bridge::with_secondary_ports(&[7]);
    let is_advertisement = |installed: &neighsteer_openflow::flow::InstalledFlow| {
        installed.flow.matches.icmpv6_type == Some(136)
    };
    bridge
        .observed
        .flows
        .retain(|installed| !is_advertisement(installed));
    insta::assert_snapshot!(bridge.messages().join("\n"));
}

#[test]
fn steering_to_follower_is_reported_as_wrong_source() {
    let mut bridge = Bridge::steered();
    let arp_steering_flow_index = 0;
    bridge.observed.flows.remove(arp_steering_flow_index);
    bridge.install(&format!(
        "cookie=0x1, priority=52, in_port=1, arp, dl_dst={BRIDGE_MAC}, actions=output:4,NORMAL"
    ));
    let findings = bridge.findings();
    let [
        Finding::WrongSource {
            outputs, wanted, ..
        },
    ] = findings.as_slice()
    else {
        panic!("{:#?}", bridge.messages())
    };
    assert_eq!(**wanted, *"patch-breth0_node-1-to-br-int");
    assert_eq!(
        *outputs,
        [
            "patch-breth0_green_node-1-to-br-int".into(),
            "NORMAL".into()
        ]
    );
}

#[test]
fn steering_flow_without_normal_action_is_reported() {
    let mut bridge = Bridge::steered();
    bridge.observed.flows[0].flow.actions.pop();
    assert!(matches!(
        bridge.findings()[..],
        [Finding::WrongSource { .. }]
    ));
}

#[test]
fn flow_for_removed_port_is_stray_only_with_our_cookie() {
    let orphan_flow = "priority=52, table=0, in_port=9, arp, actions=output:2,NORMAL";
    let mut bridge = Bridge::steered();
    bridge.install(&format!("cookie=0x1, {orphan_flow}"));
    assert_eq!(bridge.messages(), Vec::<String>::new());
    let mut bridge = Bridge::steered();
    bridge.install(&format!(
        "cookie={}, {orphan_flow}",
        neighsteer_ovn::steering::plan::COOKIE
    ));
    assert!(matches!(bridge.findings()[..], [Finding::StrayFlow { .. }]));
}

/// Inverts every no-flood flag and removes one follower port, to trigger each port finding.
#[test]
fn no_flood_is_expected_only_on_followers() {
    let mut bridge = Bridge::with_secondary_ports(&[7]);
    for port in &mut bridge.observed.ports {
        port.no_flood = !port.no_flood;
    }
    bridge
        .observed
        .ports
        .retain(|port| port.ofport != ofport(4));
    insta::assert_snapshot!(bridge.messages().join("\n"));
}

#[test]
fn static_fdb_entry_must_point_to_host_on_gateway_vlan() {
    let static_entry = |port, vlan| FdbEntry {
        port,
        vlan,
        mac: BRIDGE_MAC.parse().unwrap(),
        is_static: true,
    };
    let mut bridge = Bridge::with_network_change(|network| network.vlan = 5);
    for missing in [
        FdbEntry {
            is_static: false,
            ..static_entry(Some(Port::Local), 5)
        },
        static_entry(Some(Port::Local), 0),
    ] {
        bridge.observed.fdb = vec![missing];
        assert!(matches!(
            bridge.findings()[..],
            [Finding::FdbMissing { vlan: 5, .. }]
        ));
    }
    bridge.observed.fdb = vec![static_entry(Some(Port::Number(ofport(1))), 5)];
    assert_eq!(
        bridge.messages(),
        ["the static entry for 02:42:ac:12:00:03 in VLAN 5 points to eth0 instead of breth0"]
    );
    bridge.observed.fdb = vec![static_entry(None, 5)];
    assert!(matches!(
        bridge.findings()[..],
        [Finding::FdbElsewhere { .. }]
    ));
}

#[test]
fn router_mac_mismatch_is_reported_even_when_unsteered() {
    let mut bridge = Bridge::steered();
    bridge.group.followers[1].external_mac = "02:42:ac:12:00:99".parse().ok();
    assert_eq!(
        bridge.messages(),
        [
            "rtoe-GR_green_node-1 of GR_green_node-1 has the MAC 02:42:ac:12:00:99, but the source \
             has 02:42:ac:12:00:03"
        ]
    );
    bridge.observed.flows.clear();
    assert_eq!(bridge.findings().len(), 2);
}

#[test]
fn bridge_mac_mismatch_is_reported_once_with_advice() {
    let mut bridge = Bridge::steered();
    bridge
        .group
        .set_mismatched_host_mac("02:42:ac:12:00:77".parse().ok());
    let messages = bridge.messages();
    assert_eq!(messages.len(), 1, "{messages:?}");
    assert!(
        messages[0].contains("to do: restart ovnkube-node"),
        "{messages:?}"
    );
}

#[test]
fn unsteered_bridge_produces_single_finding() {
    let mut bridge = Bridge::steered();
    bridge.observed.flows.clear();
    bridge.observed.fdb.clear();
    bridge.observed.ports.clear();
    assert_eq!(bridge.findings(), [Finding::NotSteered]);
    assert!(!bridge.audit().steered);
}

#[test]
fn exceeding_resubmit_limit_is_reported() {
    let bridge = Bridge::steered();
    let lookups = Lookups {
        frame: TrafficKind::UnicastArp,
        lookups: 4097,
        over_limit: true,
        routers: 81,
        source: true,
    };
    let audit = audit(&bridge.group, &bridge.plan, &bridge.observed, vec![lookups]);
    assert!(matches!(
        audit.findings[..],
        [Finding::LookupLimit { lookups: 4097, .. }]
    ));
}

/// Builds a trace in which the frame reaches `routers` routers, none of which is the source.
fn trace_missing_source(frame: TrafficKind, routers: usize) -> Lookups {
    Lookups {
        source: false,
        ..trace_reaching_source(frame, routers)
    }
}

/// Builds a trace in which the frame reaches `routers` routers, including the source.
fn trace_reaching_source(frame: TrafficKind, routers: usize) -> Lookups {
    Lookups {
        frame,
        lookups: 51,
        over_limit: false,
        routers,
        source: true,
    }
}

const SEEN_BY_SOURCE: bool = true;
const NOT_SEEN_BY_SOURCE: bool = false;

#[test]
fn wrong_receivers_are_reported_despite_correct_flows() {
    let bridge = Bridge::steered();
    let lookups = vec![
        trace_missing_source(TrafficKind::UnicastArp, 0),
        trace_reaching_source(TrafficKind::BroadcastArp, 1),
        trace_reaching_source(TrafficKind::UnicastNa, 3),
        trace_missing_source(TrafficKind::MulticastNa, 1),
    ];
    let audit = audit(&bridge.group, &bridge.plan, &bridge.observed, lookups);

    assert_eq!(
        audit.findings,
        [
            Finding::WrongReceivers {
                frame: TrafficKind::UnicastArp,
                is_seen: NOT_SEEN_BY_SOURCE,
                followers: 0
            },
            Finding::WrongReceivers {
                frame: TrafficKind::UnicastNa,
                is_seen: SEEN_BY_SOURCE,
                followers: 2
            },
            Finding::WrongReceivers {
                frame: TrafficKind::MulticastNa,
                is_seen: NOT_SEEN_BY_SOURCE,
                followers: 1
            },
        ]
    );
}

#[test]
fn wrong_receivers_are_omitted_when_already_explained() {
    let mut bridge = Bridge::steered();
    bridge.install("priority=200, arp, actions=output:3,output:4");
    let lookups = vec![trace_missing_source(TrafficKind::UnicastArp, 2)];
    let with_fan_out = audit(
        &bridge.group,
        &bridge.plan,
        &bridge.observed,
        lookups.clone(),
    );
    assert!(matches!(with_fan_out.findings[..], [Finding::FanOut(_)]));
    bridge.observed.flows.clear();
    let unsteered = audit(&bridge.group, &bridge.plan, &bridge.observed, lookups);
    assert_eq!(unsteered.findings, [Finding::NotSteered]);
}

#[test]
fn fully_shadowed_steering_flow_is_reported() {
    let mut bridge = Bridge::steered();
    bridge.install("priority=200, icmp6, icmp_type=135, actions=drop");
    // These flows match only some of the frames, so the rest are still steered.
    bridge.install("priority=110, arp, arp_tpa=10.0.0.1, arp_op=1, actions=drop");
    bridge.install("priority=110, icmp6, icmp_type=134, dl_vlan=9, actions=drop");
    let findings = bridge.findings();
    let [Finding::Shadowed { flow, by }] = &findings[..] else {
        panic!("{findings:?}");
    };
    assert_eq!((flow.matches.icmpv6_type, by.priority), (Some(135), 200));
}

#[test]
fn excluded_bridge_is_reported() {
    let mut node = Node::new(&[Network::default_network()]);
    node.add_bridge_mapping("net-br-up", "br-up");
    node.add_bridge("br-up", "eth1", &[("bridge-uplink", "gone")]);
    node.add_network(&Network::user_defined("coral", 6).on_uplink("br-up"));
    let audits = crate::audit::skipped_bridges(&node.topology(), &node.rows());
    let [audit] = &audits[..] else {
        panic!("{audits:?}");
    };
    assert_eq!((&*audit.bridge, audit.steered), ("br-up", false));
    assert_eq!(
        audit.findings[0].to_string(),
        "left out: external_ids:bridge-uplink names gone, which is not a port of this bridge"
    );
    let healthy = Node::new(&[Network::default_network()]);
    assert_eq!(
        crate::audit::skipped_bridges(&healthy.topology(), &healthy.rows()),
        []
    );
}
