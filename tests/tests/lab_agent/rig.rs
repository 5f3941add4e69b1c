//! The shared rig, and what the agent's tests add to it. The suite `released` includes this file too.

pub use neighsteer_tests::rig::*;

/// Waits until bridges are steered, and a binding is mirrored.
pub fn steers_and_mirrors(rig: &Rig, neighbour: &str) {
    rig.wait_for_bridge("steering", |bridge| {
        bridge["converged"] == true && bridge["flows"] == FLOWS
    });
    rig.source_learns(neighbour);
    rig.wait_for_bindings(neighbour.parse().unwrap(), &[0, 1]);
}
