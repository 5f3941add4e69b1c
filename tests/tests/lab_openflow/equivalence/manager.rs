//! Reproduces the ovnkube-node flows that affect ARP and NDP. They are written independently of our
//! planner, and list explicit outputs before `NORMAL`, as the releases on deployed nodes do.

use neighsteer_common::ids::OfPort;
use neighsteer_ovn::model::topology::BridgeGroup;

const COOKIE: &str = "cookie=0xdeff105";

/// Returns the flows in ovs-ofctl syntax.
pub fn flows(group: &BridgeGroup) -> Vec<String> {
    let shared_mac = group.bridge_mac;
    let uplink = group.uplink.ofport;
    // The default network's patch port, if its router is on this bridge.
    let default_patch = if group.source.network.is_none() {
        Some(group.source.ofport)
    } else {
        None
    };
    let vlan_match = group
        .gateway_vlan
        .map_or(String::new(), |id| format!("dl_vlan={id},"));
    let outputs = |ports: &[OfPort]| -> String {
        ports.iter().map(|port| format!("output:{port},")).collect()
    };
    let mut flows = Vec::new();
    let mut add = |flow: String| flows.push(format!("{COOKIE},{flow}"));
    let patches = patch_ports(group);

    // Routers may only send from the shared MAC.
    for patch in &patches {
        add(format!(
            "priority=10,in_port={patch},dl_src={shared_mac},actions=NORMAL"
        ));
        add(format!("priority=9,in_port={patch},actions=drop"));
    }

    // Fan out frames for the shared MAC to every router.
    let all_outputs = outputs(&patches);
    add(format!(
        "priority=10,{vlan_match}dl_dst={shared_mac},actions={all_outputs}NORMAL"
    ));
    let udn_patches: Vec<OfPort> = patches
        .iter()
        .copied()
        .filter(|port| Some(*port) != default_patch)
        .collect();
    if let Some(default_patch) = default_patch {
        // Requests for a node address skip the UDN routers.
        for address in &group.node_addresses {
            let frame_match = if address.is_ipv4() {
                format!("arp,arp_op=1,arp_tpa={address}")
            } else {
                format!("icmp6,icmpv6_type=135,nd_target={address}")
            };
            add(format!(
                "priority=12,{vlan_match}{frame_match},actions=output:{default_patch},NORMAL"
            ));
        }

        // Fan out broadcast ARP and multicast NA from the uplink.
        for frame_match in [
            "dl_dst=ff:ff:ff:ff:ff:ff,arp",
            "dl_dst=33:33:00:00:00:01,icmp6,icmpv6_type=136",
        ] {
            add(format!(
                "priority=11,in_port={uplink},{vlan_match}{frame_match},actions={all_outputs}NORMAL"
            ));
        }
    }

    // IP traffic goes through conntrack and continues in table 1.
    for family in ["ip", "ipv6"] {
        add(format!(
            "priority=50,{family},dl_dst={shared_mac},actions=ct(zone=64000,nat,table=1)"
        ));
    }

    // Conntrack cannot track RA (134) or NA (136), so every router gets a copy.
    let udn_outputs = outputs(&udn_patches);
    for icmp_type in [134, 136] {
        add(format!(
            "table=1,priority=14,icmp6,icmpv6_type={icmp_type},actions={udn_outputs}FLOOD"
        ));
    }

    add(format!(
        "table=1,priority=10,{vlan_match}dl_dst={shared_mac},actions=LOCAL"
    ));
    add("table=1,priority=0,actions=NORMAL".to_owned());
    flows.push("priority=0,actions=NORMAL".to_owned());
    flows
}

/// Returns the ports that ovnkube-node sets to no-flood. It does so only on the default network's
/// bridge.
pub fn no_flood_ports(group: &BridgeGroup) -> Vec<OfPort> {
    if group.source.network.is_some() {
        return Vec::new();
    }
    group.followers.iter().map(|router| router.ofport).collect()
}

fn patch_ports(group: &BridgeGroup) -> Vec<OfPort> {
    std::iter::once(&group.source)
        .chain(&group.followers)
        .map(|router| router.ofport)
        .collect()
}
