//! Decides whether a silent address is worth another attempt, and when. Each attempt costs a request
//! to the API server, which all nodes share.

use super::{Entry, egress_traffic};
use crate::{base::time::Millis, healing::Node};

/// The backoff if a further peer has fallen silent. The last attempt says nothing about that peer.
const NEW_SILENCE_BACKOFF_MS: u64 = 2_000;
/// Tenants choose their peers. So after this many attempts, one is allowed in [`MIN_BACKOFF_MS`].
const ATTEMPT_BURST: u64 = 5;
/// The backoff after another host's claim, and after the cluster's first refusal. Further refusals
/// double it, up to [`MIN_BACKOFF_MS`].
const SHORT_BACKOFF_MS: u64 = 4_000;
/// Bounds on the backoff between other attempts.
const MIN_BACKOFF_MS: u64 = 60_000;
pub(super) const MAX_BACKOFF_MS: u64 = 480_000;
/// How long an observer waits for any answer before it looks up an address with one-way traffic.
const ONE_WAY_PATIENCE_MS: u64 = 30_000;

/// Returns `first_ms`, doubled for each but the first of `count`.
fn doubled(first_ms: u64, count: u32) -> u64 {
    first_ms.saturating_mul(2_u64.saturating_pow(count.saturating_sub(1)))
}

impl Entry {
    /// Whether an attempt should start now. An observer has `may_send` unset.
    pub(super) fn is_due(&self, node: &impl Node, may_send: bool, now: Millis) -> bool {
        let silence = &self.silence;
        let answered_at = egress_traffic(self.ip, node).answered_at;
        let last_event_at = answered_at
            .max(self.started_at)
            .max(silence.announced_at)
            .unwrap_or_default();
        let peers = node.peers(self.ip);
        let has_new_silence = peers.is_some_and(|peers| peers.fell_silent_at > last_event_at);
        let is_claimed = self.claimant(node).is_some();
        let is_one_way = peers.is_some_and(|peers| peers.awaited_at <= last_event_at)
            && !is_claimed
            && self.refusals == 0;
        if is_one_way && !may_send && now.since(silence.since) < ONE_WAY_PATIENCE_MS {
            return false;
        }
        let Some(started_at) = self.started_at else {
            return true;
        };
        let was_held_back = self.is_assigned_here() && silence.announced_at.is_none();
        let owes_announcement = may_send && was_held_back;
        // One-way traffic to changing ports, or to evicted peers, keeps looking like a new silence.
        let may_be_new_fault = has_new_silence && u64::from(silence.attempts) < ATTEMPT_BURST;
        if is_one_way && !may_be_new_fault && !owes_announcement {
            return false;
        }

        let is_within_burst = self.burst_ends_at.since(now) <= (ATTEMPT_BURST - 1) * MIN_BACKOFF_MS;
        let backoff_ms = if self.refusals > 0 {
            doubled(SHORT_BACKOFF_MS, self.refusals).min(MIN_BACKOFF_MS)
        } else if !was_held_back && has_new_silence && is_within_burst {
            NEW_SILENCE_BACKOFF_MS
        } else if is_claimed && silence.attempts == 0 {
            // Either the address has moved away, or its former node has taken it back.
            SHORT_BACKOFF_MS
        } else {
            doubled(MIN_BACKOFF_MS, silence.attempts).min(MAX_BACKOFF_MS)
        };
        now.since(started_at) >= backoff_ms
    }

    /// Counts an attempt that the cluster has not refused.
    pub(super) fn count_attempt(&mut self, now: Millis) {
        self.refusals = 0;
        self.silence.attempts = self.silence.attempts.saturating_add(1);
        let used_ms = self.burst_ends_at.since(now) + MIN_BACKOFF_MS;
        self.burst_ends_at = now.after(used_ms.min(ATTEMPT_BURST * MIN_BACKOFF_MS));
    }
}
