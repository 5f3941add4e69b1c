//! Collects the replies to a probe and decides which MAC the routers should use. That MAC is the
//! address's *owner*.
//!
//! Rows may need correcting afterwards: OVN keeps whichever MAC replied last, even if it is a
//! proxy, and its meter can drop the reply for some routers.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
};

/// Maximum number of replying MACs tracked per address.
const MAX_REPLIERS: usize = 8;

/// The replies for one address since its first probe.
#[derive(Debug)]
pub(super) struct Replies {
    /// The MAC to which packets went unanswered.
    pub(super) old_mac: Mac,
    /// Destination of the unicast probes, normally `old_mac`. If an earlier repair switched the rows
    /// to `old_mac`, this can be the MAC from before that repair, because a proxy may have answered
    /// for a host that was only restarting.
    pub(super) probed_mac: Mac,
    /// The routers' rows before the first probe; `None` until then.
    pub(super) rows_before: Option<BTreeMap<OfPort, Mac>>,
    /// The MACs that replied, in order of arrival.
    repliers: Vec<Mac>,
    last_replier: Option<Mac>,
    /// How many more times to send the owner's reply to the node's kernel.
    host_corrections_left: u8,
    /// The last MAC to announce the address. It overrides any reply, because all routers would
    /// learn it even without the agent.
    pub(super) announcer: Option<Mac>,
    /// When `old_mac` disappeared from the last row. If it reappears later, it was learnt from
    /// some other frame.
    pub(super) healed_at: Option<Millis>,
}

impl Replies {
    pub(super) const fn new(old_mac: Mac, probed_mac: Mac) -> Self {
        Self {
            old_mac,
            probed_mac,
            rows_before: None,
            repliers: Vec::new(),
            last_replier: None,
            host_corrections_left: 0,
            announcer: None,
            healed_at: None,
        }
    }

    /// Returns whether the first probe has been sent. Earlier replies are ignored.
    pub(super) const fn has_probe_started(&self) -> bool {
        self.rows_before.is_some()
    }

    pub(super) fn add(&mut self, mac: Mac) {
        self.last_replier = Some(mac);
        if !self.repliers.contains(&mac)
            && (self.repliers.len() < MAX_REPLIERS || mac == self.probed_mac)
        {
            self.repliers.push(mac);
        }
        if self.repliers.len() > 1 {
            // Twice, because the first correction may overtake the wrong reply in ovs-vswitchd.
            self.host_corrections_left = 2;
        }
    }

    /// Discards everything except the last reply. Called when the address has moved again, since
    /// earlier MACs may be dead by now.
    pub(super) fn keep_last_reply(&mut self) {
        self.repliers = self.last_replier.into_iter().collect();
        self.announcer = None;
    }

    /// Returns whether a reply from `mac` settles who owns the address. That is the case if `mac`
    /// was probed and nobody has announced the address. No second probe verifies such a reply,
    /// because the neighbour may ignore unicast probes.
    pub(super) fn is_confirmed(&self, mac: Mac) -> bool {
        mac == self.probed_mac && self.announcer.is_none()
    }

    /// Whether the node's kernel needs the owner's reply again, because several MACs have replied.
    pub(super) const fn take_host_correction(&mut self) -> bool {
        let needs_correction = self.host_corrections_left > 0;
        self.host_corrections_left = self.host_corrections_left.saturating_sub(1);
        needs_correction
    }

    /// Picks the MAC that owns the address.
    ///
    /// An announcer always wins. Otherwise the probed MAC is preferred, followed by a MAC that
    /// other gateway routers already use. An ARP proxy is usually an external router that replies
    /// late, so the MACs of such routers rank last, and earlier replies break ties.
    pub(super) fn owner(&self, is_router: impl Fn(Mac) -> bool) -> Option<Mac> {
        let in_use: BTreeSet<&Mac> = self
            .rows_before
            .iter()
            .flat_map(BTreeMap::values)
            .filter(|mac| **mac != self.old_mac)
            .collect();
        // `false` sorts first.
        let best_replier = self.repliers.iter().copied().min_by_key(|mac| {
            let is_unprobed = *mac != self.probed_mac;
            let is_unused = !in_use.contains(mac);
            (is_unprobed, is_unused, is_router(*mac))
        });
        self.announcer.or(best_replier)
    }

    /// Returns the correct MAC for each router that still uses `old_mac` or learnt a wrong one
    /// from a reply.
    ///
    /// If the old MAC answered, nothing was stale. In that case each router gets its previous MAC
    /// back, provided that `should_restore_rows` is set.
    pub(super) fn corrections(
        &self,
        owner: Mac,
        read_rows: impl FnOnce() -> BTreeMap<OfPort, Mac>,
        should_restore_rows: bool,
    ) -> BTreeMap<OfPort, Mac> {
        let is_old_mac_correct = owner == self.old_mac && self.announcer.is_none();
        let rows_to_restore = if should_restore_rows && is_old_mac_correct {
            self.rows_before.as_ref()
        } else {
            None
        };

        // Avoid reading the rows if no MAC other than the owner has been seen.
        let mut corrections = BTreeMap::new();
        let mut seen_macs = rows_to_restore
            .into_iter()
            .flat_map(BTreeMap::values)
            .chain(&self.repliers)
            .chain([&self.old_mac]);
        if seen_macs.all(|mac| *mac == owner) {
            return corrections;
        }

        for (port, mac) in &read_rows() {
            let correct_mac = rows_to_restore
                .and_then(|rows| rows.get(port))
                .unwrap_or(&owner);
            let still_has_old_mac = *mac == self.old_mac && self.healed_at.is_none();
            if mac != correct_mac && (still_has_old_mac || self.repliers.contains(mac)) {
                corrections.insert(*port, *correct_mac);
            }
        }
        corrections
    }
}
