//! Evaluates what a follower's row needs now, and why it may have to wait.

use std::{net::IpAddr, sync::Arc};

use super::Mirror;
use crate::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        binding_row::SourceBinding,
        decide::{Ages, Need, Times, decide},
        queue::Cause,
        reasons::{Reason, Skip},
        row_key::Key,
    },
    ovsdb::Uuid,
};

/// The source's binding for one neighbour, its age threshold and the time: what each follower's row is compared with.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) source_binding: SourceBinding,
    /// Whether the source has a row. If not, the MAC is from an ARP or NDP frame: rows are corrected, but not inserted.
    pub(super) has_source_row: bool,
    pub(super) source_age: Option<u64>,
    pub(super) times: Times,
}

impl View {
    /// The time from which the source's row ages, ms since the epoch; now if it does not age.
    pub(super) const fn confirmed(&self) -> i64 {
        match (self.source_age, self.source_binding.timestamp) {
            (Some(_), timestamp @ 1..) => timestamp,
            _ => self.times.now.wall_ms,
        }
    }
}

/// The write that a row needs now, or why it gets none and when to evaluate it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    Write(Need),
    Rest(Skip, Option<Millis>),
}

impl Mirror {
    pub(super) fn view(&self, ip: IpAddr, now: Now) -> Result<View, Skip> {
        let binding = self.binding(ip);
        let has_source_row = binding.is_some();
        let claimed = || {
            Some(SourceBinding {
                mac: self.claims.get(&ip)?.mac,
                row: Uuid::default(),
                timestamp: 0,
                text: Arc::default(),
            })
        };
        let source_binding = binding.or_else(claimed).ok_or(Skip::SourceGone)?;
        let members = &self.group.members;
        if let Some(skip) = members.refuse(ip, source_binding.mac) {
            return Err(skip);
        }
        let source = members.source.as_ref().ok_or(Skip::SourceGone)?;
        Ok(View {
            source_binding,
            has_source_row,
            source_age: source.age_ms(ip),
            times: Times::new(&self.clock, now),
        })
    }

    pub(super) fn judge(&self, key: Key, view: &View) -> Judgement {
        let Some(follower) = self.writable(key) else {
            return Judgement::Rest(Skip::FollowerGone, None);
        };
        let at = view.times.now.at;
        if self.writer.is_busy(key, at) {
            return Judgement::Rest(Skip::InFlight, None);
        }
        let age = follower.age_ms(key.ip);
        let ages = Ages {
            source: view.source_age,
            follower: age,
            cooldown: self.settings.cooldown(age),
        };
        let row = self.table.follower_row(key, view.source_binding.mac);
        let need = decide(
            &view.source_binding,
            row,
            follower.datapath,
            ages,
            view.times,
        );
        let learns = self.requests.learns_until(key, at);
        let is_copy = view.has_source_row && self.group.source != Some(key.slot);
        if !(matches!(need, Need::Correct(_)) || is_copy && self.is_for_all(key.ip)) {
            return Judgement::Rest(Skip::NotAsked, None);
        }
        if let Need::Nothing(skip, due) = need {
            let wait = due.map(|due| due.saturating_sub(view.times.latest));
            let wait = wait.map(|ms| at.after(u64::try_from(ms).unwrap_or(0)));
            return Judgement::Rest(skip, wait);
        }
        if matches!(need, Need::Correct(_)) && self.probes.is_open(key.ip) {
            return Judgement::Rest(Skip::HeldBack, None);
        }
        let moving = match need {
            Need::Correct(_) => self.moves.holds_back(key.ip, view.source_binding.mac, at),
            _ => None,
        };
        let held = match (learns, need) {
            // A packet waits for this row, so the hold after a deletion does not apply.
            (Some(until), Need::Insert) => Some(until).filter(|until| at < *until),
            _ => self.holds.until(key, need, self.settings.correction_ms, at),
        };
        match held.max(moving).max(self.writer.refused.until(&key, at)) {
            Some(until) => Judgement::Rest(Skip::HeldBack, Some(until)),
            None => Judgement::Write(need),
        }
    }

    /// Evaluates one row, and queues its neighbour if the row has to be written.
    pub(super) fn evaluate(&mut self, key: Key, cause: Cause, view: &View) {
        if let Some(need) = self.due_write(key, cause, view) {
            let cause = match (cause, need) {
                (Cause::Settle, Need::Insert | Need::Correct(_)) => Cause::Repair,
                _ => cause,
            };
            self.queue.push(key.ip, cause, key.slot);
        }
    }

    /// The write that a row needs now. If there is none, counts the reason, and arranges the next
    /// evaluation if one is needed.
    pub(super) fn due_write(&mut self, key: Key, cause: Cause, view: &View) -> Option<Need> {
        match self.judge(key, view) {
            Judgement::Rest(skip, wake) => {
                self.counters.skips.count(skip, 1);
                if let Some(at) = wake {
                    self.wakes.no_later(key.ip, at);
                }
                if skip == Skip::InFlight && cause.is_urgent() {
                    self.parked.insert(key, cause);
                }
                None
            }
            Judgement::Write(Need::Refresh(_)) if let Some(at) = self.spread(key, cause, view) => {
                self.wakes.no_later(key.ip, at);
                None
            }
            Judgement::Write(need) => Some(need),
        }
    }

    /// The time to which a refresh is put off after a snapshot. `None` means now: `cause` is no snapshot, that time has
    /// passed, or the wait would take at least half of the row's remaining life.
    fn spread(&self, key: Key, cause: Cause, view: &View) -> Option<Millis> {
        let (Cause::Start(at) | Cause::Resume(at)) = cause else {
            return None;
        };
        let now = view.times.now;
        let follower = self.group.followers.get(&key.slot)?;
        let age = follower.age_ms(key.ip)?;
        let row = self.table.follower_row(key, view.source_binding.mac)?;
        let expiry = row.timestamp.saturating_add_unsigned(age);
        let left = u64::try_from(expiry.saturating_sub(view.times.latest)).unwrap_or(0);
        (at > now.at && at.since(now.at) < left / 2).then_some(at)
    }

    pub(super) fn reason(&self, key: Key, cause: Cause, need: Need, now: Now) -> Reason {
        match (need, cause) {
            (Need::Refresh(_) | Need::Nothing(..), _) => Reason::Refresh,
            (Need::Insert, _) if self.requests.learns_until(key, now.at).is_some() => Reason::Asked,
            (_, Cause::Compare) => Reason::Drift,
            (_, Cause::MacChange) => Reason::MacChange,
            (Need::Insert, Cause::NewBinding) => Reason::NewBinding,
            (Need::Correct(_), Cause::NewBinding) => Reason::MacChange,
            (Need::Insert, Cause::Backfill | Cause::Start(_)) => Reason::Backfill,
            (Need::Insert, _) if self.holds.is_lost(key) => Reason::PutBack,
            (Need::Insert, _) => Reason::Fill,
            (Need::Correct(_), _) => Reason::Correction,
        }
    }
}
