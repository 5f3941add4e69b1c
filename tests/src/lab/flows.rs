//! Generates the flows that `ovnkube-node` maintains on the external bridge, using the lab's port
//! numbers.
//!
//! These flows cover only ARP, NDP and pod egress. Services, egress IPs and the like are left out.
//!
//! The *fan-out* flows copy inbound ARP and NDP to every gateway router.

use std::fmt::Write as _;

use super::network::{BRIDGE_MAC, NODE_IPV4, NODE_IPV6, Network};
use super::release::Release;

/// Which flows the bridge's flow manager (`ovnkube-node`) has installed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlowSet {
    /// The flows installed by the lab's [`Release`]: [`FlowSet::Base`] plus the fan-out and a
    /// static FDB entry for the bridge MAC. Since v1.4, it also sets no-flood on the UDN patch
    /// ports.
    Legacy,
    /// Only the egress, conntrack and catch-all flows, plus validation of traffic from OVN. There
    /// is no fan-out, so whichever program does the steering must add its own flows, no-flood flags
    /// and FDB entry.
    Base,
    /// What v1.5 installs with `disable-udn-arp-ndp-flood`: [`FlowSet::Base`] plus four
    /// steering flows for the uplink and each localnet port, the no-flood flags and the FDB entry.
    Steering,
}

/// OpenFlow port numbers on the external bridge, and the settings that its flows depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BridgePorts {
    pub(crate) uplink: u32,
    /// The default network's patch port first, then UDNs by ID.
    pub(crate) patches: Vec<(Network, u32)>,
    /// The patch ports of secondary localnet networks.
    pub(crate) localnets: Vec<u32>,
    pub(crate) release: Release,
    pub(crate) vlan: Option<u16>,
    /// The seed used to shuffle the fan-out.
    pub(crate) shuffle: Option<u64>,
}

impl BridgePorts {
    /// Returns the patch ports in fan-out order.
    ///
    /// In ovnkube the order is random, because it comes from iterating over a Go map. It is chosen
    /// at startup and whenever a network is added or removed, and stays the same across syncs.
    pub(crate) fn fan_out(&self) -> Vec<(Network, u32)> {
        let mut patches = self.patches.clone();
        if let Some(seed) = self.shuffle {
            // Mix in the release, so that an upgrade changes the order.
            fastrand::Rng::with_seed(seed ^ self.release as u64).shuffle(&mut patches);
        }
        if self.release >= Release::V1_5 {
            patches.sort_by_key(|(network, _)| !network.is_default());
        }
        patches
    }

    fn vlan_parts(&self) -> VlanParts {
        match self.vlan {
            Some(vlan) => VlanParts {
                vlan_match: format!("dl_vlan={vlan},"),
                strip_tag: "strip_vlan,".to_owned(),
                add_tag: format!("mod_vlan_vid:{vlan},"),
            },
            None => VlanParts::default(),
        }
    }
}

/// The match for the gateway VLAN, and the actions that remove and add its tag. Each is empty or
/// ends with a comma.
#[derive(Default)]
struct VlanParts {
    vlan_match: String,
    strip_tag: String,
    add_tag: String,
}

/// An OpenFlow table number.
pub(super) struct Table(pub(super) u8);

/// An OpenFlow priority.
pub(super) struct Priority(pub(super) u16);

const COOKIE: &str = "cookie=0xdeff105";
/// The conntrack mark of the host's connections.
const HOST_MARK: u32 = 2;
/// The protocol match and the source address field of each IP family.
const FAMILIES: [(&str, &str); 2] = [("ip", "nw_src"), ("ipv6", "ipv6_src")];

/// Renders flows in `ovs-ofctl` syntax, one per line.
pub(crate) fn render(set: FlowSet, ports: &BridgePorts) -> String {
    let mut flows = String::new();
    match set {
        FlowSet::Legacy => add_fan_out_flows(&mut flows, ports),
        FlowSet::Base => {}
        FlowSet::Steering => add_steering_flows(&mut flows, ports),
    }
    // Add the base flows after the fan-out, as ovnkube does. The priority 10 flows overlap, and
    // Open vSwitch prefers whichever kind of match was installed first.
    add_base_flows(&mut flows, ports);
    flows
}

fn add_steering_flows(flows: &mut String, ports: &BridgePorts) {
    let mac = BRIDGE_MAC;
    let to_default = outputs(ports, |network| network.is_default());
    let VlanParts { vlan_match, .. } = ports.vlan_parts();
    // ARP, Router Advertisements, Neighbor Solicitations and Neighbor Advertisements.
    for kind in [
        "arp",
        "icmp6,icmpv6_type=134",
        "icmp6,icmpv6_type=135",
        "icmp6,icmpv6_type=136",
    ] {
        for port in std::iter::once(&ports.uplink).chain(&ports.localnets) {
            let _ = writeln!(
                flows,
                "{COOKIE},table=0,priority=52,in_port={port},{vlan_match}dl_dst={mac},{kind},\
             actions={to_default},NORMAL"
            );
        }
    }
}

