//! Checks the planned flows against the exact flow strings in OKEP-6691 and the OVN-Kubernetes
//! bridge design document, with port placeholders filled in.

use super::*;

const DEFAULT_PATCH: u16 = 2;
const UDN_PATCHES: [u16; 2] = [3, 4];
const UPLINK: u16 = 1;

/// The flows without steering, from "External Bridge (breth0) OpenFlow Design" in the
/// OVN-Kubernetes docs.
const BRIDGE_DESIGN_FLOWS: [&str; 10] = [
    "priority=10, table=0, dl_dst=<bridgeMAC>, actions=output:<patch-default>,output:<patch-udn1>,...,NORMAL",
    "priority=10, table=0, in_port=<patch-X>, dl_src=<bridgeMAC>, actions=output:NORMAL",
    "priority=9,  table=0, in_port=<patch-X>, actions=drop",
    "priority=12, table=0, arp, arp_op=1, arp_tpa=172.18.0.3, actions=output:<default-patch>,NORMAL",
    "priority=12, table=0, icmp6, icmpv6_type=135, nd_target=fd00::3, actions=output:<default-patch>,NORMAL",
    "priority=11, table=0, in_port=<phys>, dl_dst=ff:ff:ff:ff:ff:ff, arp, actions=NORMAL,output:<udn1-patch>,...",
    "priority=11, table=0, in_port=<phys>, dl_dst=33:33:00:00:00:01, icmp6, icmpv6_type=136, actions=NORMAL,output:<udn1-patch>,...",
    "priority=0, table=0, actions=NORMAL",
    "priority=14, table=1, icmp6, icmpv6_type=134, actions=FLOOD,output:<udn1-patch>,output:<udn2-patch>,...",
    "priority=14, table=1, icmp6, icmpv6_type=136, actions=FLOOD,output:<udn1-patch>,output:<udn2-patch>,...",
];

/// The (priority, match, actions) of each flow with the gate on, from OKEP-6691 scenarios 1 to 3
/// and "IPv6 NDP".
///
/// The OKEP only lists the NDP message types, so those matches are derived from the ARP one by
/// substituting `icmp6`. We add the `controller` and `resubmit` actions to deliver replies to
/// waiting followers.
const OKEP_FLOWS: [(u16, &str, &str); 6] = [
    (
        52,
        "in_port=<ext-ingress>, dl_dst=<bridgeMAC>, arp",
        "controller(max_len=1522,id=28276,meter_id=28275),resubmit(,52),output:<default-patch>,NORMAL",
    ),
    (
        52,
        "in_port=<ext-ingress>, dl_dst=<bridgeMAC>, icmp6, icmpv6_type=136",
        "controller(max_len=1522,id=28276,meter_id=28275),resubmit(,52),output:<default-patch>,NORMAL",
    ),
    (
        52,
        "in_port=<ext-ingress>, dl_dst=<bridgeMAC>, icmp6, icmpv6_type=134",
        "output:<default-patch>,NORMAL",
    ),
    (
        52,
        "in_port=<ext-ingress>, dl_dst=<bridgeMAC>, icmp6, icmpv6_type=135",
        "controller(max_len=1522,id=28276,meter_id=28275),resubmit(,52),output:<default-patch>,NORMAL",
    ),
    (10, "in_port=<patch-X>, dl_src=<bridgeMAC>", "output:NORMAL"),
    (0, "", "NORMAL"),
];

/// Table 0 flows that neighsteer adds to the OKEP to trigger packet-ins for broadcast replies and
/// announcements.
const BROADCAST_PACKET_IN_FLOWS: [(u16, &str, &str); 2] = [
    (
        13,
        "in_port=<ext-ingress>, dl_dst=ff:ff:ff:ff:ff:ff, arp",
        "controller(max_len=1522,id=28276,meter_id=28276),resubmit(,52),NORMAL",
    ),
    (
        13,
        "in_port=<ext-ingress>, dl_dst=33:33:00:00:00:01, icmp6, icmpv6_type=136",
        "controller(max_len=1522,id=28276,meter_id=28276),resubmit(,52),NORMAL",
    ),
];

