//! Any announcements, with rows that follow at any pace.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::tests::{GATEWAY, HOST, Node, OTHER_HOST, REMOTE, SECOND_GATEWAY, ip, mac};

/// The first two are next hops.
const ADDRESSES: [&str; 4] = [GATEWAY, SECOND_GATEWAY, HOST, OTHER_HOST];

#[derive(Clone, Copy, Debug)]
enum Step {
    Announce(u8),
    /// The source learns the oldest announcement that it has not seen.
    Learn,
    /// OVN's meter drops the oldest announcement that the source has not seen.
    Drop,
    /// The follower gets the source's row.
    Mirror,
    /// A router's row ages.
    Age(usize),
    ReadCounters,
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..3_u8).prop_map(Step::Announce),
        3 => Just(Step::Learn),
        1 => Just(Step::Drop),
        2 => Just(Step::Mirror),
        1 => (0..2_usize).prop_map(Step::Age),
        2 => Just(Step::ReadCounters),
        1 => (0..30_000_u64).prop_map(Step::Wait),
    ]
}

proptest! {
    /// `Node::send` fails on flows that could loop, or of which the switch could choose either.
    #[test]
    fn a_packet_keeps_its_mac_or_gets_the_last_that_its_neighbour_has_announced(
        first in prop::array::uniform4(0..3_u8),
        steps in prop::collection::vec((0..ADDRESSES.len(), step()), 0..40),
    ) {
        let mut last = first.map(mac);
        let mut node = Node::with(&ADDRESSES.into_iter().zip(last).collect::<Vec<_>>());
        let mut unseen = ADDRESSES.map(|_| VecDeque::new());
        for (index, step) in steps {
            let address = ADDRESSES[index];
            let mut rows = node.rows[&ip(address)];
            match step {
                Step::Announce(new) => {
                    last[index] = mac(new);
                    unseen[index].push_back(mac(new));
                    node.announce(address, mac(new));
                }
                Step::Learn => rows[0] = unseen[index].pop_front().or(rows[0]),
                Step::Drop => drop(unseen[index].pop_front()),
                Step::Mirror => rows[1] = rows[0].or(rows[1]),
                Step::Age(router) => rows[router] = None,
                Step::ReadCounters => node.read_counters(&[]),
                Step::Wait(ms) => node.wait(ms),
            }
            node.set_rows(address, rows);
            for (index, address) in ADDRESSES.into_iter().enumerate() {
                let routed = if index < 2 { Some(REMOTE) } else { None };
                for row in node.rows[&ip(address)].into_iter().flatten() {
                    for to in routed.into_iter().chain([address]) {
                        let sent = node.send(to, row);
                        prop_assert!(sent == row || sent == last[index], "{to} by {address}: {sent}");
                    }
                }
            }
        }
        node.wait(super::lifecycle::MAX_LIFE_MS);
        prop_assert!(node.flows().is_empty());
    }
}
