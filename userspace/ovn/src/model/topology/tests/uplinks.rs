//! Tests bond, patch port and DPDK uplinks, including which interfaces are monitored with eBPF.

use neighsteer_ovsdb::value::Datum;

use crate::{
    fixtures::{Network, Node, map, number, text},
    model::{
        representor::{PortName, SwitchPort},
        rows::monitored::Table,
        topology::{BridgeGroup, Dpu, HostAnswers, Incumbents, UplinkPath, build_with_answers},
    },
};

const MEMBERS: [&str; 2] = ["eth0", "eth1"];

fn group(node: &Node) -> BridgeGroup {
    let topology = node.topology();
    assert_eq!(topology.skipped, []);
    topology.group("breth0").unwrap().clone()
}

fn add_system_port(node: &mut Node, bridge: &str, name: &str) {
    let default_type = "";
    let ofport = number(30);
    node.add_port(bridge, name, default_type, ofport, &[]);
}

fn monitored_interfaces(group: &BridgeGroup) -> Vec<&str> {
    group.counted_interfaces().map(|name| &**name).collect()
}

fn unmonitored_reason(group: &BridgeGroup) -> &str {
    assert_eq!(monitored_interfaces(group), Vec::<&str>::new());
    let path = group.uplink_path.as_ref().unwrap();
    path.not_counted.as_deref().unwrap()
}

#[test]
fn patch_uplink_is_monitored_on_physical_interfaces() {
    let single = group(&Node::behind_patch_port(&["eth0"], &[]));
    assert_eq!(monitored_interfaces(&single), ["eth0"]);
    assert_eq!(
        single.describe_uplink(),
        "patch-ex-to-phy to bridge br-phy, interface eth0"
    );
    let mut node = Node::behind_patch_port(&MEMBERS, &[]);
    add_system_port(&mut node, "br-phy", "vnet0");
    let bonded = group(&node);
    let ingress: Vec<_> = bonded.ingress_ports().map(|port| &*port.name).collect();
    assert_eq!(ingress, ["patch-ex-to-phy"]);
    assert_eq!(
        monitored_interfaces(&bonded),
        MEMBERS,
        "the bond should be preferred to vnet0"
    );
}

#[test]
fn bond_member_is_monitored_when_down_but_not_when_missing() {
    let mut node = Node::behind_patch_port(&["eth0", "eth1", "eth2"], &[]);
    node.set(Table::Interface, "eth0", &[("link_state", text("down"))]);
    node.set(Table::Interface, "eth2", &[("ofport", number(-1))]);
    let group = group(&node);
    assert_eq!(monitored_interfaces(&group), MEMBERS);
    assert_eq!(
        group.describe_uplink(),
        "patch-ex-to-phy to bridge br-phy, bond bond0 of eth0 (no carrier), eth1, eth2 (missing)"
    );
}

/// A VLAN configuration for the physical bridge's patch port and bond, and its expected effect.
#[derive(Debug)]
struct VlanCase<'a> {
    patch_columns: &'a [(&'a str, Datum)],
    bond_columns: &'a [(&'a str, Datum)],
    /// The tag that the routers' frames carry on the wire.
    wire_vlan: Option<u16>,
    /// The VLANs that breth0 sees for wire VLANs 0 (untagged), 100 and 200, or `None` if dropped.
    bridge_vlans: [Option<u16>; 3],
}

#[test]
fn wire_vlan_follows_physical_bridge_config() {
    let tag = |id| ("tag", number(id));
    let mode = |name| ("vlan_mode", text(name));
    let cases = [
        VlanCase {
            patch_columns: &[],
            bond_columns: &[],
            wire_vlan: None,
            bridge_vlans: [Some(0), Some(100), Some(200)],
        },
        VlanCase {
            patch_columns: &[tag(100)],
            bond_columns: &[],
            wire_vlan: Some(100),
            bridge_vlans: [None, Some(0), None],
        },
        VlanCase {
            patch_columns: &[tag(100)],
            bond_columns: &[tag(100)],
            wire_vlan: None,
            bridge_vlans: [Some(0), None, None],
        },
        VlanCase {
            patch_columns: &[tag(100), mode("native-untagged")],
            bond_columns: &[],
            wire_vlan: Some(100),
            bridge_vlans: [Some(0), Some(0), Some(200)],
        },
        VlanCase {
            patch_columns: &[("trunks", Datum::set([0_i64, 200]))],
            bond_columns: &[],
            wire_vlan: None,
            bridge_vlans: [Some(0), None, Some(200)],
        },
    ];
    for case in cases {
        let mut node = Node::behind_patch_port(&MEMBERS, case.patch_columns);
        node.set(Table::Port, "bond0", case.bond_columns);
        let group = group(&node);
        assert_eq!(group.wire_policy().gateway_vlan, case.wire_vlan, "{case:?}");
        let actual = [0, 100, 200].map(|vlan| group.vlan_from_wire(vlan));
        assert_eq!(actual, case.bridge_vlans, "{case:?}");
    }
}

