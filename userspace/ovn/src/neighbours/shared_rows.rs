//! Stops sharing the source's row if its MAC gives a new follower no answer.
//!
//! Without the shared lookup, that follower would have asked all hosts. So the MAC is probed at once,
//! whatever the pauses of its checks. If no reply comes, followers without a row resolve the address
//! themselves until a host replies.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    entry::HISTORY_MS,
    inputs::{
        ANSWER_TIMEOUT_MS, Event, LATE_ANSWER_MS, LINUX_TIMEOUT_MS, Path, RECENT_MS, Trigger, View,
    },
    outputs::{Class, Decision, FRAME_GAP_MS, Probe, SLOW_RETRANSMIT_MS, Update},
    schedule::MIN_TWO_WAY_ANSWERS,
    table::NeighbourTable,
};
use crate::base::{time::Millis, timers::TimerQueue};

/// The most addresses. Further ones wait for the usual checks.
const MAX_ADDRESSES: usize = 4_096;
/// How long a follower waits for a probe that has not had its turn yet. TCP tries again after 1 s.
const MAX_WAIT_MS: u64 = 800;
/// A silence that begins this soon after an answer has interrupted running traffic.
const MAX_GAP_MS: u64 = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// A follower has sent its first packet at this time.
    AwaitingAnswer(Millis),
    AwaitingReply(Millis),
    Unshared,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SharedRows {
    stages: BTreeMap<IpAddr, Stage>,
    pub(super) timers: TimerQueue<IpAddr>,
    /// When a probed MAC last gave no reply.
    failed_at: Option<Millis>,
}

impl SharedRows {
    fn enter(&mut self, ip: IpAddr, stage: Stage, until: Millis) {
        self.stages.insert(ip, stage);
        self.timers.schedule(ip, until);
    }

    pub(super) fn is_unshared(&self, ip: IpAddr) -> bool {
        self.stages.get(&ip) == Some(&Stage::Unshared)
    }

    /// Ends the doubt about `ip`, and returns the update that follows, if any.
    fn remove(&mut self, ip: IpAddr) -> Option<Update> {
        self.timers.cancel(ip);
        (self.stages.remove(&ip)? == Stage::Unshared).then_some(Update::Shared(ip, true))
    }

    /// Handles an event, after the table has applied it.
    pub(super) fn on_event(&mut self, ip: IpAddr, event: Event) -> Option<Update> {
        let is_resolved = event.replier().is_some() || matches!(event, Event::Claim(_));
        is_resolved.then(|| self.remove(ip))?
    }
}

impl NeighbourTable {
    /// Handles a follower's first packet to `ip` through the shared lookup.
    pub(crate) fn on_first_lookup(&mut self, ip: IpAddr, now: Millis) {
        let rows = &mut self.shared_rows;
        if !rows.stages.contains_key(&ip) && rows.stages.len() < MAX_ADDRESSES {
            rows.enter(ip, Stage::AwaitingAnswer(now), now.after(LATE_ANSWER_MS));
        }
    }

    pub(super) fn poll_shared_rows(&mut self, view: &impl View, now: Millis) {
        while let Some(ip) = self.shared_rows.timers.pop(now) {
            let stage = self.shared_rows.stages.get(&ip).copied();
            let silence = match stage {
                Some(Stage::AwaitingAnswer(at) | Stage::AwaitingReply(at)) => {
                    self.shared_silence(ip, at, view, now)
                }
                _ => None,
            };
            match stage.zip(silence) {
                Some((Stage::AwaitingAnswer(at), (path, since))) => {
                    let trigger = Trigger::SharedRow(path, since);
                    let mut probe = Probe::new((ip, path.1), trigger, Class::SharedRow, now);
                    probe.retransmit_ms = SLOW_RETRANSMIT_MS;
                    self.request(probe, now);
                    let until = now.after(SLOW_RETRANSMIT_MS);
                    self.shared_rows.enter(ip, Stage::AwaitingReply(at), until);
                }
                Some((Stage::AwaitingReply(at), ((_, mac), _))) => {
                    self.await_reply((ip, mac), at, view, now);
                }
                _ => self.updates.extend(self.shared_rows.remove(ip)),
            }
        }
    }

    /// Stops sharing `mac` once the follower has waited long enough since its packet at `sent_at`.
    fn await_reply(&mut self, (ip, mac): Path, sent_at: Millis, view: &impl View, now: Millis) {
        let entry = self.entry(ip);
        let outage = entry.outage.filter(|outage| outage.mac == mac);
        let has_failed = outage.is_some_and(|it| now.since(it.checked_at) >= SLOW_RETRANSMIT_MS);
        let is_other_mac_known = self.schedule(ip, entry, view, now).is_other_mac_known(mac);
        let rows = &mut self.shared_rows;
        // The probes of many addresses wait for each other. If one has failed, the others are likely to.
        let is_likely_dead = rows.failed_at > Some(sent_at);
        let is_overdue = now.since(sent_at) >= MAX_WAIT_MS;
        if has_failed {
            rows.failed_at = Some(now);
        }
        if has_failed || is_likely_dead || (is_overdue && !is_other_mac_known) {
            rows.enter(ip, Stage::Unshared, now.after(HISTORY_MS));
            self.updates.push(Update::Shared(ip, false));
        } else if now.since(sent_at) < RECENT_MS {
            rows.timers.schedule(ip, now.after(FRAME_GAP_MS));
        } else {
            rows.remove(ip);
        }
    }

    /// Returns the path to the shared MAC that has had no answer since a packet at `sent_at`, and when
    /// its silence began.
    fn shared_silence(
        &mut self,
        ip: IpAddr,
        sent_at: Millis,
        view: &impl View,
        now: Millis,
    ) -> Option<(Path, Millis)> {
        let decided = self.decision(ip).map(Decision::follower_mac);
        let mac = decided.or_else(|| view.row_mac(ip, None))?;
        self.next_hops.refresh_macs(view, now);
        let path = self.next_hops.deciding_path(ip, (ip, mac), view, now);
        let traffic = view.traffic(path)?;
        let since = traffic.silent_since?;
        // The follower's request could give other networks' connections to a former holder.
        let schedule = self.schedule(ip, self.entry(ip), view, now);
        let may_be_stalled = traffic.answers >= MIN_TWO_WAY_ANSWERS
            && traffic
                .answered_at
                .is_some_and(|at| since.since(at) < MAX_GAP_MS && now.since(at) < LINUX_TIMEOUT_MS)
            && schedule.is_other_mac_known(mac);
        (since <= sent_at.after(ANSWER_TIMEOUT_MS) && !may_be_stalled).then_some((path, since))
    }
}