fn add_base_flows(flows: &mut String, ports: &BridgePorts) {
    let mac = BRIDGE_MAC;
    let uplink = ports.uplink;
    let VlanParts {
        vlan_match,
        strip_tag,
        add_tag,
    } = ports.vlan_parts();
    let mut add = |Table(table), Priority(priority), rule: String| {
        let _ = writeln!(flows, "{COOKIE},table={table},priority={priority},{rule}");
    };

    let has_on_link_flows = ports.release < Release::V1_5 || !ports.localnets.is_empty();

    // Traffic from the gateway routers, and its replies.
    for (network, port) in &ports.patches {
        add(
            Table(0),
            Priority(10),
            format!("in_port={port},dl_src={mac},actions=NORMAL"),
        );
        add(
            Table(0),
            Priority(9),
            format!("in_port={port},actions=drop"),
        );
        let mark = network.conntrack_mark();
        for (family, source_field) in FAMILIES {
            let (snat_ip, node_ip) = if family == "ip" {
                (network.snat_ipv4().to_string(), NODE_IPV4.to_string())
            } else {
                (network.snat_ipv6().to_string(), NODE_IPV6.to_string())
            };
            // A UDN's packets arrive from its own SNAT address and leave with the node's address.
            let (source_match, nat) = if network.is_default() {
                (String::new(), String::new())
            } else {
                (
                    format!(",{source_field}={snat_ip}"),
                    format!("nat(src={node_ip}),"),
                )
            };
            add(
                Table(0),
                Priority(100),
                format!(
                    "in_port={port},dl_src={mac},{family}{source_match},actions=ct(commit,zone=64000,\
                     {nat}exec(set_field:{mark:#x}->ct_mark)),output:{uplink}"
                ),
            );
            add_return_flows(&mut add, family, mark, &format!("output:{port}"));
        }
        if network.is_default() && has_on_link_flows {
            add_on_link_flows(&mut add, &format!("{port},dl_src={mac}"), mark);
        }
    }

    // Traffic from the host, its replies, and the conntrack lookup for inbound packets.
    for (family, _) in FAMILIES {
        add(
            Table(0),
            Priority(100),
            format!(
                "in_port=LOCAL,{family},actions=ct(commit,zone=64000,\
                 exec(set_field:{HOST_MARK:#x}->ct_mark)),{add_tag}output:{uplink}"
            ),
        );
        add_return_flows(
            &mut add,
            &format!("{vlan_match}{family}"),
            HOST_MARK,
            &format!("{strip_tag}LOCAL"),
        );
        // v1.1 matches all IPv4, and IPv6 from the uplink. Later releases match the bridge MAC.
        let inbound_match = match (ports.release, family) {
            (Release::V1_1, "ip") => String::new(),
            (Release::V1_1, _) => format!("in_port={uplink},"),
            _ => format!("dl_dst={mac},"),
        };
        add(
            Table(0),
            Priority(50),
            format!("{family},{inbound_match}actions=ct(zone=64000,nat,table=1)"),
        );
    }
    if has_on_link_flows {
        add_on_link_flows(&mut add, &format!("LOCAL,dl_src={mac}"), HOST_MARK);
    }
    add(
        Table(1),
        Priority(10),
        format!("{vlan_match}dl_dst={mac},actions={strip_tag}LOCAL"),
    );
    add(Table(1), Priority(0), "actions=NORMAL".to_owned());
    // As in OVN-Kubernetes, the catch-all flow does not carry a cookie.
    flows.push_str("table=0,priority=0,actions=NORMAL\n");
}

/// Adds flows that return established and related traffic to the port that opened the connection.
fn add_return_flows(
    add: &mut impl FnMut(Table, Priority, String),
    match_fields: &str,
    mark: u32,
    actions: &str,
) {
    for state in ["est", "rel"] {
        add(
            Table(1),
            Priority(100),
            format!("{match_fields},ct_state=+trk+{state},ct_mark={mark:#x},actions={actions}"),
        );
    }
}

/// Adds flows that forward NDP and traffic for the node's subnet with `NORMAL`, since the neighbour
/// may be a localnet port. `ingress` is the input port, followed by any further match fields.
fn add_on_link_flows(add: &mut impl FnMut(Table, Priority, String), ingress: &str, mark: u32) {
    for kind in [
        "icmp6,icmpv6_type=135",
        "icmp6,icmpv6_type=136",
        "ip,nw_dst=172.18.0.0/16",
        "ipv6,ipv6_dst=fd00:18::/64",
    ] {
        add(
            Table(0),
            Priority(102),
            format!(
                "in_port={ingress},{kind},actions=ct(commit,zone=64000,\
                 exec(set_field:{mark:#x}->ct_mark)),NORMAL"
            ),
        );
    }
}