#[test]
fn unmonitored_bridge_is_steered_and_reports_reason() {
    let tunnel = [("tag", number(100)), ("vlan_mode", text("dot1q-tunnel"))];
    let tunnel = group(&Node::behind_patch_port(&MEMBERS, &tunnel));
    assert!(unmonitored_reason(&tunnel).contains("dot1q-tunnel"));

    let mut node = Node::behind_patch_port(&["eth0"], &[]);
    add_system_port(&mut node, "br-phy", "eth1");
    assert!(unmonitored_reason(&group(&node)).contains("the uplink of bridge br-phy is not known"));

    let mut node = Node::behind_patch_port(&MEMBERS, &[("tag", number(100))]);
    node.add_patched_bridge("br-a", "a", &[("tag", number(200))]);
    node.add_bridge_mapping("net-br-a", "br-a");
    node.add_network(&Network::user_defined("coral", 6).on_uplink("br-a"));
    assert_eq!(monitored_interfaces(&group(&node)), MEMBERS);
    assert_eq!(
        unmonitored_reason(node.topology().group("br-a").unwrap()),
        "the eBPF program on eth0 already counts frames for bridge breth0"
    );
}

#[test]
fn bond_members_are_ingress_ports_with_active_first() {
    let mut node = Node::default();
    node.add_bridge_mapping("physnet", "breth0");
    node.add_bare_bridge("breth0", &[]);
    node.add_bond("breth0", &MEMBERS);
    node.add_network(&Network::default_network());
    // eth0 has the OpenFlow number 20, and eth1 has 21.
    let ingress = |node: &Node| {
        group(node)
            .ingress_ports()
            .map(|port| port.ofport.get())
            .collect::<Vec<_>>()
    };
    assert_eq!(ingress(&node), [20, 21]);
    let active = [("bond_active_slave", text("02:00:00:00:00:21"))];
    node.set(Table::Port, "bond0", &active);
    assert_eq!(ingress(&node), [21, 20]);
    node.set(Table::Interface, "eth1", &[("link_state", text("down"))]);
    assert_eq!(ingress(&node), [20, 21]);
    let group = group(&node);
    assert_eq!(monitored_interfaces(&group), MEMBERS);
    assert_eq!(group.other_ports, []);
    assert_eq!(
        group.describe_uplink(),
        "bond bond0 of eth0, eth1 (no carrier)"
    );
}

#[test]
fn dpdk_or_doca_uplink_is_detected_but_not_monitored() {
    for (kind, members, expected_description) in [
        ("dpdk", &MEMBERS[..1], "eth0"),
        ("dpdk", &MEMBERS[..], "bond bond0 of eth0, eth1"),
        ("doca", &MEMBERS[..1], "eth0"),
        ("doca", &MEMBERS[..], "bond bond0 of eth0, eth1"),
    ] {
        let mut node = Node::default();
        node.add_bridge_mapping("physnet", "breth0");
        node.add_bare_bridge("breth0", &[]);
        node.add_bond("breth0", members);
        node.add_network(&Network::default_network());
        for member in members {
            node.set(Table::Interface, member, &[("type", text(kind))]);
        }
        let group = group(&node);
        assert_eq!(unmonitored_reason(&group), UplinkPath::DPDK);
        assert_eq!(group.describe_uplink(), expected_description);
    }
}

#[test]
fn dpf_uplink_is_inferred_but_not_monitored() {
    check_dpf_uplink("dpdk");
    check_dpf_uplink("doca");
}

/// NVIDIA's DOCA Platform Framework (DPF) puts a chain of bridges between breth0 and the wire.
fn check_dpf_uplink(port_type: &str) {
    let mut node = Node::default();
    node.add_bridge_mapping("physnet", "breth0");
    for bridge in ["breth0", "br-sfc", "br-hbn", "br-phy"] {
        node.add_bare_bridge(bridge, &[]);
    }
    // Service chains leave br-sfc and return to it.
    let patches = [
        ["breth0", "br-sfc"],
        ["br-sfc", "br-hbn"],
        ["br-hbn", "br-sfc"],
        ["br-hbn", "br-phy"],
    ];
    for ([one, other], ofport) in patches.into_iter().zip(30..) {
        for (bridge, peer_bridge) in [(one, other), (other, one)] {
            let port = format!("p{ofport}{bridge}");
            let peer = format!("p{ofport}{peer_bridge}");
            node.add_port(bridge, &port, "patch", number(ofport), &[]);
            node.set(
                Table::Interface,
                &port,
                &[("options", map(&[("peer", &peer)]))],
            );
        }
    }
    node.add_port("breth0", "pf0hpf", port_type, number(40), &[]);
    node.add_network(&Network::default_network());

    // Mark pf0hpf as the host's representor, so that it is not mistaken for the uplink.
    let mut dpu = Dpu::default();
    let port = SwitchPort {
        switch: None,
        name: PortName::parse("c1pf0").unwrap(),
    };
    dpu.representors.cache(&"pf0hpf".into(), Ok(Some(port)));
    let dpu_group = |node: &Node| {
        build_with_answers(
            &node.rows(),
            &Incumbents::new(),
            Some(&dpu),
            &HostAnswers::new(),
            false,
        )
        .0
        .groups
        .remove(0)
    };
    assert_eq!(
        unmonitored_reason(&dpu_group(&node)),
        "bridge br-sfc has no port of type system"
    );

    node.add_port("br-phy", "p0", port_type, number(1), &[]);
    let group = dpu_group(&node);
    assert_eq!(group.describe_uplink(), "p30breth0 to bridge br-sfc");
    assert_eq!(unmonitored_reason(&group), UplinkPath::DPDK);
    assert_eq!(group.counted_representor(), None);
}
