//! Deprecated aliases for renamed methods of the node checks and `why`.

use std::sync::Arc;

use neighsteer_contract::need::Meter;

use crate::{
    diagnosis::{
        incidents::Incidents,
        node_checks::{Fault, FaultHistory, Input, Meters, Probe, Traces, Unchecked},
        why::{Check, Part, RouterMacs},
    },
    ids::Mac,
    model::topology::BridgeGroup,
    openflow::{InstalledFlow, PortDescription},
};

impl FaultHistory {
    /// See [`Self::startup_faults`].
    #[deprecated(note = "renamed to `startup_faults`")]
    pub fn of_startup(&self) -> impl Iterator<Item = &Fault> {
        self.startup_faults()
    }
}

impl Meters {
    /// Returns the meter from [`Self::setup_for_bridge`].
    #[deprecated(note = "use `setup_for_bridge(group).meter`")]
    #[must_use]
    pub fn of(&self, group: &BridgeGroup) -> Meter {
        self.setup_for_bridge(group).meter
    }
}

impl Traces {
    /// See [`Self::invalidate_if_changed`].
    #[deprecated(note = "renamed to `invalidate_if_changed`")]
    pub fn note_bridge(&mut self, flows: &[InstalledFlow], ports: &[PortDescription]) {
        self.invalidate_if_changed(flows, ports);
    }

    /// See [`Self::sequence_number`].
    #[deprecated(note = "renamed to `sequence_number`")]
    #[must_use]
    pub fn turn(&self, probe: Probe) -> Option<u64> {
        self.sequence_number(probe)
    }

    /// See [`Self::ports_beyond_limit`].
    #[deprecated(note = "renamed to `ports_beyond_limit`")]
    #[must_use]
    pub fn beyond_limit(&self, group: &BridgeGroup) -> Vec<Arc<str>> {
        self.ports_beyond_limit(group)
    }
}

impl Unchecked {
    /// See [`Self::messages`].
    #[deprecated(note = "renamed to `messages`")]
    pub fn sentences<'a>(
        &'a self,
        incidents: &'a Incidents,
    ) -> impl Iterator<Item = (&'a Arc<str>, Input, String)> {
        self.messages(incidents)
    }
}

impl Part {
    /// See [`Self::failed`].
    #[deprecated(note = "renamed to `failed`")]
    #[must_use]
    pub fn wrong(self, found: String, advice: impl Into<String>) -> Check {
        self.failed(found, advice)
    }
}

impl RouterMacs {
    /// See [`Self::most_common_first`].
    #[deprecated(note = "renamed to `most_common_first`")]
    #[must_use]
    pub fn by_use(&self, bound: Option<Mac>) -> Vec<Mac> {
        self.most_common_first(bound)
    }
}
