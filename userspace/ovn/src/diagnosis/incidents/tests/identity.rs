//! The MAC and addresses of the host, the routers and the Node objects.

use super::*;
use crate::model::nodes;

impl Segment {
    /// Adds a Node object. `this` is this node's name.
    fn add_node(&mut self, name: &str, mac: Mac, address: IpAddr) {
        let length = if address.is_ipv4() { 16 } else { 64 };
        let node = nodes::Node {
            chassis: None,
            internal_ips: [address].into(),
            gateway: Ok(nodes::Gateway {
                mac,
                networks: vec![format!("{address}/{length}").parse().unwrap()],
            }),
            next_hops: [].into(),
            dpu_host: None,
            masquerade: Vec::new(),
            problems: Vec::new(),
        };
        let inventory = self.inventory.get_or_insert_default();
        inventory.nodes.insert(name.into(), node);
    }

    fn assert_only(&self, cause: Cause, subject: &str, words: &str) {
        let open = self.open();
        let [(found_cause, found_subject, what)] = *open else {
            panic!("expected one incident: {open:?}");
        };
        assert_eq!((found_cause, found_subject), (cause, subject), "{what}");
        assert!(what.contains(words), "{what}");
    }
}

#[test]
fn a_node_with_this_nodes_mac_is_named_and_hides_that_it_does_not_answer() {
    let mut segment = Segment::new();
    let mac = segment.group.bridge_mac;
    let own = segment.group.node_addresses[0];
    segment.add_node("this", mac, own);
    // Neither this machine under a former name, nor a node of another network is a clone.
    segment.add_node("zz-former", mac, own);
    segment.add_node("far", mac, ip("192.0.2.7"));
    assert_eq!(segment.advance(8), []);
    segment.add_node("clone", mac, ip("172.18.0.4"));
    for _ in 0..5 {
        segment.request(ip("172.18.0.4"), 2);
        segment.advance(1);
        let words = "the node clone, at 172.18.0.4";
        segment.assert_only(Cause::NodeAddressTaken, &mac.to_string(), words);
    }
}

#[test]
fn frames_with_this_nodes_mac_show_another_host_unless_they_have_left_this_node() {
    for address in ["172.18.0.4", "fe80::4"] {
        let mut segment = Segment::new();
        let mac = segment.group.bridge_mac;
        let own = segment.group.node_addresses[0];
        // A switch sends back the node's requests, and the announcements of a load balancer on it.
        segment.send(own, mac, Some("eth1"), [1, 0, 0]);
        segment.send(ip("172.18.0.61"), mac, Some("eth1"), [0, 0, 1]);
        let leaving = SenderCounts {
            port: None,
            ..segment.sent[1].clone()
        };
        segment.sent.push(leaving);
        assert_eq!(segment.advance(2), []);
        segment.send(ip(address), mac, Some("eth1"), [1, 0, 0]);
        segment.advance(1);
        let words = format!("it sends ARP or NDP as {address}");
        segment.assert_only(Cause::NodeAddressTaken, &mac.to_string(), &words);
    }
}

#[test]
fn a_new_mac_of_the_bridge_is_one_incident_and_its_addresses_are_this_nodes() {
    let mut segment = Segment::new();
    let former = segment.group.bridge_mac;
    let own = segment.group.node_addresses[0];
    // One link-local address is derived from the MAC, the other from a secret (RFC 7217).
    segment.host_addresses = vec![own, ip("fe80::5000:ff:fe00:a"), ip("fe80::1234")];
    segment.group.other_mac = Some(A);
    for _ in 0..8 {
        for address in segment.host_addresses.clone() {
            segment.send(address, A, None, [1, 0, 0]);
        }
        segment.advance(1);
        segment.assert_only(Cause::OldMac, "this node", &format!("the host has {A}"));
    }
    // ovnkube-node restarts.
    segment.send(own, former, None, [1, 0, 0]);
    segment.group.bridge_mac = A;
    segment.group.other_mac = None;
    for router in segment
        .group
        .followers
        .iter_mut()
        .chain([&mut segment.group.source])
    {
        router.external_mac = Some(A);
    }
    let changes = segment.advance(15);
    assert!(matches!(&*changes, [only] if only.is_over), "{changes:?}");
}

#[test]
fn a_router_a_host_or_a_node_object_that_differs_is_named_once_it_lasts() {
    type Fault = fn(&mut Segment);
    let faults: [(Fault, &str); 4] = [
        (
            |segment| segment.group.followers[0].external_mac = Some(A),
            "the routers of the networks blue have 52:00:00:00:00:0a",
        ),
        (
            |segment| segment.host_addresses = vec![ip("172.18.0.44")],
            "the host has 172.18.0.44 on breth0",
        ),
        (
            |segment| segment.add_node("this", A, segment.group.node_addresses[0]),
            "the node this has 52:00:00:00:00:0a",
        ),
        (
            |segment| segment.add_node("this", segment.group.bridge_mac, ip("172.18.0.44")),
            "the node this has 172.18.0.44",
        ),
    ];
    for (fault, words) in faults {
        let mut segment = Segment::new();
        fault(&mut segment);
        assert_eq!(segment.advance(4), []);
        segment.advance(2);
        segment.assert_only(Cause::OldMac, "this node", words);
    }
}

#[test]
fn a_node_that_keeps_replying_for_an_egress_ip_of_this_one_is_named() {
    let mut segment = Segment::new();
    segment.host_addresses = vec![segment.group.node_addresses[0], ip("172.18.0.60")];
    segment.add_node("worker-3", B, ip("172.18.0.4"));
    for _ in 0..6 {
        segment.answer("172.18.0.60", B, 1);
        segment.advance(1);
    }
    segment.assert_only(Cause::NodeAddressTaken, "172.18.0.60", "(node worker-3)");
}
