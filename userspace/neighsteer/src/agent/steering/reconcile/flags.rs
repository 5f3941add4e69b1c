//! No-flood flags, and which of them are ours.

use std::{collections::BTreeMap, sync::Arc};

use super::{Bridge, Difference};
use crate::{
    agent::state::BridgeState,
    ids::OfPort,
    openflow::PortDescription,
    plan::{BridgePlan, MANAGER_COOKIE, port_changes},
};

impl Bridge<'_> {
    pub(super) async fn compare_flags(
        &self,
        wanted: &BridgePlan,
        difference: &mut Difference,
    ) -> anyhow::Result<()> {
        let record = &mut difference.record;
        let is_ours = !record.no_flood_set.is_empty();
        let has_flags = is_ours || !record.no_flood_cleared.is_empty();
        if !has_flags && wanted.no_flood.is_empty() && wanted.flood.is_empty() {
            return Ok(());
        }
        let ports = self.switch.ports(self.name).await?;
        let mut write = port_changes(wanted, &ports).no_flood;
        let theirs = || self.switch.dump_flows(self.name, Some(MANAGER_COOKIE));
        // Dumped only if it matters, which beside a manager is once.
        let is_shared = self.desired.plan.shares_no_flood
            && (is_ours || write.values().any(|no_flood| *no_flood))
            && !theirs().await?.is_empty();
        if is_shared {
            // What we set before the manager came is not taken back.
            record.no_flood_set.clear();
        }
        attribute(wanted, &ports, &self.desired.ports, record, &mut write);
        difference.no_flood = write;
        if is_shared {
            // Nor will be what is set now.
            record.no_flood_set.clear();
        }
        Ok(())
    }

    /// Writes the flags that are to have this value.
    pub(super) async fn write_flags(
        &self,
        flags: &BTreeMap<OfPort, bool>,
        value: bool,
    ) -> anyhow::Result<()> {
        let flags = flags.iter().filter(|(_, no_flood)| **no_flood == value);
        let flags: BTreeMap<OfPort, bool> = flags.map(|(port, it)| (*port, *it)).collect();
        if !flags.is_empty() {
            self.switch.set_no_flood(self.name, &flags).await?;
        }
        Ok(())
    }
}

/// Updates the record. Undoes the flags of ports that the plan no longer names: adds them to the flags to
/// write. `names` = the ports of the bridge.
///
/// A flag that was there before on a follower stays out of the record: `cleanup` must leave it.
fn attribute(
    plan: &BridgePlan,
    ports: &[PortDescription],
    names: &BTreeMap<Arc<str>, OfPort>,
    record: &mut BridgeState,
    write: &mut BTreeMap<OfPort, bool>,
) {
    let flags: BTreeMap<OfPort, bool> = ports.iter().map(|it| (it.ofport, it.no_flood)).collect();
    let set = std::mem::take(&mut record.no_flood_set);
    let cleared = std::mem::take(&mut record.no_flood_cleared);
    for (name, ofport) in names {
        let Some(&no_flood) = flags.get(ofport) else {
            continue;
        };
        let (ours, theirs) = (set.contains(&**name), cleared.contains(&**name));
        if plan.no_flood.contains(ofport) {
            // A flag that is there and was theirs before we cleared it is theirs again.
            if (ours || !no_flood) && !theirs {
                record.no_flood_set.insert(name.to_string());
            }
        } else if plan.flood.contains(ofport) {
            if theirs || (no_flood && !ours) {
                record.no_flood_cleared.insert(name.to_string());
            }
        } else if (ours && no_flood) || (theirs && !no_flood) {
            write.insert(*ofport, !no_flood);
        }
    }
}
