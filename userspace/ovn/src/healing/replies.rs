//! Which MAC the routers must have after the replies to a probe.
//!
//! OVN keeps the MAC of the last reply, even a proxy's, and its meter keeps a reply from some routers.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
};

/// The most MACs that are kept for one address.
const MAX_REPLIERS: usize = 8;

/// The replies for one address since its first probe.
#[derive(Debug)]
pub(super) struct Replies {
    /// The MAC to which packets went unanswered.
    pub(super) old: Mac,
    /// The MAC that gets the unicast probes: `old`, or the MAC that `old` has replaced.
    pub(super) probed: Mac,
    /// The routers' rows before the first probe; `None` until then.
    pub(super) rows_before: Option<BTreeMap<OfPort, Mac>>,
    /// The MACs that have replied, the earliest first.
    repliers: Vec<Mac>,
    last_replier: Option<Mac>,
    /// How many more times the host gets the owner's reply.
    host_corrections: u8,
    /// The last MAC that has announced the address, which all routers would get without the agent too.
    pub(super) announcer: Option<Mac>,
    /// When no row was left with the silent MAC. If a row gets that MAC later, another frame has given it.
    pub(super) healed: Option<Millis>,
}

impl Replies {
    pub(super) const fn new(old: Mac, probed: Mac) -> Self {
        Self {
            old,
            probed,
            rows_before: None,
            repliers: Vec::new(),
            last_replier: None,
            host_corrections: 0,
            announcer: None,
            healed: None,
        }
    }

    pub(super) fn add(&mut self, mac: Mac) {
        self.last_replier = Some(mac);
        if !self.repliers.contains(&mac)
            && (self.repliers.len() < MAX_REPLIERS || mac == self.probed)
        {
            self.repliers.push(mac);
        }
        if self.repliers.len() > 1 {
            // Twice, because the first correction may overtake the wrong reply in ovs-vswitchd.
            self.host_corrections = 2;
        }
    }

    /// Forgets all frames but the last reply, because the address has moved again. An earlier MAC may be dead by now.
    pub(super) fn keep_last_reply(&mut self) {
        self.repliers = self.last_replier.into_iter().collect();
        self.announcer = None;
    }

    /// Whether `mac` is the probed MAC, and has the address by its reply. That host may ignore further unicast probes.
    pub(super) fn is_confirmed(&self, mac: Mac) -> bool {
        mac == self.probed && self.announcer.is_none()
    }

    /// Whether the host needs the owner's reply again, because several MACs have replied.
    pub(super) const fn take_conflict(&mut self) -> bool {
        let has_conflict = self.host_corrections > 0;
        self.host_corrections = self.host_corrections.saturating_sub(1);
        has_conflict
    }

    /// The MAC that has the address. The probed MAC goes first, then a MAC that other routers use. A router's MAC goes last,
    /// and an earlier reply before a later one, because proxies are routers that reply late.
    pub(super) fn owner(&self, is_router: impl Fn(Mac) -> bool) -> Option<Mac> {
        let rows = self.rows_before.iter().flat_map(BTreeMap::values);
        let in_use: BTreeSet<&Mac> = rows.filter(|mac| **mac != self.old).collect();
        let repliers = self.repliers.iter().copied();
        let best_replier = repliers
            .min_by_key(|mac| (*mac != self.probed, !in_use.contains(mac), is_router(*mac)));
        self.announcer.or(best_replier)
    }

    /// The right MAC for each router whose row still has the silent MAC, or has got a wrong one from a reply.
    ///
    /// If the old MAC has answered, nothing was stale, and `restores_rows` gives each router its earlier MAC back.
    pub(super) fn corrections(
        &self,
        owner: Mac,
        rows: impl FnOnce() -> BTreeMap<OfPort, Mac>,
        restores_rows: bool,
    ) -> BTreeMap<OfPort, Mac> {
        let restores_rows = restores_rows && owner == self.old && self.announcer.is_none();
        let before = if restores_rows {
            self.rows_before.as_ref()
        } else {
            None
        };

        let mut corrections = BTreeMap::new();
        let earlier = before.into_iter().flat_map(BTreeMap::values);
        let mut seen_macs = earlier.chain(&self.repliers).chain([&self.old]);
        if seen_macs.all(|mac| *mac == owner) {
            return corrections;
        }

        for (port, mac) in &rows() {
            let correct_mac = before.and_then(|rows| rows.get(port)).unwrap_or(&owner);
            let has_silent_mac = *mac == self.old && self.healed.is_none();
            if mac != correct_mac && (has_silent_mac || self.repliers.contains(mac)) {
                corrections.insert(*port, *correct_mac);
            }
        }
        corrections
    }
}
