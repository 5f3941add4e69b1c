//! Tests for fan-out detection, covering which flows neighbour traffic can reach and which are
//! shadowed.

use super::*;
use crate::audit::{FanOut, TrafficKind};

// ovnkube-node's fan-out flows, as (table, priority). There are two multicast flows (ARP and NA)
// and two advertisement flows (RA and NA).
const MULTICAST: (u8, u16) = (0, 11);
const UNICAST: (u8, u16) = (0, 10);
const ADVERTISEMENT: (u8, u16) = (1, 14);

/// The port number of a secondary localnet network.
const SECONDARY_PORT: u16 = 7;
const NO_SECONDARY_PORTS: &[u16] = &[];

// The VLAN part of the match in ovnkube-node's flows.
const ANY_VLAN: &str = "";
const ONLY_VLAN_5: &str = "dl_vlan=5, ";

/// Where ovnkube-node puts `NORMAL` or `FLOOD` among the outputs. Newer releases put it first.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    FloodFirst,
    FloodLast,
}

/// Returns ovnkube-node's flows that ARP and NDP can reach. `vlan` is `ANY_VLAN` or `ONLY_VLAN_5`.
fn ovnkube_flows(vlan: &str, order: Order) -> String {
    let mac = BRIDGE_MAC;
    let (broadcast, flood) = if order == Order::FloodFirst {
        ("NORMAL,output:3,output:4", "FLOOD,output:3,output:4")
    } else {
        (
            "output:2,output:3,output:4,NORMAL",
            "output:3,output:4,FLOOD",
        )
    };
    let mut flows = vec![
        format!("priority=12, {vlan}arp, arp_op=1, arp_tpa=172.18.0.3, actions=output:2,NORMAL"),
        format!(
            "priority=12, {vlan}icmp6, icmpv6_type=135, nd_target=fd00::3, actions=output:2,NORMAL"
        ),
        format!("priority=11, in_port=1, {vlan}dl_dst=ff:ff:ff:ff:ff:ff, arp, actions={broadcast}"),
        format!(
            "priority=11, in_port=1, {vlan}dl_dst=33:33:00:00:00:01, icmp6, icmpv6_type=136, \
             actions={broadcast}"
        ),
        format!("priority=10, {vlan}dl_dst={mac}, actions=output:2,output:3,output:4,NORMAL"),
        format!("table=1, priority=14, icmp6, icmpv6_type=134, actions={flood}"),
        format!("table=1, priority=14, icmp6, icmpv6_type=136, actions={flood}"),
        format!("priority=50, ip, dl_dst={mac}, actions=ct(table=1,zone=64000,nat)"),
        format!("priority=50, ipv6, dl_dst={mac}, actions=ct(table=1,zone=64000,nat)"),
        "priority=100, in_port=LOCAL, ipv6, actions=ct(commit,zone=64000),output:1".to_owned(),
        "priority=700, in_port=2, icmp, actions=drop".to_owned(),
        "priority=500, in_port=2, ip, nw_src=172.18.0.3, nw_dst=169.254.0.2, \
         actions=ct(commit,table=4,zone=64001,nat(dst=172.18.0.3))"
            .to_owned(),
        "priority=205, in_port=1, udp, dl_dst=02:42:ac:12:00:03, tp_dst=6081, actions=LOCAL"
            .to_owned(),
        "table=1, priority=13, in_port=1, udp, tp_dst=3784, actions=output:2,LOCAL".to_owned(),
        format!("table=1, priority=10, {vlan}dl_dst={mac}, actions=LOCAL"),
        "table=1, priority=0, actions=NORMAL".to_owned(),
    ];
    for port in [2, 3, 4] {
        flows.push(format!(
            "priority=100, in_port={port}, ip, actions=ct(commit,zone=64000),output:1"
        ));
        flows.push(format!(
            "table=1, priority=100, ip, ct_state=+est+trk, ct_mark={port}, actions=output:{port}"
        ));
        flows.push(format!(
            "priority=10, in_port={port}, dl_src={mac}, actions=NORMAL"
        ));
        flows.push(format!("priority=9, in_port={port}, actions=drop"));
    }
    flows.join("\n")
}

/// Builds a bridge with ovnkube-node's flows, the catch-all and the agent's flows on top of them
/// (the overlay). `change` is applied to each network, and `secondary` lists localnet ports.
fn with_overlay(
    change: impl Fn(&mut Network),
    secondary: &[u16],
    vlan: &str,
    order: Order,
) -> Bridge {
    let mut bridge = Bridge::customised(change, secondary);
    let overlay = bridge.overlay();
    bridge.observed.flows.clear();
    bridge.install(&ovnkube_flows(vlan, order));
    bridge.install("priority=0, actions=NORMAL");
    bridge.install(&overlay.join("\n"));
    bridge
}

