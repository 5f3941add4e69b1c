//! Property test that interleaves random announcements with arbitrarily delayed row updates, and
//! checks that redirects never rewrite a packet to a stale MAC.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::tests::{GATEWAY, HOST, Node, OTHER_HOST, REMOTE, SECOND_GATEWAY, ip, mac};

/// The first two are next hops.
const ADDRESSES: [&str; 4] = [GATEWAY, SECOND_GATEWAY, HOST, OTHER_HOST];

// Indices into the per-address entries in `Node::rows`.
const SOURCE: usize = 0;
const FOLLOWER: usize = 1;

#[derive(Clone, Copy, Debug)]
enum Step {
    Announce(u8),
    /// The source learns the oldest announcement that it has not seen.
    Learn,
    /// OVN's meter drops the oldest announcement that the source has not seen.
    Drop,
    /// The source's row is copied to the follower.
    Mirror,
    /// A router's row ages out.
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
    /// `Node::send` also panics if the flows could loop or match ambiguously.
    #[test]
    fn packets_are_only_rewritten_to_latest_announced_mac(
        initial_macs in prop::array::uniform4(0..3_u8),
        steps in prop::collection::vec((0..ADDRESSES.len(), step()), 0..40),
    ) {
        let mut latest_macs = initial_macs.map(mac);
        let mut node = Node::with_rows(&ADDRESSES.into_iter().zip(latest_macs).collect::<Vec<_>>());
        let mut unseen = ADDRESSES.map(|_| VecDeque::new());
        for (index, step) in steps {
            let address = ADDRESSES[index];
            let mut rows = node.rows[&ip(address)];
            match step {
                Step::Announce(new) => {
                    latest_macs[index] = mac(new);
                    unseen[index].push_back(mac(new));
                    node.announce(address, mac(new));
                }
                Step::Learn => rows[SOURCE] = unseen[index].pop_front().or(rows[SOURCE]),
                Step::Drop => drop(unseen[index].pop_front()),
                Step::Mirror => rows[FOLLOWER] = rows[SOURCE].or(rows[FOLLOWER]),
                Step::Age(router) => rows[router] = None,
                Step::ReadCounters => node.read_counters(&[]),
                Step::Wait(ms) => node.wait(ms),
            }
            node.set_rows(address, rows);
            for (index, address) in ADDRESSES.into_iter().enumerate() {
                let remote = if index < 2 { Some(REMOTE) } else { None };
                for row in node.rows[&ip(address)].into_iter().flatten() {
                    for to in remote.into_iter().chain([address]) {
                        let final_mac = node.send(to, row);
                        prop_assert!(final_mac == row || final_mac == latest_macs[index], "{to} via {address}: {final_mac}");
                    }
                }
            }
        }
        node.wait(super::lifecycle::MAX_LIFE_MS);
        prop_assert!(node.flows().is_empty());
    }
}
