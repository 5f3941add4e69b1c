//! The probed neighbour's entry in the host's neighbour table. The host learns from the probe's replies, as routers do.

use std::{net::IpAddr, sync::Arc};

use crate::{
    datapath::netlink,
    diagnosis::why::{Check, changes_note},
    ids::Mac,
};

pub(super) struct HostEntry {
    bridge: Arc<str>,
    neighbor: IpAddr,
    /// The MAC before the probe; `None` also if the bridge has no interface here.
    pub(super) former: Option<Mac>,
}

impl HostEntry {
    pub(super) fn read(bridge: &Arc<str>, neighbor: IpAddr) -> Self {
        Self {
            bridge: Arc::clone(bridge),
            neighbor,
            former: current(bridge, neighbor),
        }
    }

    /// Writes the former MAC back if it has `replied`, and another reply has replaced it. A further request would not
    /// do, because Linux ignores an ARP reply within a second of a change.
    pub(super) fn restore(&self, replied: &[Mac]) {
        if let Some(former) = self.former.filter(|former| replied.contains(former))
            && self.changed_to(replied).is_some()
            && let Err(error) = netlink::replace_neighbour(&self.bridge, self.neighbor, former)
        {
            tracing::warn!(%error, "cannot restore the host's neighbour entry, which needs the capability \
                 NET_ADMIN");
        }
    }

    /// A note if the entry now has another of the MACs that have `replied`.
    pub(super) fn note(&self, replied: &[Mac]) -> Option<Check> {
        let old = self.former?;
        let new = self.changed_to(replied)?;
        let change = format!("changed the host's neighbour entry from {old} to {new}");
        changes_note(&[], Some(change))
    }

    fn changed_to(&self, replied: &[Mac]) -> Option<Mac> {
        let now = current(&self.bridge, self.neighbor)?;
        if Some(now) != self.former && replied.contains(&now) {
            Some(now)
        } else {
            None
        }
    }
}

fn current(bridge: &str, neighbor: IpAddr) -> Option<Mac> {
    netlink::all_neighbours(bridge).ok()?.remove(&neighbor)
}
