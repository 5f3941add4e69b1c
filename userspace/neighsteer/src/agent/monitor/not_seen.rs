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
            if stats.dropped.is_some() || stats.meter_error.is_some() {
                unchecked.note(bridge, Input::Meters, stats.meter_error.as_deref(), now);
            }
        }
    }

    /// For each bridge whose flows cannot be checked, a sentence with the error. Other failed reads leave the node's
    /// first packets checked, or are a problem of `status` already.
    pub(crate) fn unchecked_bridges(&self) -> BTreeMap<Arc<str>, String> {
        let failed = self.node_checks.unchecked.sentences(&self.incidents);
        let flows = failed.filter(|(_, input, _)| *input == Input::Flows);
        flows
            .map(|(bridge, _, sentence)| (Arc::clone(bridge), sentence))
            .collect()
    }

    /// For each bridge, sentences that say which incidents cannot be found there now, and why.
    pub(crate) fn not_seen(&self) -> BTreeMap<Arc<str>, String> {
        let blind = self.bridges.iter();
        let blind = blind.filter_map(|(name, bridge)| Some((name, bridge.blind_spot?.to_string())));
        let starting = self.node_checks.history.of_startup();
        let starting =
            starting.filter_map(|fault| Some((fault.bridge.as_ref()?, fault.to_string())));
        let failed = self.node_checks.unchecked.sentences(&self.incidents);
        let failed = failed.map(|(bridge, _, sentence)| (bridge, sentence));
        let mut all = BTreeMap::<Arc<str>, String>::new();
        for (bridge, sentence) in blind.chain(failed).chain(starting) {
            let text = all.entry(Arc::clone(bridge)).or_default();
            if !text.is_empty() {
                text.push_str("; ");
            }
            text.push_str(&sentence);
        }
        all
    }
}
