//! Property test that interleaves random announcements with arbitrarily delayed row updates, and
//! checks that redirects never rewrite a packet to a stale MAC.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::tests::{GATEWAY, HOST, Node, OTHER_HOST, REMOTE, SECOND_GATEWAY, ip, mac};

/// How many entries at the start of `ADDRESSES` are next hops.
const NEXT_HOP_COUNT: usize = 2;
const ADDRESSES: [&str; 4] = [GATEWAY, SECOND_GATEWAY, HOST, OTHER_HOST];

/// How many distinct MACs the neighbours choose from.
const MAC_COUNT: u8 = 3;

// Indices into the per-address entries in `Node::rows`.
const SOURCE: usize = 0;
const FOLLOWER: usize = 1;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The neighbour announces the MAC with this number.
    Announce(u8),
    /// The source learns the oldest announcement that it has not seen.
    Learn,
    /// OVN's meter drops the oldest announcement that the source has not seen.
    Drop,
    /// The source's row is copied to the follower.
    Mirror,
    /// A router's row ages out.
    ExpireRow(usize),
    ReadCounters,
    /// This many milliseconds pass.
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..MAC_COUNT).prop_map(Step::Announce),
        3 => Just(Step::Learn),
        1 => Just(Step::Drop),
        2 => Just(Step::Mirror),
        1 => (SOURCE..=FOLLOWER).prop_map(Step::ExpireRow),
        2 => Just(Step::ReadCounters),
        1 => (0..30_000_u64).prop_map(Step::Wait),
    ]
}

proptest! {
    /// `Node::send` also panics if the flows could loop or match ambiguously.
    #[test]
    fn packets_are_only_rewritten_to_latest_announced_mac(
        initial_macs in prop::array::uniform4(0..MAC_COUNT),
        steps in prop::collection::vec((0..ADDRESSES.len(), step()), 0..40),
    ) {
        let mut latest_macs = initial_macs.map(mac);
        let mut node = Node::with_rows(&ADDRESSES.into_iter().zip(latest_macs).collect::<Vec<_>>());
        // For each address, the announced MACs that the source has yet to learn.
        let mut unlearnt_macs = ADDRESSES.map(|_| VecDeque::new());
        for (index, step) in steps {
            let address = ADDRESSES[index];
            let mut rows = node.rows[&ip(address)];
            match step {
                Step::Announce(new) => {
                    latest_macs[index] = mac(new);
                    unlearnt_macs[index].push_back(mac(new));
                    node.announce(address, mac(new));
                }
                Step::Learn => {
                    if let Some(oldest) = unlearnt_macs[index].pop_front() {
                        rows[SOURCE] = Some(oldest);
                    }
                }
                Step::Drop => {
                    unlearnt_macs[index].pop_front();
                }
                Step::Mirror => rows[FOLLOWER] = rows[SOURCE].or(rows[FOLLOWER]),
                Step::ExpireRow(router) => rows[router] = None,
                Step::ReadCounters => node.read_idle_counters(),
                Step::Wait(ms) => node.wait(ms),
            }
            node.set_rows(address, rows);

            // Send a packet to every address, and through every next hop, using each router's row.
            for (index, address) in ADDRESSES.into_iter().enumerate() {
                let is_next_hop = index < NEXT_HOP_COUNT;
                let destinations = if is_next_hop { vec![REMOTE, address] } else { vec![address] };
                for row_mac in node.rows[&ip(address)].into_iter().flatten() {
                    for destination in &destinations {
                        let final_mac = node.send(destination, row_mac);
                        prop_assert!(
                            final_mac == row_mac || final_mac == latest_macs[index],
                            "a packet for {destination} via {address} was rewritten to {final_mac}"
                        );
                    }
                }
            }
        }
        node.wait(super::lifecycle::MAX_LIFE_MS);
        prop_assert!(node.flows().is_empty());
    }
}
