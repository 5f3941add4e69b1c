//! Tests for detecting cloned MACs, and mismatches between this node's host, routers and Node
//! object.

use neighsteer_ovn::model::nodes;

use super::*;

impl Segment {
    /// Adds a Node object. The local node is called `local-node`.
    fn add_node(&mut self, name: &str, mac: Mac, address: IpAddr) {
        let prefix_len = if address.is_ipv4() { 16 } else { 64 };
        let node = nodes::Node {
            chassis: None,
            internal_ips: [address].into(),
            gateway: Ok(nodes::Gateway {
                mac,
                networks: vec![format!("{address}/{prefix_len}").parse().unwrap()],
            }),
            next_hops: [].into(),
            dpu_host: None,
            masquerade: Vec::new(),
            problems: Vec::new(),
        };
        let inventory = self.inventory.get_or_insert_default();
        inventory.nodes.insert(name.into(), node);
    }

    /// Asserts that exactly one incident is open, and that its description contains `expected`.
    fn assert_only(&self, cause: Cause, subject: &str, expected: &str) {
        let open = self.open_incidents();
        let [(found_cause, found_subject, what)] = *open else {
            panic!("expected one incident: {open:?}");
        };
        assert_eq!((found_cause, found_subject), (cause, subject), "{what}");
        assert!(what.contains(expected), "{what}");
    }
}

#[test]
fn cloned_mac_is_reported_instead_of_no_answer() {
    let mut segment = Segment::new();
    let mac = segment.group.bridge_mac;
    let node_address = segment.group.node_addresses[0];
    segment.add_node("local-node", mac, node_address);
    // This machine under an old name is not a clone, and neither is a node on another network.
    segment.add_node("old-name", mac, node_address);
    segment.add_node("far", mac, ip("192.0.2.7"));
    assert_eq!(segment.advance_periods(8), []);
    segment.add_node("clone", mac, ip("172.18.0.4"));
    for _ in 0..5 {
        segment.send_requests(ip("172.18.0.4"), 2);
        segment.advance_periods(1);
        let expected = "the node clone, at 172.18.0.4";
        segment.assert_only(Cause::NodeAddressTaken, &mac.to_string(), expected);
    }
}

#[test]
fn incoming_frames_with_our_mac_are_reported_unless_reflected() {
    for address in ["172.18.0.4", "fe80::4"] {
        let mut segment = Segment::new();
        let mac = segment.group.bridge_mac;
        let node_address = segment.group.node_addresses[0];
        // The switch reflects the node's requests and a local load balancer's announcements.
        segment.send(node_address, mac, Some("eth1"), REQUEST);
        segment.send(ip("172.18.0.61"), mac, Some("eth1"), ANNOUNCEMENT);
        let reflected_announcement = segment.senders[1].clone();
        let outgoing = SenderCounts {
            port: None,
            ..reflected_announcement
        };
        segment.senders.push(outgoing);
        assert_eq!(segment.advance_periods(2), []);
        segment.send(ip(address), mac, Some("eth1"), REQUEST);
        segment.advance_periods(1);
        let expected = format!("it sends ARP or NDP as {address}");
        segment.assert_only(Cause::NodeAddressTaken, &mac.to_string(), &expected);
    }
}

#[test]
fn bridge_mac_change_raises_single_incident() {
    let mut segment = Segment::new();
    let old_mac = segment.group.bridge_mac;
    let node_address = segment.group.node_addresses[0];
    // One link-local address is derived from the MAC, the other from a secret (RFC 7217).
    segment.host_addresses = vec![node_address, ip("fe80::5000:ff:fe00:a"), ip("fe80::1234")];
    // The host's MAC changes to `MAC_A`, while the routers keep the old one.
    segment.group.set_mismatched_host_mac(Some(MAC_A));
    for _ in 0..8 {
        for address in segment.host_addresses.clone() {
            segment.send_from_node(address, MAC_A, REQUEST);
        }
        segment.advance_periods(1);
        segment.assert_only(Cause::OldMac, "this node", &format!("the host has {MAC_A}"));
    }
    // ovnkube-node restarts.
    segment.send_from_node(node_address, old_mac, REQUEST);
    segment.group.bridge_mac = MAC_A;
    segment.group.set_mismatched_host_mac(None);
    for router in segment
        .group
        .followers
        .iter_mut()
        .chain([&mut segment.group.source])
    {
        router.external_mac = Some(MAC_A);
    }
    let changes = segment.advance_periods(15);
    assert!(
        matches!(&*changes, [change] if change.is_over),
        "the only change should be that the incident closes: {changes:?}"
    );
}

#[test]
fn identity_mismatch_is_reported_after_grace_period() {
    type Fault = fn(&mut Segment);
    let faults: [(Fault, &str); 4] = [
        (
            |segment| segment.group.followers[0].external_mac = Some(MAC_A),
            "the routers of the networks blue have 52:00:00:00:00:0a",
        ),
        (
            |segment| segment.host_addresses = vec![ip("172.18.0.44")],
            "the host has 172.18.0.44 on breth0",
        ),
        (
            |segment| segment.add_node("local-node", MAC_A, segment.group.node_addresses[0]),
            "the Node object local-node has 52:00:00:00:00:0a",
        ),
        (
            |segment| segment.add_node("local-node", segment.group.bridge_mac, ip("172.18.0.44")),
            "the Node object local-node has 172.18.0.44",
        ),
    ];
    for (fault, expected) in faults {
        let mut segment = Segment::new();
        fault(&mut segment);
        assert_eq!(segment.advance_periods(4), []);
        segment.advance_periods(2);
        segment.assert_only(Cause::OldMac, "this node", expected);
    }
}

#[test]
fn egress_ip_conflict_identifies_other_node() {
    let mut segment = Segment::new();
    segment.host_addresses = vec![segment.group.node_addresses[0], ip("172.18.0.60")];
    segment.add_node("worker-3", MAC_B, ip("172.18.0.4"));
    for _ in 0..6 {
        segment.reply("172.18.0.60", MAC_B);
        segment.advance_periods(1);
    }
    segment.assert_only(Cause::NodeAddressTaken, "172.18.0.60", "(node worker-3)");
}
