//! Reconciles a bridge's static FDB entry. When ours is removed, any entry it replaced is restored.
//!
//! The entry pins the node's MAC to the host's port in the bridge's forwarding database (FDB).
//! The plan can lag behind ovnkube-node, so each write is also checked against the bridge itself.

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    flow::InstalledFlow,
    ids::Port,
    unixctl::{self, UnixCtl, UnixCtlError, UnixCtlSession},
};
use neighsteer_ovn::{
    model::topology::host_ports_in_flows,
    steering::plan::{BridgePlan, MANAGER_COOKIE},
};

use super::{Bridge, Difference, FdbWrite};
use crate::agent::state::FdbEntry;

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
        flows: &[InstalledFlow],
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
            // Restore the entry that ours replaced, if its port still exists. An entry on `LOCAL`
            // would cut off a host that is behind another port.
            let host_port = self.host_port_in(flows, entry.mac);
            let may_restore = |port: &str| {
                self.desired.ports.contains_key(port)
                    || (port == self.name && host_port.is_none_or(|host| host == port))
            };
            let original = replaced
                .iter()
                .find(|candidate| candidate.has_same_key(entry) && may_restore(&candidate.port));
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
            } else if let Some(port) = host_port.filter(|port| *port != entry.port) {
                // The host has moved, or 0.6.0 guessed its port wrongly.
                difference.fdb_reverts.push(FdbWrite::Add(FdbEntry {
                    port: port.to_owned(),
                    ..entry.clone()
                }));
            }
        }

        // Install the planned entry, and remember any entry that it replaces.
        let Some(entry) = wanted.clone() else {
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
        let is_host_elsewhere = self
            .host_port_in(flows, entry.mac)
            .is_some_and(|port| port != entry.port && port != self.name)
            || foreign_entry.is_some_and(|foreign| self.may_lead_to_host(plan, &foreign.port));
        if is_host_elsewhere {
            // The next plan follows that port, or leaves the bridge out.
            record.static_fdb = own_entries.into_iter().filter(has_wanted_key).collect();
            record.static_fdb_replaced = replaced;
            return Ok(());
        }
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

    /// The name of the one port to which ovnkube-node's flows send the host's packets.
    fn host_port_in(&self, flows: &[InstalledFlow], mac: Mac) -> Option<&str> {
        let ports = host_ports_in_flows(flows, mac);
        self.port_name(*ports.first().filter(|_| ports.len() == 1)?)
    }

    /// Whether `port` is neither `LOCAL`, nor a router's port, nor an ingress port of the plan.
    fn may_lead_to_host(&self, plan: &BridgePlan, port: &str) -> bool {
        self.desired.ports.get(port).is_some_and(|ofport| {
            let in_port = Some(Port::Number(*ofport));
            !plan.no_flood.contains(ofport)
                && plan
                    .flows
                    .iter()
                    .all(|flow| flow.matches.in_port != in_port)
        })
    }

    /// The port's name for `fdb/add`.
    fn port_name(&self, port: Port) -> Option<&str> {
        let Port::Number(ofport) = port else {
            return Some(self.name);
        };
        let mut ports = self.desired.ports.iter();
        ports
            .find(|(_, number)| **number == ofport)
            .map(|(name, _)| &**name)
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
        let port = self.port_name(installed.port?)?;
        Some(FdbEntry {
            mac: installed.mac,
            vlan: installed.vlan,
            port: port.to_owned(),
        })
    }
}
