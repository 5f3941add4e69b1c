//! Decides whether a follower's row should be written now, taking into account in-flight writes,
//! backoffs and rows that OVN is creating.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::Mirror;
use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        binding_row::SourceBinding,
        decide::{AgeThresholds, Need, decide},
        queue::Cause,
        reasons::{Reason, Skip},
        row_key::Key,
    },
};

/// A snapshot that follower rows are compared against: the source's binding for one neighbour, its
/// age threshold and the current time.
#[derive(Clone, Debug)]
pub(super) struct NeighbourView {
    pub(super) source_binding: SourceBinding,
    /// Whether the source has a row. If not, the MAC is from an ARP or NDP frame: rows are
    /// corrected, but not inserted.
    pub(super) has_source_row: bool,
    /// The source's age threshold in ms, or `None` if its rows never expire.
    pub(super) source_threshold: Option<u64>,
    /// Inserts are delayed until this time because OVN is creating rows for the neighbour.
    inserts_delayed_until: Option<Millis>,
    pub(super) now: Now,
}

/// What to do with one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Write the row now.
    Write(Need),
    /// Skip the row for this reason. If a time is given, evaluate it again then.
    Skip(Skip, Option<Millis>),
}

impl Mirror {
    /// Builds the [`NeighbourView`] for a neighbour, or returns the reason it is not mirrored.
    pub(super) fn neighbour_view(&self, ip: IpAddr, now: Now) -> Result<NeighbourView, Skip> {
        if self.is_undecided(ip) {
            return Err(Skip::HeldBack);
        }
        let binding = self.effective_binding(ip);
        let has_source_row = binding.is_some();
        // Without a source row, only the MAC from a frame is known. The rest are placeholders.
        let binding_from_claim = || {
            Some(SourceBinding {
                mac: self.follower_mac(ip)?,
                row: Uuid::default(),
                timestamp: 0,
                ip_text: Arc::default(),
            })
        };
        let mut source_binding = binding
            .or_else(binding_from_claim)
            .ok_or(Skip::SourceGone)?;
        // A frame that set the MAC also shows that the neighbour was alive at that time.
        if let Some(mac_chosen_at) = self.mac_chosen_at(ip) {
            source_binding.timestamp = source_binding.timestamp.max(now.wall_ms_of(mac_chosen_at));
        }

        let members = &self.group.members;
        if let Some(skip) = members.exclusion_reason(ip, source_binding.mac) {
            return Err(skip);
        }
        let source = members.source.as_ref().ok_or(Skip::SourceGone)?;
        Ok(NeighbourView {
            source_binding,
            has_source_row,
            source_threshold: source.age_threshold_ms(ip),
            inserts_delayed_until: self.requests.copies_delayed_until(ip, now.at),
            now,
        })
    }

    /// The binding that a router's row should have.
    pub(super) fn binding_for(&self, key: Key, view: &NeighbourView) -> SourceBinding {
        let mut binding = view.source_binding.clone();
        if self.group.source == Some(key.slot)
            && let Some(mac) = self.source_mac(key.ip)
        {
            binding.mac = mac;
        }
        binding
    }

    /// Decides whether to write one row now, given the writes in flight and all backoffs.
    pub(super) fn decide_row(&self, key: Key, view: &NeighbourView) -> Decision {
        let Some(router) = self.writable_router(key) else {
            return Decision::Skip(Skip::FollowerGone, None);
        };
        let at = view.now.at;
        if self.writer.is_busy(key, at) {
            return Decision::Skip(Skip::InFlight, None);
        }

        let follower_threshold = router.age_threshold_ms(key.ip);
        let thresholds = AgeThresholds {
            source: view.source_threshold,
            follower: follower_threshold,
            cooldown: self.settings.cooldown(follower_threshold),
        };
        let binding = self.binding_for(key, view);
        let row = self.table.follower_row(key, binding.mac);
        let need = decide(&binding, row, router.datapath, thresholds, view.now);

        if !self.is_responsible_for(key, need, view) {
            return Decision::Skip(Skip::NotAsked, None);
        }
        if let Need::Nothing(skip, due_wall_ms) = need {
            let retry_at = due_wall_ms.map(|due| {
                let wait_ms = due.saturating_sub(view.now.wall_ms);
                at.after(u64::try_from(wait_ms).unwrap_or(0))
            });
            return Decision::Skip(skip, retry_at);
        }

        match self.write_delayed_until(key, need, binding.mac, view) {
            Some(until) => Decision::Skip(Skip::HeldBack, Some(until)),
            None => Decision::Write(need),
        }
    }

