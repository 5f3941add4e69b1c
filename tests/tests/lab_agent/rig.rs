//! The shared rig, and what the agent's tests add to it. The suite `released` includes this file too.

use neighsteer_tests::lab::BRIDGE;
pub use neighsteer_tests::rig::*;

/// Waits until bridges are steered, and a next hop's binding is mirrored.
pub fn wait_for_steering_and_mirroring(rig: &Rig, neighbour: &str) {
    rig.wait_until_status("steering", |status| {
        bridge(status, BRIDGE).is_some_and(|bridge| is_steered(status, bridge))
    });
    rig.source_learns_next_hop(neighbour);
    rig.wait_for_bindings(neighbour.parse().unwrap(), &[0, 1]);
}