/// A `change` that leaves the network as it is.
fn keep_network(_: &mut Network) {}

/// Like [`with_overlay`], without a gateway VLAN or secondary ports.
fn untagged_overlay(order: Order) -> Bridge {
    with_overlay(keep_network, NO_SECONDARY_PORTS, ANY_VLAN, order)
}

/// Applies `change` to the match of each of our flows, except the steering flows.
fn change_matches(bridge: &mut Bridge, change: impl Fn(&mut neighsteer_openflow::matching::Match)) {
    for installed in &mut bridge.observed.flows {
        if installed.flow.cookie == neighsteer_ovn::steering::plan::COOKIE
            && installed.flow.priority != neighsteer_ovn::steering::plan::STEERING_PRIORITY
        {
            change(&mut installed.flow.matches);
        }
    }
}

fn unsteered() -> Bridge {
    let mut bridge = Bridge::steered();
    bridge.observed.flows.clear();
    bridge.install("priority=0, actions=NORMAL");
    bridge
}

fn fan_out(bridge: &Bridge, (table, priority): (u8, u16)) -> FanOut {
    bridge
        .findings()
        .into_iter()
        .find_map(|finding| match finding {
            Finding::FanOut(fan_out)
                if (fan_out.flow.table, fan_out.flow.priority) == (table, priority) =>
            {
                Some(fan_out)
            }
            _ => None,
        })
        .unwrap()
}

#[test]
fn stock_ovnkube_bridge_is_unsteered_and_fans_out() {
    for order in [Order::FloodFirst, Order::FloodLast] {
        let mut bridge = unsteered();
        bridge.install(&ovnkube_flows(ANY_VLAN, order));
        let findings = bridge.findings();
        assert_eq!(findings.first(), Some(&Finding::NotSteered));
        assert_eq!(findings.len(), 6, "{:#?}", bridge.messages());
        assert_eq!(
            bridge.fan_outs(),
            [MULTICAST, MULTICAST, UNICAST, ADVERTISEMENT, ADVERTISEMENT]
        );
        let unicast = fan_out(&bridge, UNICAST);
        assert_eq!((unicast.outputs, unicast.routers), (3, 3));
        // NDP to the bridge's MAC is diverted to conntrack before it reaches this flow.
        assert_eq!(unicast.traffic, [TrafficKind::UnicastArp].into());
        for port in ["eth0", "breth0", "patch-breth0_node-1-to-br-int"] {
            assert!(unicast.in_ports.contains(port), "{unicast}");
        }
        let advertisements = fan_out(&bridge, ADVERTISEMENT);
        assert_eq!((advertisements.outputs, advertisements.routers), (2, 3));
    }
}

#[test]
fn steering_flows_do_not_cover_broadcast_multicast_or_internal_arp() {
    let mut bridge = Bridge::steered();
    bridge.remove_non_steering_flows();
    bridge.install(&ovnkube_flows(ANY_VLAN, Order::FloodFirst));
    bridge.install("priority=0, actions=NORMAL");
    assert_eq!(
        bridge.fan_outs(),
        [MULTICAST, MULTICAST, UNICAST],
        "{:#?}",
        bridge.messages()
    );
    let traffic: Vec<_> = bridge
        .findings()
        .into_iter()
        .filter_map(|finding| match finding {
            Finding::FanOut(fan_out) => Some(fan_out.traffic.into_iter().collect::<Vec<_>>()),
            _ => None,
        })
        .collect();
    assert_eq!(
        traffic,
        [
            vec![TrafficKind::MulticastNa],
            vec![TrafficKind::BroadcastArp],
            vec![TrafficKind::UnicastArp]
        ]
    );
}

#[test]
fn overlay_shadows_all_ovnkube_fan_outs() {
    for order in [Order::FloodFirst, Order::FloodLast] {
        assert_eq!(untagged_overlay(order).messages(), Vec::<String>::new());
        let tagged = with_overlay(
            |network| network.vlan = 5,
            &[SECONDARY_PORT],
            ONLY_VLAN_5,
            order,
        );
        assert_eq!(tagged.messages(), Vec::<String>::new());
    }
}

#[test]
fn flows_for_another_vlan_do_not_shadow() {
    let mut bridge = with_overlay(
        |network| network.vlan = 5,
        NO_SECONDARY_PORTS,
        ONLY_VLAN_5,
        Order::FloodFirst,
    );
    change_matches(&mut bridge, |matches| matches.dl_vlan = Some(6));
    assert_eq!(bridge.fan_outs(), [MULTICAST, MULTICAST, UNICAST]);
    // Without a gateway VLAN, frames must be steered regardless of their tag, so matching a single
    // VLAN is not enough.
    let mut bridge = untagged_overlay(Order::FloodFirst);
    change_matches(&mut bridge, |matches| matches.dl_vlan = Some(5));
    assert_eq!(bridge.fan_outs(), [MULTICAST, MULTICAST, UNICAST]);
}

