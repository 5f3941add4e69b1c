//! Saves and restores the host's neighbour table entry around a probe. Like the routers, the host
//! learns from probe replies.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_datapath::netlink;
use neighsteer_diagnosis::why::{Check, changes_note};
use neighsteer_ovn::model::topology::BridgeGroup;

use crate::agent::monitor::kernel::host_interface;

pub(super) struct HostEntry {
    interface: String,
    neighbour: IpAddr,
    /// The MAC before the probe, or `None` if there was no entry or the bridge has no local
    /// interface.
    pub(super) original: Option<Mac>,
}

impl HostEntry {
    pub(super) fn read(group: &BridgeGroup, neighbour: IpAddr) -> Self {
        let interface = host_interface(group);
        Self {
            original: lookup_mac(&interface, neighbour),
            interface,
            neighbour,
        }
    }

    /// Writes the first of `kept` that has replied, if another of `repliers` has taken the entry.
    /// Sending another request would not work, because Linux ignores ARP replies for a second after
    /// an entry changes.
    pub(super) fn restore(&self, kept: &[Mac], repliers: &[Mac]) {
        if self.original.is_some()
            && let Some(&wanted) = kept.iter().find(|mac| repliers.contains(mac))
            && self.changed_to(repliers).is_some_and(|mac| mac != wanted)
            && let Err(error) = netlink::replace_neighbour(&self.interface, self.neighbour, wanted)
        {
            tracing::warn!(%error, "cannot restore the host's neighbour entry, which needs the capability \
                 NET_ADMIN");
        }
    }

    /// Returns a note if the entry has changed to a different MAC from `repliers`.
    pub(super) fn change_note(&self, repliers: &[Mac]) -> Option<Check> {
        let old = self.original?;
        let new = self.changed_to(repliers)?;
        let change = format!("changed the host's neighbour entry from {old} to {new}");
        changes_note(&[], Some(change))
    }

    pub(super) fn current(&self) -> Option<Mac> {
        lookup_mac(&self.interface, self.neighbour)
    }

    fn changed_to(&self, repliers: &[Mac]) -> Option<Mac> {
        let mac = self.current()?;
        if Some(mac) != self.original && repliers.contains(&mac) {
            Some(mac)
        } else {
            None
        }
    }
}

fn lookup_mac(interface: &str, neighbour: IpAddr) -> Option<Mac> {
    netlink::all_neighbours(interface).ok()?.remove(&neighbour)
}
