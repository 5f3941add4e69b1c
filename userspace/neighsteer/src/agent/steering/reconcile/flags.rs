//! Reconciles no-flood flags, and records which of them we changed.
//!
//! Open vSwitch skips a port with the no-flood flag when it floods a frame. We set the flag on the
//! followers, so that only the source router receives broadcasts. The *manager* is ovnkube-node.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::description::PortDescription;
use neighsteer_ovn::steering::plan::{BridgePlan, port_changes};

use super::{Bridge, Difference};
use crate::agent::state::BridgeState;

impl Bridge<'_> {
    /// Computes the no-flood flag changes for this bridge.
    ///
    /// If `adopt_flags` is set, a no-flood flag on a port that ovnkube-node needs to flood to is
    /// treated as ours, so we clear it unless the plan needs it. Agents up to 0.2.0 set such flags
    /// without recording them, and rolling back a newer ovnkube-node also leaves them behind.
    pub(super) async fn compare_flags(
        &self,
        plan: &BridgePlan,
        adopt_flags: bool,
        difference: &mut Difference,
    ) -> anyhow::Result<()> {
        let state = &mut difference.record;
        let manager = &difference.manager;
        let adopt_flags = adopt_flags && manager.relies_on_floods();
        let has_recorded_flags =
            !state.no_flood_set.is_empty() || !state.no_flood_cleared.is_empty();
        let has_planned_flags = || !plan.no_flood.is_empty() || !plan.flood.is_empty();
        let has_work = adopt_flags || has_recorded_flags || has_planned_flags();
        if !has_work {
            return Ok(());
        }

        let ports = self.switch.ports(self.name).await?;
        let mut writes = port_changes(plan, &ports).no_flood;
        let manager_sets_flags = manager.uses_no_flood();
        if manager_sets_flags {
            // The manager needs the same flags, so we must never undo the ones we set before it
            // started.
            state.no_flood_set.clear();
        } else if adopt_flags {
            let named_ports = self.desired.ports.iter();
            for (name, _) in named_ports.filter(|(_, port)| manager.floods_to(**port)) {
                state.no_flood_cleared.remove(&**name);
                state.no_flood_set.insert(name.to_string());
            }
        }
        record_flag_changes(plan, &ports, &self.desired.ports, state, &mut writes);
        difference.no_flood = writes;
        if manager_sets_flags {
            // Likewise for the flags set in this pass.
            state.no_flood_set.clear();
        }
        Ok(())
    }

    /// Applies the changes in `flags` that set no-flood.
    pub(super) async fn set_flags(&self, flags: &BTreeMap<OfPort, bool>) -> anyhow::Result<()> {
        self.write_flags(flags, true).await
    }

    /// Applies the changes in `flags` that clear no-flood.
    pub(super) async fn clear_flags(&self, flags: &BTreeMap<OfPort, bool>) -> anyhow::Result<()> {
        self.write_flags(flags, false).await
    }

    /// Applies only the entries in `flags` that equal `value`.
    async fn write_flags(&self, flags: &BTreeMap<OfPort, bool>, value: bool) -> anyhow::Result<()> {
        let flags: BTreeMap<OfPort, bool> = flags
            .iter()
            .filter(|(_, no_flood)| **no_flood == value)
            .map(|(port, flag)| (*port, *flag))
            .collect();
        if !flags.is_empty() {
            self.switch.set_no_flood(self.name, &flags).await?;
        }
        Ok(())
    }
}

/// Records the flags we change in `state`. For ports that are no longer in the plan, adds entries
/// to `writes` that revert our earlier changes. `names` maps port names to numbers.
///
/// A follower's flag is not recorded if it was already set, because `cleanup` must not clear it.
fn record_flag_changes(
    plan: &BridgePlan,
    ports: &[PortDescription],
    names: &BTreeMap<Arc<str>, OfPort>,
    state: &mut BridgeState,
    writes: &mut BTreeMap<OfPort, bool>,
) {
    let flags: BTreeMap<OfPort, bool> = ports
        .iter()
        .map(|port| (port.ofport, port.no_flood))
        .collect();
    let previously_set = std::mem::take(&mut state.no_flood_set);
    let previously_cleared = std::mem::take(&mut state.no_flood_cleared);
    for (name, ofport) in names {
        let Some(&no_flood) = flags.get(ofport) else {
            continue;
        };
        let set_by_us = previously_set.contains(&**name);
        let cleared_by_us = previously_cleared.contains(&**name);
        if plan.no_flood.contains(ofport) {
            // If we had cleared another program's flag, setting it again does not make it ours.
            let is_our_change = set_by_us || !no_flood;
            if is_our_change && !cleared_by_us {
                state.no_flood_set.insert(name.to_string());
            }
        } else if plan.flood.contains(ofport) {
            // Remember that we cleared another program's flag, so that it can be restored.
            let is_foreign_flag = no_flood && !set_by_us;
            if cleared_by_us || is_foreign_flag {
                state.no_flood_cleared.insert(name.to_string());
            }
        } else if (set_by_us && no_flood) || (cleared_by_us && !no_flood) {
            // The port has left the plan, and our change is still in effect: revert it.
            writes.insert(*ofport, !no_flood);
        }
    }
}
