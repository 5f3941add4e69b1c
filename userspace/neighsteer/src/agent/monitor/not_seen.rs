//! What the open incidents leave out.

use std::{collections::BTreeMap, sync::Arc};

use super::Neighbours;

impl Neighbours {
    /// For each bridge, sentences that say which incidents cannot be found there now, and why.
    pub(crate) fn not_seen(&self) -> BTreeMap<Arc<str>, String> {
        let blind = self.bridges.iter();
        let blind = blind.filter_map(|(name, bridge)| Some((name, bridge.blind_spot?.to_string())));
        let starting = self.node_checks.history.of_startup();
        let starting =
            starting.filter_map(|fault| Some((fault.bridge.as_ref()?, fault.to_string())));
        let mut all = BTreeMap::<Arc<str>, String>::new();
        for (bridge, sentence) in blind.chain(starting) {
            let text = all.entry(Arc::clone(bridge)).or_default();
            if !text.is_empty() {
                text.push_str("; ");
            }
            text.push_str(&sentence);
        }
        all
    }
}
