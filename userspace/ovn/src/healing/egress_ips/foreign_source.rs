//! Collects the evidence for an incident about a silent address that this node sends from.

use super::{Assignment, Entry, IN_FLIGHT_MS, LOSS_VISIBLE_MS, egress_traffic};
use crate::{
    base::time::Millis,
    healing::{ForeignSource, Node},
    neighbours::NeighbourTable,
};
use neighsteer_common::ids::Mac;

/// How long a node may send from an address that has moved, while ovnkube catches up.
const HANDOVER_MS: u64 = 3_000;
/// How long an address must lose its answers while its next hop works.
const MIN_OUTAGE_MS: u64 = 10_000;
/// How long an answer to other traffic shows that the next hop works.
const MAX_ANSWER_AGE_MS: u64 = MIN_OUTAGE_MS / 2;
/// Traffic has just worked if its first lost packet follows an answer within this time.
const MAX_PAUSE_MS: u64 = 2_000;

impl Entry {
    /// The host that has claimed the address since packets last came back, or we announced it.
    pub(super) fn claimant(&self, node: &impl Node) -> Option<Mac> {
        let claim = node.other_claim(self.ip, node.group().bridge_mac)?;
        // An address that is assigned here may have been away since its last answer.
        let answered_at = egress_traffic(self.ip, node)
            .answered_at
            .filter(|_| !self.is_assigned_here());
        let last_ours_at = answered_at
            .max(self.silence.announced_at)
            .unwrap_or(self.silence.since);
        let is_later = claim.at.after(IN_FLIGHT_MS) > last_ours_at;
        // A next hop with proxy ARP replies for any address.
        (is_later && !self.silence.peers.contains(&claim.mac)).then_some(claim.mac)
    }

    /// The eBPF program keeps only the last time that a peer fell silent. A later time than the one
    /// recorded here therefore shows a second peer.
    pub(super) fn note_silent_peer(&mut self, node: &impl Node) {
        if let Some(peers) = node.peers(self.ip)
            && Some(peers.fell_silent_at) > egress_traffic(self.ip, node).answered_at
            && peers.awaited_at >= peers.fell_silent_at
        {
            self.silence
                .first_peer_silent_at
                .get_or_insert(peers.fell_silent_at);
        }
    }

    /// Whether answers have long been owed, although the next hop works. One new peer may only be
    /// behind a firewall, so it takes several, traffic that has just worked, or a failed repair.
    fn lacks_answers(
        &mut self,
        neighbours: &NeighbourTable,
        node: &impl Node,
        now: Millis,
    ) -> bool {
        let answered_at = node.traffic(self.path).and_then(|path| path.answered_at);
        // A healing agent has probed the next hop before the lookup.
        let path_works = answered_at.is_some_and(|at| now.since(at) < MAX_ANSWER_AGE_MS)
            || self
                .next_hop
                .is_some_and(|(hop, mac)| !neighbours.has_failed(hop, mac));
        let worked_at = egress_traffic(self.ip, node).answered_at;
        let has_worked = |until: Millis| worked_at.is_some_and(|at| until.since(at) < MAX_PAUSE_MS);
        let silence = &mut self.silence;
        silence.path_works_since = path_works.then(|| silence.path_works_since.unwrap_or(now));
        let times = silence.first_peer_silent_at.zip(silence.path_works_since);
        times
            .zip(node.peers(self.ip))
            .is_some_and(|((first_at, works_since), peers)| {
                (peers.fell_silent_at > first_at || has_worked(first_at) || silence.was_announced)
                    && peers.awaited_at.since(first_at.max(works_since)) >= MIN_OUTAGE_MS
            })
    }

    /// Returns what speaks against this node's use of the address, if anything does.
    pub(super) fn foreign_source(
        &mut self,
        neighbours: &NeighbourTable,
        node: &impl Node,
        now: Millis,
    ) -> Option<ForeignSource> {
        let traffic = egress_traffic(self.ip, node);
        let since = self.silence.since;
        if now.since(self.reported_at) >= LOSS_VISIBLE_MS || traffic.silent_since != Some(since) {
            return None;
        }

        let server = self.silence.other_mac;
        let other_mac = server.or_else(|| self.claimant(node));
        let awaits_answers = node.peers(self.ip).is_some_and(|peers| {
            peers.awaited_at.since(since) >= HANDOVER_MS
                && now.since(peers.awaited_at) < LOSS_VISIBLE_MS
        });
        let (is_unconfirmed, is_proven) = match self.silence.assignment {
            None | Some(Assignment::ThisNode) => (false, server.is_some()),
            Some(Assignment::OtherNode { .. } | Assignment::NoNode) => (false, true),
            Some(Assignment::Unknown | Assignment::NoAnswer) => {
                (awaits_answers, awaits_answers && other_mac.is_some())
            }
        };
        let is_used = node.is_egress_ip(self.ip);
        let is_silent = is_unconfirmed || (self.is_assigned_here() && awaits_answers);
        let lacks_answers = self.lacks_answers(neighbours, node, now) && is_used && is_silent;
        (is_silent || is_proven || other_mac.is_some()).then(|| ForeignSource {
            address: self.ip,
            assignment: self.silence.assignment.clone().unwrap_or_default(),
            other_mac,
            is_fault: is_used && is_proven && traffic.sent_at.since(since) >= HANDOVER_MS,
            lacks_answers,
            peers: self.silence.peers.clone(),
        })
    }
}