/// Expands a flow template, substituting `ofport` for `<patch-X>` and `<ext-ingress>`. To match our
/// formatting, this also collapses double spaces and shortens `output:NORMAL` to the equivalent
/// `NORMAL`.
fn fill_in(template: &str, group: &BridgeGroup, ofport: u16) -> String {
    let [udn1, udn2] = UDN_PATCHES.map(|port| port.to_string());
    let default = DEFAULT_PATCH.to_string();
    let udn_ports = format!("{udn1},output:{udn2}");
    let mac = group.bridge_mac.to_string();
    let ofport = ofport.to_string();
    let text = [
        ("<udn1-patch>,output:<udn2-patch>,...", udn_ports.as_str()),
        ("<udn1-patch>,...", &udn_ports),
        ("<patch-udn1>,...", &udn_ports),
        ("<patch-default>", &default),
        ("<default-patch>", &default),
        ("<patch-X>", &ofport),
        ("<ext-ingress>", &ofport),
        ("<phys>", &UPLINK.to_string()),
        ("<bridgeMAC>", &mac),
        ("output:NORMAL", "NORMAL"),
        (",  ", ", "),
    ]
    .iter()
    .fold(template.to_owned(), |text, (from, to)| {
        text.replace(from, to)
    });
    assert!(
        !text.contains(['<', '>']) && !text.contains("..."),
        "{text}"
    );
    format!("cookie={COOKIE}, {text}")
}

fn lines(plan: &BridgePlan) -> BTreeSet<String> {
    plan.flows.iter().map(ToString::to_string).collect()
}

#[test]
fn gate_off_flows_match_bridge_design() {
    let group = plain_group();
    let expected: BTreeSet<String> = std::iter::once(DEFAULT_PATCH)
        .chain(UDN_PATCHES)
        .flat_map(|ofport| BRIDGE_DESIGN_FLOWS.map(|template| fill_in(template, &group, ofport)))
        .collect();
    // The two `<patch-X>` templates are repeated for each user-defined network.
    assert_eq!(
        expected.len(),
        BRIDGE_DESIGN_FLOWS.len() + 2 * UDN_PATCHES.len()
    );
    let plan = plan(&group, Gates::default(), Install::Complete);
    assert_eq!(lines(&plan), expected);
}

#[test]
fn gate_on_flows_match_okep_plus_resolver_flows() {
    let group = group_with_localnets(&[7, 8]);
    let patches = || std::iter::once(DEFAULT_PATCH).chain(UDN_PATCHES);
    let ingress = [UPLINK, 7, 8];
    let mut expected = BTreeSet::new();
    for (priority, matches, actions) in OKEP_FLOWS.into_iter().chain(BROADCAST_PACKET_IN_FLOWS) {
        let comma = if matches.is_empty() { "" } else { ", " };
        let template = format!("priority={priority}, table=0{comma}{matches}, actions={actions}");
        let ports: Vec<u16> = if matches.contains("<ext-ingress>") {
            ingress.to_vec()
        } else {
            patches().collect()
        };
        expected.extend(
            ports
                .iter()
                .map(|ofport| fill_in(&template, &group, *ofport)),
        );
    }
    // The drop flow for egress validation is only specified in the bridge design document.
    let drop_template = BRIDGE_DESIGN_FLOWS[2];
    expected.extend(patches().map(|ofport| fill_in(drop_template, &group, ofport)));
    // Six flows per ingress port, two per router, and the catch-all.
    assert_eq!(
        expected.len(),
        6 * ingress.len() + 2 * patches().count() + 1
    );

    // The exact text of the resolver flows is covered by the snapshot tests.
    let resolver_flows = request_flows::request_flows(&group)
        .into_iter()
        .chain(steering_flows::host_arp_flow(&group));
    expected.extend(resolver_flows.map(|flow| flow.to_string()));
    assert_eq!(
        lines(&plan(&group, steering_on(), Install::Complete)),
        expected
    );

    // An overlay has the same steering flows.
    let overlay = lines(&plan(&group, steering_on(), Install::Overlay));
    let has_steering_priority = |line: &&String| line.contains("priority=52,");
    let expected: BTreeSet<&String> = expected.iter().filter(has_steering_priority).collect();
    assert_eq!(
        overlay
            .iter()
            .filter(has_steering_priority)
            .collect::<BTreeSet<_>>(),
        expected
    );
}