/// Adds the flows that copy inbound ARP and NDP to every gateway router.
fn add_fan_out_flows(flows: &mut String, ports: &BridgePorts) {
    let mac = BRIDGE_MAC;
    let uplink = ports.uplink;
    let to_default = outputs(ports, |network| network.is_default());
    let to_udns = outputs(ports, |network| !network.is_default());
    let mut add = |Table(table), Priority(priority), match_fields: String, actions: &[&str]| {
        let actions = actions
            .iter()
            .filter(|action| !action.is_empty())
            .copied()
            .collect::<Vec<_>>()
            .join(",");
        let _ = writeln!(
            flows,
            "{COOKIE},table={table},priority={priority},{match_fields},actions={actions}"
        );
    };

    let to_all = outputs(ports, |_| true);
    let VlanParts {
        vlan_match,
        strip_tag,
        ..
    } = ports.vlan_parts();
    let to_host = match ports.release {
        Release::V1_1 => format!("{strip_tag}NORMAL"),
        Release::V1_3 | Release::V1_4 | Release::V1_5 => "NORMAL".to_owned(),
    };
    add(
        Table(0),
        Priority(10),
        format!("{vlan_match}dl_dst={mac}"),
        &[&to_all, &to_host],
    );

    let uses_no_flood = ports.release >= Release::V1_4;
    let floods_first = ports.release >= Release::V1_5;
    let to_no_flood_ports = if uses_no_flood { to_udns.as_str() } else { "" };
    // Flood router advertisements (134) and neighbour advertisements (136).
    for icmp_type in [134, 136] {
        add(
            Table(1),
            Priority(14),
            format!("icmp6,icmpv6_type={icmp_type}"),
            &if floods_first {
                ["FLOOD", to_no_flood_ports]
            } else {
                [to_no_flood_ports, "FLOOD"]
            },
        );
    }
    if !uses_no_flood {
        return;
    }

    // Copy broadcast ARP and all-nodes NAs explicitly, because `NORMAL` skips no-flood ports.
    for broadcast_match in [
        "ff:ff:ff:ff:ff:ff,arp",
        "33:33:00:00:00:01,icmp6,icmpv6_type=136",
    ] {
        let match_fields = format!("in_port={uplink},{vlan_match}dl_dst={broadcast_match}");
        if !to_udns.is_empty() {
            let actions = if floods_first {
                ["NORMAL", &to_udns]
            } else {
                [&to_all, "NORMAL"]
            };
            add(Table(0), Priority(11), match_fields, &actions);
        }
    }

    // Of the routers, only the default network's gets requests for the node's addresses.
    let request = format!("{vlan_match}arp,arp_op=1,arp_tpa={NODE_IPV4}");
    add(Table(0), Priority(12), request, &[&to_default, "NORMAL"]);
    let solicitation = format!("{vlan_match}icmp6,icmpv6_type=135,nd_target={NODE_IPV6}");
    add(
        Table(0),
        Priority(12),
        solicitation,
        &[&to_default, "NORMAL"],
    );
}

/// Returns an `output` action for the patch port of each included network, in fan-out order.
fn outputs(ports: &BridgePorts, include: impl Fn(&Network) -> bool) -> String {
    ports
        .fan_out()
        .iter()
        .filter(|(network, _)| include(network))
        .map(|(_, port)| format!("output:{port}"))
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports() -> BridgePorts {
        BridgePorts {
            uplink: 1,
            patches: vec![(Network(0), 2), (Network(1), 3), (Network(2), 4)],
            ..BridgePorts::default()
        }
    }

    #[test]
    fn unshuffled_fan_out_starts_with_default_network() {
        let flows = render(FlowSet::Legacy, &ports());
        assert!(flows.contains(
            "priority=10,dl_dst=02:42:ac:12:00:03,actions=output:2,output:3,output:4,NORMAL\n"
        ));
        assert!(flows.contains("icmpv6_type=136,actions=output:3,output:4,FLOOD\n"));
    }

    #[test]
    fn shuffled_fan_out_is_a_deterministic_permutation() {
        let patches: Vec<_> = (0..20).map(|id| (Network(id), u32::from(id) + 2)).collect();
        let fan_out_with = |seed| {
            let ports = BridgePorts {
                patches: patches.clone(),
                shuffle: Some(seed),
                ..ports()
            };
            ports.fan_out()
        };
        let mut first = fan_out_with(1);
        let again = fan_out_with(1);
        let other = fan_out_with(2);
        assert_eq!(first, again);
        assert_ne!(first, other);
        first.sort();
        assert_eq!(first, patches);
    }

    #[test]
    fn base_flows_output_to_at_most_one_port() {
        let flows = render(FlowSet::Base, &ports());
        assert!(
            flows
                .lines()
                .all(|flow| flow.matches("output:").count() <= 1)
        );
    }

    #[test]
    fn empty_outputs_are_omitted_without_udns() {
        let mut ports = ports();
        ports.patches.truncate(1);
        let flows = render(FlowSet::Legacy, &ports);
        assert!(!flows.contains(",,"));
        assert!(!flows.contains("priority=11"));
    }
}
