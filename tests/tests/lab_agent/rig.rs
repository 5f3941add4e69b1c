//! Re-exports the shared rig and adds helpers for the agent tests. `lab_compatibility` also
//! includes this file.

use neighsteer_tests::lab::BRIDGE;
pub use neighsteer_tests::rig::*;

/// Waits for steering to converge, then makes the source learn `neighbour` as a next hop and waits
/// for the binding to be mirrored.
pub fn wait_for_steering_and_mirroring(rig: &Rig, neighbour: &str) {
    rig.wait_until_status("steering", |status| {
        bridge(status, BRIDGE).is_some_and(is_steered)
    });
    rig.make_source_learn_next_hop(neighbour);
    rig.wait_for_bindings_on_networks(neighbour.parse().unwrap(), &[0, 1]);
}
