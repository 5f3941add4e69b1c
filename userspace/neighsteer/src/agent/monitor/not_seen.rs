//! Reports which incidents the monitor cannot detect at present, and why.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_ovn::node_checks::Input;

use super::{Neighbours, SwitchStats};
use crate::time::Millis;

impl Neighbours {
    pub(super) fn note_switch_errors(&mut self, stats: &SwitchStats, now: Millis) {
        let unchecked = &mut self.node_checks.unchecked;
        for bridge in self.bridges.keys() {
            let error = if stats.tables.contains_key(bridge) {
                None
            } else {
                stats.fdb_error.as_deref()
            };
            unchecked.note(bridge, Input::Fdb, error, now);
            if stats.drop_totals.is_some() || stats.meter_error.is_some() {
                unchecked.note(bridge, Input::Meters, stats.meter_error.as_deref(), now);
            }
        }
    }

    /// Returns an error message for each bridge whose flows cannot be checked. Other read failures
    /// are omitted, because they either don't affect the check of the node's first packets or are
    /// already reported by `status`.
    pub(crate) fn unchecked_bridges(&self) -> BTreeMap<Arc<str>, String> {
        self.node_checks
            .unchecked
            .sentences(&self.incidents)
            .filter(|(_, input, _)| *input == Input::Flows)
            .map(|(bridge, _, sentence)| (Arc::clone(bridge), sentence))
            .collect()
    }

    /// Returns a message for each bridge explaining which incidents are currently undetectable and
    /// why.
    pub(crate) fn not_seen(&self) -> BTreeMap<Arc<str>, String> {
        let blind_spots = self
            .bridges
            .iter()
            .filter_map(|(name, bridge)| Some((name, bridge.blind_spot?.to_string())));
        let startup_faults = self
            .node_checks
            .history
            .of_startup()
            .filter_map(|fault| Some((fault.bridge.as_ref()?, fault.to_string())));
        let failures = self
            .node_checks
            .unchecked
            .sentences(&self.incidents)
            .map(|(bridge, _, sentence)| (bridge, sentence));
        let mut messages = BTreeMap::<Arc<str>, String>::new();
        for (bridge, sentence) in blind_spots.chain(failures).chain(startup_faults) {
            let text = messages.entry(Arc::clone(bridge)).or_default();
            if !text.is_empty() {
                text.push_str("; ");
            }
            text.push_str(&sentence);
        }
        messages
    }
}
