//! The roles in the list of neighbours.

use super::*;

#[test]
fn a_masquerade_address_is_listed_as_this_nodes() {
    let mut segment = Segment::new();
    let addresses = ["169.254.0.2", "fd69::2"].map(ip);
    for address in addresses {
        segment.send(address, segment.group.bridge_mac, None, [1, 0, 0]);
    }
    segment.pass(1);
    let evidence = Evidence {
        group: &segment.group,
        book: &segment.book,
        mirror: None,
        missed: &[],
        forwarding: &segment.forwarding,
        host: &segment.host,
        nodes: None,
    };
    #[expect(deprecated, reason = "it lists without the agent's other evidence")]
    let listed = crate::incidents::list(evidence, segment.now);
    let roles = Vec::from_iter(
        listed
            .iter()
            .map(|neighbour| (neighbour.address, neighbour.role)),
    );
    let own = Some(crate::diagnosis::incidents::Role::ThisNode);
    assert_eq!(roles, addresses.map(|address| (address, own)));
}
