//! Reports which incidents the monitor cannot detect at present, and why.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_diagnosis::node_checks::Input;
use neighsteer_ovn::base::time::Millis;

use super::NeighbourMonitor;
use crate::agent::monitor::switch::SwitchStats;

impl NeighbourMonitor {
    /// Records, for each bridge, whether its FDB and the meters could be read.
    pub(super) fn record_switch_errors(&mut self, stats: &SwitchStats, now: Millis) {
        let unchecked = &mut self.node_checks.unchecked;
        for bridge in self.bridges.keys() {
            let has_read_fdb = stats.fdbs.contains_key(bridge);
            let error = if has_read_fdb {
                None
            } else {
                stats.fdb_error.as_deref()
            };
            unchecked.note(bridge, Input::Fdb, error, now);
            let attempted_meter_read = stats.drop_totals.is_some() || stats.meter_error.is_some();
            if attempted_meter_read {
                unchecked.note(bridge, Input::Meters, stats.meter_error.as_deref(), now);
            }
        }
    }

    /// Returns an error message for each bridge whose flows cannot be checked. Failures to read
    /// other inputs are omitted: they either don't affect the flow check or already appear in
    /// `status`.
    pub(crate) fn unchecked_bridges(&self) -> BTreeMap<Arc<str>, String> {
        self.node_checks
            .unchecked
            .messages(&self.incidents)
            .filter(|(_, input, _)| *input == Input::Flows)
            .map(|(bridge, _, message)| (Arc::clone(bridge), message))
            .collect()
    }

    /// Returns a message for each bridge explaining which incidents are currently undetectable and
    /// why.
    pub(crate) fn detection_gaps(&self) -> BTreeMap<Arc<str>, String> {
        let blind_spots = self
            .bridges
            .iter()
            .filter_map(|(name, bridge)| Some((name, bridge.blind_spot?.to_string())));
        let startup_faults = self
            .node_checks
            .history
            .startup_faults()
            .filter_map(|fault| Some((fault.bridge.as_ref()?, fault.to_string())));
        let failures = self
            .node_checks
            .unchecked
            .messages(&self.incidents)
            .map(|(bridge, _, message)| (bridge, message));
        let unjudged = self
            .bridges
            .keys()
            .filter(|_| self.earlier_incidents.are_pending());
        let unjudged = unjudged.map(|bridge| (bridge, "not checked yet: the incidents that were open before the agent's restart or reload".to_owned()));
        let mut messages = BTreeMap::<Arc<str>, String>::new();
        for (bridge, message) in blind_spots
            .chain(failures)
            .chain(startup_faults)
            .chain(unjudged)
        {
            let text = messages.entry(Arc::clone(bridge)).or_default();
            if !text.is_empty() {
                text.push_str("; ");
            }
            text.push_str(&message);
        }
        messages
    }
}
