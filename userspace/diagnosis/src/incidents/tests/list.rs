//! Tests which addresses appear in the neighbour list and what roles they are assigned.

use super::*;

#[test]
fn masquerade_address_is_listed_as_local() {
    let mut segment = Segment::new();
    let addresses = ["169.254.0.2", "fd69::2"].map(ip);
    for address in addresses {
        segment.send_from_node(address, segment.group.bridge_mac, REQUEST);
    }
    segment.advance_periods(1);
    let evidence = Evidence::new(
        &segment.group,
        &segment.neighbours,
        &segment.fdb_history,
        &segment.kernel_neighbours,
    );
    let gateway = Gateway::for_group(&segment.group);
    let own_addresses = OwnAddresses::default();
    let listed = Inspection::new(evidence, &gateway, &own_addresses, segment.now).list();
    let roles: Vec<_> = listed
        .iter()
        .map(|neighbour| (neighbour.address, neighbour.role))
        .collect();
    let own = Some(neighsteer_contract::neighbors::Role::ThisNode);
    assert_eq!(roles, addresses.map(|address| (address, own)));
}

#[test]
fn duplicate_address_detection_probes_are_not_listed() {
    let mut segment = Segment::new();
    for address in ["::", "0.0.0.0", "172.18.0.9"] {
        segment.send(ip(address), MAC_A, Some("eth1"), REQUEST);
    }
    segment.advance_periods(1);
    let listed = segment.records.iter().map(|listed| listed.address);
    assert_eq!(listed.collect::<Vec<_>>(), [ip("172.18.0.9")]);
}
