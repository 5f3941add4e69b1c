//! Reconciles a bridge's static FDB entry. When ours is removed, any entry it replaced is restored.
//!
//! The entry pins the node's MAC to the host's port in the bridge's forwarding database (FDB).

use super::{Bridge, Difference, FdbWrite};
use crate::{
    agent::state::FdbEntry,
    openflow::{
        Port,
        unixctl::{self, UnixCtl, UnixCtlError, UnixCtlSession},
    },
    plan::{BridgePlan, MANAGER_COOKIE},
};

impl Bridge<'_> {
    /// Connects to ovs-vswitchd's control socket. The path is looked up each time, because it
    /// contains the daemon's pid.
    async fn connect_unixctl(&self) -> Result<UnixCtlSession, UnixCtlError> {
        UnixCtl::for_vswitchd(self.switch.rundir())?.connect().await
    }

    /// Adds the necessary FDB writes to `difference`, and updates its record of the entries we own.
    pub(super) async fn compare_fdb(
        &self,
        plan: &BridgePlan,
        difference: &mut Difference,
    ) -> anyhow::Result<()> {
        let record = &mut difference.record;
        if plan.static_fdb.is_none() && record.static_fdb.is_empty() {
            return Ok(());
        }
        let listing = self.connect_unixctl().await?.fdb_show(self.name).await?;
        let present: Vec<FdbEntry> = listing
            .iter()
            .filter_map(|installed| self.to_state_entry(installed))
            .collect();
        let wanted = plan.static_fdb.as_ref().map(|fdb| FdbEntry {
            mac: fdb.mac,
            vlan: fdb.vlan,
            port: fdb.port.to_string(),
        });
        let own_entries = std::mem::take(&mut record.static_fdb);
        let replaced = std::mem::take(&mut record.static_fdb_replaced);
        let has_wanted_key = |candidate: &FdbEntry| {
            wanted
                .as_ref()
                .is_some_and(|wanted| wanted.has_same_key(candidate))
        };

        // Revert our entries that are no longer in the plan.
        for entry in &own_entries {
            if has_wanted_key(entry) || !present.contains(entry) {
                continue;
            }
            // Restore the entry that ours replaced, if its port still exists.
            let has_port = |port: &str| port == self.name || self.desired.ports.contains_key(port);
            let original = replaced
                .iter()
                .find(|candidate| candidate.has_same_key(entry) && has_port(&candidate.port));
            if let Some(original) = original {
                difference.fdb_reverts.push(FdbWrite::Add(original.clone()));
                continue;
            }

            // Up to v1.3, ovnkube-node puts its entry in VLAN 0 even when a gateway VLAN is
            // configured.
            let is_v1_3_or_older = !difference.manager.uses_no_flood();
            let manager_has_own_entry = is_v1_3_or_older
                && present.iter().any(|other| {
                    other.mac == entry.mac && other.vlan == 0 && !own_entries.contains(other)
                });
            // Without an entry of its own, ovnkube-node (the manager) may depend on ours, which
            // must then stay.
            let may_be_shared = wanted.is_none() && !manager_has_own_entry;
            let must_stay = may_be_shared && self.manager_relies_on_entry().await?;
            if !must_stay {
                difference.fdb_reverts.push(FdbWrite::Delete(entry.clone()));
            }
        }

        // Install the planned entry, and remember any entry that it replaces.
        let Some(entry) = wanted else {
            return Ok(());
        };
        let is_installed = present.contains(&entry);
        if is_installed && !own_entries.contains(&entry) {
            // Another program installed the same entry, so it is not ours to remove later.
            return Ok(());
        }
        let foreign_entry = present
            .iter()
            .find(|candidate| candidate.has_same_key(&entry) && !own_entries.contains(candidate));
        let replaced_earlier = replaced
            .into_iter()
            .filter(|candidate| candidate.has_same_key(&entry));
        record.static_fdb_replaced = match foreign_entry {
            Some(foreign) if !is_installed => [foreign.clone()].into(),
            _ => replaced_earlier.collect(),
        };
        record.static_fdb = [entry.clone()].into();
        difference.fdb_addition = if is_installed {
            None
        } else {
            Some(FdbWrite::Add(entry))
        };
        Ok(())
    }

    /// Returns `true` if ovnkube-node also relies on our static FDB entry. That applies to any
    /// bridge it has flows on, except the egress-gateway bridge.
    ///
    /// ovnkube-node only writes the entry at startup, possibly after we did, and would not restore
    /// it if we deleted it.
    async fn manager_relies_on_entry(&self) -> anyhow::Result<bool> {
        if self.desired.is_egress_gateway() {
            return Ok(false);
        }
        let manager_flows = self
            .switch
            .dump_flows(self.name, Some(MANAGER_COOKIE))
            .await?;
        Ok(!manager_flows.is_empty())
    }

    pub(super) async fn write_fdb(&self, writes: &[FdbWrite]) -> anyhow::Result<()> {
        if writes.is_empty() {
            return Ok(());
        }
        let mut session = self.connect_unixctl().await?;
        for write in writes {
            match write {
                FdbWrite::Add(FdbEntry { mac, vlan, port }) => {
                    session.fdb_add(self.name, port, *vlan, *mac).await?;
                }
                FdbWrite::Delete(entry) => {
                    session.fdb_del(self.name, entry.vlan, entry.mac).await?;
                }
            }
        }
        Ok(())
    }

    /// Converts an installed entry to its form in the state file; `None` if it is not static, or
    /// its port is unknown.
    fn to_state_entry(&self, installed: &unixctl::FdbEntry) -> Option<FdbEntry> {
        if !installed.is_static {
            return None;
        }
        let port = match installed.port {
            Some(Port::Local) => self.name,
            Some(Port::Number(ofport)) => {
                let (name, _) = self
                    .desired
                    .ports
                    .iter()
                    .find(|(_, number)| **number == ofport)?;
                name
            }
            None => return None,
        };
        Some(FdbEntry {
            mac: installed.mac,
            vlan: installed.vlan,
            port: port.to_owned(),
        })
    }
}