    /// Returns whether the mirror handles `need` for this row, rather than leaving it to OVN. Wrong
    /// MACs are always corrected. Other writes are only for followers that receive copies.
    fn is_responsible_for(&self, key: Key, need: Need, view: &NeighbourView) -> bool {
        if matches!(need, Need::Correct(_)) {
            return true;
        }
        if !view.has_source_row || self.group.source == Some(key.slot) {
            return false;
        }
        // The search starts at this follower, so it finds this one if it needs a copy.
        let needs_own_copy =
            need == Need::Insert && self.next_follower_needing_copy(key) == Some(key.slot);
        needs_own_copy || self.is_copied_to_all(key.ip)
    }

    /// Returns when `mac` may be written to the row, or `None` if it may be written now.
    ///
    /// The longest of three delays applies: one for the whole neighbour, one for this row, and the
    /// backoff after the server has rejected a write.
    fn write_delayed_until(
        &self,
        key: Key,
        need: Need,
        mac: Mac,
        view: &NeighbourView,
    ) -> Option<Millis> {
        let at = view.now.at;
        let backoff_until = self.writer.refused.until(&key, at);
        // A packet is waiting for this row, and OVN has no reply to create it from.
        if self.burst_copies.contains_key(&key) {
            return backoff_until;
        }
        let neighbour_delayed_until = match need {
            Need::Correct(_) => self.mac_delayed_until(key.ip, mac, at),
            Need::Insert => view.inserts_delayed_until,
            Need::Refresh(_) | Need::Nothing(..) => None,
        };
        let row_delayed_until = match (self.requests.learning_deadline(key, at), need) {
            // A packet is waiting for this row, so wait only until OVN's deadline for creating it.
            // The delay that normally follows a deletion does not apply.
            (Some(until), Need::Insert) => {
                if at < until {
                    Some(until)
                } else {
                    None
                }
            }
            _ => {
                self.repair_delays
                    .next_write_allowed_at(key, need, self.settings.correction_ms, at)
            }
        };
        let delays = [neighbour_delayed_until, row_delayed_until, backoff_until];
        delays.into_iter().flatten().max()
    }

    /// Evaluates one row, and queues its neighbour if the row has to be written.
    pub(super) fn evaluate(&mut self, key: Key, view: &NeighbourView) {
        let is_propagating = self.pending_copies.contains_key(&key.ip);
        let cause = match self.select_write_or_defer(key, view) {
            None => return,
            Some(Need::Correct(_)) if is_propagating => Cause::MacChange,
            Some(Need::Insert | Need::Correct(_)) => Cause::Repair,
            Some(Need::Refresh(_) | Need::Nothing(..)) => Cause::Recheck,
        };
        self.queue.push(key.ip, cause, key.slot);
    }

    /// Returns the write that is due for a row. Otherwise records the skip reason and schedules a
    /// re-evaluation if needed.
    pub(super) fn select_write_or_defer(&mut self, key: Key, view: &NeighbourView) -> Option<Need> {
        match self.decide_row(key, view) {
            Decision::Skip(skip, recheck_at) => {
                self.counters.skips.add(skip, 1);
                if let Some(at) = recheck_at {
                    self.recheck_timers.schedule(key.ip, at);
                }
                None
            }
            Decision::Write(need) => Some(need),
        }
    }

    /// Returns the reason under which a write is counted.
    pub(super) fn write_reason(&self, key: Key, cause: Cause, need: Need, now: Now) -> Reason {
        match (need, cause) {
            (Need::Refresh(_) | Need::Nothing(..), _) => Reason::Refresh,
            (Need::Insert, _) if self.requests.learning_deadline(key, now.at).is_some() => {
                // The follower requested this row in a burst, or OVN did not create it in time.
                Reason::Asked
            }
            (_, Cause::Compare) => Reason::Drift,
            (_, Cause::MacChange) => Reason::MacChange,
            (Need::Insert, Cause::NewBinding) => Reason::NewBinding,
            (Need::Correct(_), Cause::NewBinding) => Reason::MacChange,
            (Need::Insert, Cause::Backfill) => Reason::Backfill,
            (Need::Insert, _) if self.repair_delays.awaits_reinsertion(key) => Reason::PutBack,
            (Need::Insert, _) => Reason::Fill,
            (Need::Correct(_), _) => Reason::Correction,
        }
    }
}
