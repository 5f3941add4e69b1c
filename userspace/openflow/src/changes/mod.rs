//! Computes the flow-mods that turn the installed flows into the desired ones.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::{
    flow::{Flow, FlowKey},
    ids::Cookie,
};

/// The deletions and additions needed to bring a bridge to the desired state.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct FlowChanges {
    /// Installed flows with our cookie that are no longer desired.
    pub delete: Vec<Flow>,
    /// Desired flows that are missing, or installed under our cookie with different actions.
    pub add: Vec<Flow>,
    /// Installed flows that conflict with a desired flow: same table, priority and match, but a
    /// different cookie. The desired flow is left out of `add` to avoid overwriting them.
    pub foreign: Vec<Flow>,
}

impl FlowChanges {
    /// Returns `true` if there is nothing to add or delete. This ignores `foreign`, so some desired
    /// flows may still be missing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.delete.is_empty() && self.add.is_empty()
    }
}

/// Diffs the desired flows against the installed ones. Only flows with the cookie `ours` are ever
/// deleted or overwritten. The result is sorted by table, priority and match.
#[must_use]
pub fn diff<'a>(
    ours: Cookie,
    desired: &'a [Flow],
    installed: impl IntoIterator<Item = &'a Flow>,
) -> FlowChanges {
    let by_key = |flow: &'a Flow| (flow.key(), flow);
    let installed: BTreeMap<FlowKey, &Flow> = installed.into_iter().map(by_key).collect();
    let desired: BTreeMap<FlowKey, &Flow> = desired.iter().map(by_key).collect();
    let mut changes = FlowChanges::default();
    for (key, flow) in &installed {
        if flow.cookie == ours && !desired.contains_key(key) {
            changes.delete.push((*flow).clone());
        }
    }
    for (key, flow) in desired {
        match installed.get(&key) {
            Some(existing) if existing.cookie != ours => changes.foreign.push((*existing).clone()),
            Some(existing) if existing.actions == flow.actions => {}
            _ => changes.add.push(flow.clone()),
        }
    }
    changes
}
