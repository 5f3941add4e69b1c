//! Rules out that an address is silent because of the uplink, or of its packets' next hop.

use super::{Context, Entry};
use crate::{healing::Node, neighbours::REPLY_WINDOW_MS};

/// How long a packet from the next hop is accepted as proof that the uplink works.
const MAX_ANSWER_AGE_MS: u64 = 500;
/// How long the answer to a packet or a probe may take.
const ANSWER_TIMEOUT_MS: u64 = 300;

impl Entry {
    /// Whether a fault of the path may explain the silence. After such a fault, a further packet
    /// must go unanswered.
    pub(super) fn path_may_be_at_fault(&mut self, context: &mut Context<'_, impl Node>) -> bool {
        let now = context.now;
        match self.has_working_uplink(context) {
            Some(false) => return true,
            Some(true) => {}
            // The routers may just have learnt another MAC.
            None => {
                self.silence.path_failed_at.get_or_insert(now);
            }
        }
        self.silence.path_failed_at.is_some_and(|failed_at| {
            self.reported_at.since(failed_at) < MAX_ANSWER_AGE_MS
                || now.since(self.reported_at) < ANSWER_TIMEOUT_MS
        })
    }

    /// Whether the packets' next hop has just answered traffic or a probe. If not, requests a probe.
    /// Returns `None` if there is nobody to probe, because no router has the packets' MAC.
    fn has_working_uplink(&mut self, context: &mut Context<'_, impl Node>) -> Option<bool> {
        let (node, now) = (context.node, context.now);
        let neighbours = &mut *context.neighbours;
        let (_, mac) = self.path;
        let hops = neighbours.neighbours_on_path(self.path, node, now);
        self.next_hop = hops.first().map(|hop| (*hop, mac));

        let answered_at = node
            .traffic(self.path)
            .and_then(|traffic| traffic.answered_at);
        if answered_at.is_some_and(|at| now.since(at) <= MAX_ANSWER_AGE_MS) {
            return Some(true);
        }
        let (hop, _) = self.next_hop?;
        let checked_at = neighbours
            .last_check(hop)
            .and_then(|(checked, at)| (checked == mac).then_some(at));
        // The table repeats a check that has had no reply.
        if neighbours.lacks_reply(hop, mac) {
            if neighbours.has_failed(hop, mac) {
                self.silence.path_failed_at = Some(now);
            }
            return Some(false);
        }
        // A reply from before the silence says nothing about its cause.
        let has_replied = checked_at.is_some_and(|at| {
            at.since(self.silence.since) > ANSWER_TIMEOUT_MS && now.since(at) < REPLY_WINDOW_MS
        });
        if !has_replied {
            neighbours.probe_next_hop((hop, mac), node, now);
        }
        Some(has_replied)
    }
}
