//! Tests topology discovery against recordings from real OVN-Kubernetes nodes.

use std::net::IpAddr;

use crate::fixtures::Recorded;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn discovers_all_routers_on_recorded_nodes() {
    for (node, followers, vlan) in [
        (Recorded::EGRESS_IP, 12, None),
        (Recorded::LOCAL_GATEWAY, 10, None),
        (Recorded::VLAN, 10, Some(100)),
        (Recorded::SCAN_LIMIT, 10, None),
    ] {
        assert!(node.rows().unreadable.is_empty());
        let topology = node.topology();
        assert_eq!(topology.skipped, []);
        let [group] = topology.groups.try_into().unwrap();
        assert_eq!((&*group.bridge, &*group.uplink.name), ("br-ex", "eth0"));
        assert_eq!(&*group.source.name, "GR_node-1");
        assert_eq!(
            (group.followers.len(), group.gateway_vlan),
            (followers, vlan)
        );
        assert!(group.routers().all(|router| router.datapath.is_some()));
        assert_eq!(
            group.node_addresses,
            ["172.18.0.3", "fd00:172:18::3"].map(ip)
        );
        let secondary: Vec<_> = group.secondary.iter().map(|port| &*port.name).collect();
        assert_eq!(
            secondary,
            ["patch-cluster_udn_phys_ovn_localnet_port-to-br-int"]
        );
    }
}

#[test]
fn masquerade_subnets_are_derived_from_routes() {
    for node in [
        Recorded::WITHOUT_AGENT,
        Recorded::LOCAL_GATEWAY,
        Recorded::VLAN,
    ] {
        let on_link = &node.topology().groups[0].on_link;
        for (address, expected) in [
            ("169.254.0.11", true),
            ("fd69::b", true),
            ("169.254.200.1", false),
            ("172.18.0.1", false),
        ] {
            assert_eq!(on_link.is_masquerade(ip(address)), expected, "{address}");
        }
    }
}
