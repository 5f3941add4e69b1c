//! Notices the changes after which all probes must be traced again. A trace through a large fan-out
//! stalls ovs-vswitchd, so only a change repeats it.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

use neighsteer_openflow::{
    description::PortDescription,
    flow::InstalledFlow,
    matching::{Match, Protocol},
};

use super::{
    FollowerReply, Subject, Traces,
    follower_replies::{is_reply_lost, unicast_frames},
    ports::{FOLLOWERS_PER_ROUND, followers_in_round},
};
use crate::audit::{TrafficKind, Translation};

/// The last known state of what decides the result of a trace.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// A hash of the external bridge's flows and flags.
    bridge_hash: Option<u64>,
    /// The resubmits of a reply on the integration bridge, and whether it was lost, by router name.
    replies: BTreeMap<(Arc<str>, TrafficKind), (usize, bool)>,
}

impl Traces {
    /// Marks the traces as outdated if the no-flood flags or any flows relevant to ARP and NDP have
    /// changed since the last call.
    pub fn invalidate_if_changed(&mut self, flows: &[InstalledFlow], ports: &[PortDescription]) {
        let mut hashes = BTreeSet::new();
        for InstalledFlow { flow, .. } in flows {
            // A flow that is added by hand has no cookie, and its IPv6 addresses may be those of NDP.
            let may_match_ndp = flow.cookie.0 == 0 && flow.matches.protocol == Some(Protocol::Ipv6);
            if may_match_ndp || !is_for_data(&flow.matches) {
                let mut hasher = DefaultHasher::new();
                flow.hash(&mut hasher);
                hashes.insert(hasher.finish());
            }
        }
        let mut hasher = DefaultHasher::new();
        hashes.hash(&mut hasher);
        for port in ports.iter().filter(|port| port.no_flood) {
            port.ofport.hash(&mut hasher);
        }
        let hash = Some(hasher.finish());
        self.are_outdated |= self.inputs.bridge_hash != hash;
        self.inputs.bridge_hash = hash;
    }

    /// Returns the replies that a periodic round traces in place of a large fan-out: to the source
    /// and to one batch of followers. They show a change on the integration bridge.
    pub fn single_replies(&mut self, subject: &Subject, round: usize) -> Vec<FollowerReply> {
        if self.is_steered() || !self.any_waits_for_change() {
            self.inputs.replies.clear();
            return Vec::new();
        }
        let group = &subject.group;
        let names: BTreeSet<_> = group.routers().map(|router| &router.name).collect();
        self.inputs
            .replies
            .retain(|(name, _), _| names.contains(name));
        let frames = unicast_frames(group);
        // To keep a round short, the followers get one IP family in each pass through them.
        let pass = round / group.followers.len().div_ceil(FOLLOWERS_PER_ROUND).max(1);
        let family = pass % frames.len().max(1);
        let one_frame = frames.get(family..=family).unwrap_or_default();
        let followers = followers_in_round(group, round)
            .iter()
            .filter_map(|router| FollowerReply::new(subject, router, one_frame));
        let source = FollowerReply::new(subject, &group.source, &frames);
        source.into_iter().chain(followers).collect()
    }

    /// Marks the traces as outdated if the trace of one of [`Self::single_replies`] has changed.
    pub fn invalidate_if_reply_changed(
        &mut self,
        reply: &FollowerReply,
        kind: TrafficKind,
        translation: &Translation,
    ) {
        let key = (Arc::clone(&reply.router), kind);
        let is_lost = is_reply_lost(translation);
        let result = (translation.lookups, is_lost);
        match self.inputs.replies.get(&key) {
            Some(last) if *last == result => {}
            Some(_) => {
                self.are_outdated = true;
                // A new OVN changes the result of every router, and one retrace covers them all.
                self.inputs.replies.clear();
            }
            // The loss may have begun before this router's first turn.
            None => self.are_outdated |= is_lost,
        }
        self.inputs.replies.insert(key, result);
    }
}

/// Returns `true` for the IP flows that come and go with services and EgressIPs. A flow for all of
/// IPv6 also matches NDP.
pub(super) fn is_for_data(matches: &Match) -> bool {
    let is_transport =
        |keyword: &str| ["tcp", "udp", "sctp"].contains(&keyword.trim_end_matches('6'));
    match matches.protocol {
        Some(Protocol::Ip) => true,
        Some(Protocol::Ipv6) => matches.pkt_mark.is_some() || !matches.other.is_empty(),
        _ => matches.other.iter().any(|text| is_transport(text)),
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::fixtures::Recorded;

    use super::*;
    use crate::node_checks::Probe;

    fn bridge() -> Subject {
        let node = Recorded::STEERED;
        Subject::new(&node.topology().groups[0], &node.rows())
    }

    fn translation(lookups: usize) -> Translation {
        Translation {
            lookups,
            ..Translation::default()
        }
    }

    /// Returns the traces of an unsteered bridge on which one probe has taken `lookups`.
    fn traced(bridge: &Subject, lookups: usize) -> (Traces, Probe) {
        let (probe, ..) = bridge.probes(&[], &BTreeSet::new())[0];
        let mut traces = Traces::default();
        traces.insert(bridge, probe, &translation(lookups), &[]);
        (traces, probe)
    }

    /// Runs a round in which each reply has this trace. Returns whether a retrace is due.
    fn run_round(traces: &mut Traces, bridge: &Subject, translation: &Translation) -> bool {
        for reply in traces.single_replies(bridge, 0) {
            for (kind, _) in &reply.frames {
                traces.invalidate_if_reply_changed(&reply, *kind, translation);
            }
        }
        std::mem::take(&mut traces.are_outdated)
    }

    #[test]
    fn single_replies_replace_only_a_large_fan_out() {
        let bridge = bridge();
        for (lookups, waits, replies) in [(1_000, false, 0), (1_001, true, 1 + 8)] {
            let (mut traces, probe) = traced(&bridge, lookups);
            assert_eq!(traces.waits_for_change(probe), waits);
            assert_eq!(traces.single_replies(&bridge, 0).len(), replies);
        }
    }

    #[test]
    fn two_passes_trace_both_replies_to_every_router() {
        let bridge = bridge();
        let (mut traces, _) = traced(&bridge, 3_000);
        // The ten followers make two batches.
        let traced: BTreeSet<_> = (0..4)
            .flat_map(|round| traces.single_replies(&bridge, round))
            .flat_map(|FollowerReply { router, frames, .. }| {
                let kinds = frames.into_iter().map(|(kind, _)| kind);
                kinds.map(move |kind| (Arc::clone(&router), kind))
            })
            .collect();
        assert_eq!(traced.len(), 2 * bridge.group.routers().count());
    }

    #[test]
    fn changed_cost_of_a_reply_causes_one_retrace() {
        let bridge = bridge();
        let (mut traces, _) = traced(&bridge, 3_000);
        let is_due = [65, 65, 70, 70, 65]
            .map(|lookups| run_round(&mut traces, &bridge, &translation(lookups)));
        assert_eq!(is_due, [false, false, true, false, true]);
    }

    #[test]
    fn reply_that_is_lost_at_its_first_turn_causes_one_retrace() {
        let bridge = bridge();
        let (mut traces, _) = traced(&bridge, 3_000);
        let dropped = Translation::parse("Datapath actions: drop\n");
        assert!(run_round(&mut traces, &bridge, &dropped));
        assert!(!run_round(&mut traces, &bridge, &dropped));
    }
}