#[test]
fn secondary_ingress_port_needs_dedicated_flows() {
    let mut bridge = with_overlay(keep_network, &[SECONDARY_PORT], ANY_VLAN, Order::FloodFirst);
    assert_eq!(bridge.messages(), Vec::<String>::new());
    let secondary = Some(ofport(SECONDARY_PORT).into());
    bridge
        .observed
        .flows
        .retain(|installed| installed.flow.matches.in_port != secondary);
    // ARP is still steered, by the catch-all for ports without dedicated flows.
    assert_eq!(bridge.fan_outs(), [ADVERTISEMENT, ADVERTISEMENT]);
    let in_ports = fan_out(&bridge, ADVERTISEMENT).in_ports;
    assert_eq!(
        in_ports,
        ["patch-net7_ovn_localnet_port-to-br-int".into()].into()
    );
}

#[test]
fn steering_below_conntrack_priority_leaves_ndp_fan_out() {
    let mut bridge = unsteered();
    bridge.install(&ovnkube_flows(ANY_VLAN, Order::FloodFirst));
    let low_priority_flows: Vec<String> = bridge
        .plan
        .flows
        .iter()
        .filter(|flow| neighsteer_ovn::steering::plan::is_steering(flow))
        .map(|flow| {
            let mut flow = flow.clone();
            flow.priority = 49;
            flow.to_string()
        })
        .collect();
    bridge.install(&low_priority_flows.join("\n"));
    // External ARP is still steered before the priority 10 fan-out, but NDP hits the priority 50
    // conntrack flow first.
    assert!(!fan_out(&bridge, UNICAST).in_ports.contains("eth0"));
    assert_eq!(
        bridge.fan_outs(),
        [MULTICAST, MULTICAST, UNICAST, ADVERTISEMENT, ADVERTISEMENT]
    );
}

#[test]
fn service_bypass_outranks_steering_and_fans_out() {
    let mut bridge = Bridge::steered();
    bridge.install(
        "cookie=0xabc, priority=110, in_port=1, arp, arp_op=1, arp_tpa=5.5.5.5, \
         actions=LOCAL,output:2,output:3,output:4",
    );
    bridge.install(
        "cookie=0xabc, priority=110, in_port=1, icmp6, icmp_type=135, icmp_code=0, \
         nd_target=fd05::5, actions=LOCAL,output:3,output:4",
    );
    assert_eq!(bridge.fan_outs(), [(0, 110), (0, 110)]);
    let [arp, ns] = bridge.findings().try_into().unwrap();
    let (Finding::FanOut(arp), Finding::FanOut(ns)) = (arp, ns) else {
        panic!("{:#?}", bridge.messages())
    };
    assert_eq!((arp.outputs, arp.routers), (4, 3));
    assert_eq!(
        arp.traffic,
        [TrafficKind::UnicastArp, TrafficKind::BroadcastArp].into()
    );
    assert_eq!((ns.outputs, ns.routers), (3, 2));
}

#[test]
fn shadowing_requires_full_overlap() {
    let fan_out =
        "priority=30, in_port=1, dl_dst=ff:ff:ff:ff:ff:ff, arp, actions=output:3,output:4";
    for (other_flow, shadows) in [
        ("priority=31, arp, actions=NORMAL", true),
        ("priority=31, in_port=1, actions=NORMAL", true),
        (
            "priority=31, dl_dst=01:00:00:00:00:00/01:00:00:00:00:00, actions=NORMAL",
            true,
        ),
        ("priority=31, actions=drop", true),
        ("priority=30, arp, actions=NORMAL", false),
        ("priority=31, in_port=2, arp, actions=NORMAL", false),
        ("priority=31, arp, arp_op=1, actions=NORMAL", false),
        (
            "priority=31, arp, arp_spa=172.18.0.0/16, actions=NORMAL",
            false,
        ),
        ("priority=31, arp, dl_vlan=5, actions=NORMAL", false),
        ("priority=31, arp, pkt_mark=1, actions=NORMAL", false),
        ("priority=31, ipv6, actions=NORMAL", false),
        ("table=1, priority=31, arp, actions=NORMAL", false),
    ] {
        let mut bridge = Bridge::steered();
        bridge.install(fan_out);
        bridge.install(other_flow);
        let expected = if shadows { vec![] } else { vec![(0, 30)] };
        assert_eq!(bridge.fan_outs(), expected, "with {other_flow}");
    }
}

