//! Deprecated aliases for the renamed methods of the state file and the steering status.

use crate::agent::{
    model::DesiredBridge,
    state::{BridgeState, FdbEntry, StateFile},
    steering::{BridgeSteering, reconcile::Difference},
};

impl FdbEntry {
    /// See [`Self::has_same_key`].
    #[deprecated(note = "renamed to `has_same_key`")]
    #[must_use]
    pub fn is_about(&self, other: &Self) -> bool {
        self.has_same_key(other)
    }
}

impl StateFile {
    /// See [`Self::back_up_if_damaged`].
    #[deprecated(note = "renamed to `back_up_if_damaged`")]
    #[expect(clippy::must_use_candidate, reason = "released without `must_use`")]
    pub fn put_aside(&self) -> Option<String> {
        self.back_up_if_damaged()
    }

    /// See [`Self::record_applied`].
    #[deprecated(note = "renamed to `record_applied`")]
    pub fn settle(&self, name: &str, bridge: BridgeState) {
        self.record_applied(name, bridge);
    }
}

impl BridgeSteering {
    /// See [`Self::record_pass`].
    #[deprecated(note = "renamed to `record_pass`")]
    pub fn note(&mut self, desired: &DesiredBridge, result: anyhow::Result<Difference>) {
        self.record_pass(desired, result);
    }
}