#[test]
fn unrelated_flows_are_not_reported_as_fan_outs() {
    for flow in [
        "priority=60, in_port=1, tcp, tp_dst=80, actions=output:3,output:4",
        "priority=60, in_port=1, ip, dl_dst=02:42:ac:12:00:03, actions=output:3,output:4",
        "priority=60, in_port=1, dl_type=0x88cc, dl_dst=02:42:ac:12:00:03, \
         actions=output:3,output:4",
        "priority=60, dl_dst=02:42:ac:12:00:99, actions=output:3,output:4",
        "table=9, priority=60, actions=output:3,output:4",
        "priority=60, in_port=1, arp, actions=output:2,LOCAL",
        "priority=60, in_port=3, dl_dst=02:42:ac:12:00:03, tcp, actions=output:2,output:4",
    ] {
        let mut bridge = Bridge::steered();
        bridge.install(flow);
        assert_eq!(bridge.fan_outs(), [], "{flow}");
    }
}

/// Encodes `ct(table=N)` the way the switch reports it, as a Nicira extension action in hex.
fn conntrack(table: u8) -> String {
    let flags = "0001";
    let zone_source = "00000000";
    let zone = "0000";
    format!("action(65535,0x23200023{flags}{zone_source}{zone}{table:02x}0000000000)")
}

#[test]
fn frames_are_followed_across_tables() {
    let reaches_table_9 = |actions: &str| {
        let mut bridge = Bridge::steered();
        bridge.install("table=9, priority=60, arp, actions=output:3,output:4");
        bridge.install(&format!("priority=60, in_port=1, arp, actions={actions}"));
        bridge.fan_outs() == [(9, 60)]
    };
    for actions in [
        "ct(commit,table=9,zone=1)",
        "resubmit(,9)",
        "resubmit(1,9)",
        "goto_table:9",
        // `resubmit(,9)` as the switch reports it.
        "action(65535,0x2320000efff809000000)",
        &conntrack(9),
        // An unknown action may lead to any table.
        "frobnicate(9)",
        "action(65535,0x2320007f0000)",
        "action(65535,0x1)",
    ] {
        assert!(reaches_table_9(actions), "{actions}");
    }
    for actions in [
        "ct(commit,zone=1,exec(load:1->NXM_NX_CT_MARK[])),NORMAL",
        "resubmit(,8)",
        "goto_table:8",
        "strip_vlan,output:2",
        "action(65535,0x2320000efff808000000)",
        &conntrack(8),
        // Table 0xff means that `ct` does not recirculate.
        &conntrack(0xff),
        "drop",
    ] {
        assert!(!reaches_table_9(actions), "{actions}");
    }
}

#[test]
fn router_broadcasts_are_checked_when_flow_matches_its_port() {
    let mut bridge = Bridge::steered();
    bridge.install(
        "priority=60, in_port=4, arp, dl_dst=ff:ff:ff:ff:ff:ff, actions=output:3,NORMAL,output:4",
    );
    let found = fan_out(&bridge, (0, 60));
    // The flood reaches the source and `output:3` reaches one follower. The sender is excluded.
    assert_eq!((found.outputs, found.routers), (2, 2));
    assert_eq!(found.traffic, [TrafficKind::BroadcastArp].into());
}

#[test]
fn output_to_all_fans_out_despite_no_flood() {
    let mut bridge = Bridge::steered();
    bridge.install("priority=200, arp, actions=ALL");
    let found = fan_out(&bridge, (0, 200));
    assert_eq!((found.outputs, found.routers), (3, 3));
}

#[test]
fn arp_to_shared_mac_is_checked_from_every_port() {
    for port in ["LOCAL", "2", "4", "9"] {
        let mut bridge = Bridge::steered();
        bridge.install(&format!(
            "priority=60, in_port={port}, dl_dst={BRIDGE_MAC}, arp, \
             actions=output:2,output:3,output:4"
        ));
        assert_eq!(bridge.fan_outs(), [(0, 60)], "{port}");
    }
}

#[test]
fn ndp_from_other_ports_is_followed_through_conntrack() {
    let mut bridge = untagged_overlay(Order::FloodFirst);
    // Reuse the uplink port to simulate a virtual machine's port.
    bridge.group.other_ports = vec!["eth0".into()];
    bridge.group.uplink.ofport = ofport(9);
    let flows = &mut bridge.observed.flows;
    flows.retain(|installed| installed.flow.matches.in_port != Some(ofport(1).into()));
    assert!(fan_out(&bridge, ADVERTISEMENT).in_ports.contains("eth0"));
}

#[test]
fn ipv4_flow_does_not_send_ndp_to_next_table() {
    let mut bridge = Bridge::steered();
    bridge.install("priority=50, ip, actions=ct(table=1,zone=64000,nat)");
    bridge.install("table=1, priority=14, icmp6, icmpv6_type=136, actions=output:3,output:4");
    assert_eq!(bridge.fan_outs(), []);
}
