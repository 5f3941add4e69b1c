//! Detects replies that are dropped after crossing a follower's patch port (`frames-dropped`). On a
//! steered bridge, traces from the uplink never reach a follower, so each follower gets its own
//! trace, which starts on the integration bridge.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::OfPort;
use neighsteer_ovn::model::topology::{BridgeGroup, GatewayRouter};

use super::Subject;
use crate::audit::{Fields, TrafficKind, Translation, probes as sample_frames};

/// Number of followers in each round-robin batch. Every trace costs ovs-vswitchd one main loop
/// iteration.
const BATCH_SIZE: usize = 8;
/// Maximum number of failing followers to track. These are retraced on every check.
const MAX_FAILING_FOLLOWERS: usize = 32;

/// A reply to trace from the other end of a follower's patch port.
#[derive(Clone, Debug)]
pub struct FollowerReply {
    /// The integration bridge.
    pub bridge: Arc<str>,
    /// The patch port on that bridge.
    pub port: OfPort,
    /// One reply frame per IP family. The second is only traced if the first is lost.
    pub frames: Vec<(TrafficKind, Fields)>,
    pub(super) router: Arc<str>,
}

impl FollowerReply {
    pub(super) fn new(
        checked_bridge: &Subject,
        router: &GatewayRouter,
        frames: &[(TrafficKind, Fields)],
    ) -> Option<Self> {
        let (bridge, port) = checked_bridge.names.peer_of(&router.patch_port)?;
        Some(Self {
            bridge,
            port,
            frames: frames.to_vec(),
            router: Arc::clone(&router.name),
        })
    }
}

/// Returns one sample reply for each IP family.
pub(super) fn unicast_frames(group: &BridgeGroup) -> Vec<(TrafficKind, Fields)> {
    sample_frames(group)
        .into_iter()
        .filter(|(kind, _)| !kind.is_multicast())
        .map(|(kind, frame)| (kind, Fields::from_frame(&frame)))
        .collect()
}

/// Returns `true` if a traced reply certainly causes no packet-in.
pub(super) fn is_reply_lost(translation: &Translation) -> bool {
    // Traces that pass through conntrack are unreliable because they have to guess the connection
    // state. Such a trace has more than one list of datapath actions.
    let is_certain = translation.datapath_actions.len() == 1 && translation.failures.is_empty();
    let mut visits = translation.visits.iter();
    is_certain && visits.all(|visit| visit.to_controller == 0)
}

/// Tracks followers that lose replies, meaning that their latest trace did not produce a packet-in.
#[derive(Clone, Debug, Default)]
pub(super) struct FollowerReplies {
    /// The kinds of reply that are lost, keyed by router name.
    lost: BTreeMap<Arc<str>, BTreeSet<TrafficKind>>,
    /// Replies traced since the first loss was detected. If there are no losses, this only covers
    /// the latest check.
    traced: BTreeMap<Arc<str>, BTreeSet<TrafficKind>>,
    /// Index of the first follower in the next batch.
    next_batch_start: usize,
}

impl FollowerReplies {
    /// Starts a check and returns the replies to trace: any that were previously lost, plus the
    /// next round-robin batch.
    pub(super) fn start_check(&mut self, checked_bridge: &Subject) -> Vec<FollowerReply> {
        let followers = &checked_bridge.group.followers;
        let lost = &self.lost;
        let frames = unicast_frames(&checked_bridge.group);
        if lost.is_empty() {
            self.traced.clear();
        } else {
            let current_followers: BTreeSet<_> =
                followers.iter().map(|router| &router.name).collect();
            self.traced
                .retain(|router, _| current_followers.contains(router));
        }

        let batch_size = MAX_FAILING_FOLLOWERS
            .saturating_sub(lost.len())
            .min(BATCH_SIZE);
        let batch = self.next_batch_start..self.next_batch_start + batch_size;
        self.next_batch_start = if batch.end < followers.len() {
            batch.end
        } else {
            0
        };

        let replies: Vec<_> = followers
            .iter()
            .enumerate()
            .filter(|(index, router)| batch.contains(index) || lost.contains_key(&router.name))
            .filter_map(|(_, router)| FollowerReply::new(checked_bridge, router, &frames))
            .collect();

        // Tracing can fail, so keep a reply marked as lost until a trace shows it arriving or we
        // stop tracing it.
        self.lost.retain(|router, kinds| {
            kinds.retain(|kind| frames.iter().any(|(traced, _)| traced == kind));
            !kinds.is_empty() && replies.iter().any(|reply| reply.router == *router)
        });
        replies
    }

    /// Records a trace result and returns `true` if the reply was lost.
    pub(super) fn insert(
        &mut self,
        reply: &FollowerReply,
        kind: TrafficKind,
        translation: &Translation,
    ) -> bool {
        self.traced
            .entry(Arc::clone(&reply.router))
            .or_default()
            .insert(kind);
        let is_lost = is_reply_lost(translation);

        let mut kinds = self.lost.remove(&reply.router).unwrap_or_default();
        // The frames are traced in order, and tracing may stop at the first one that gets through.
        // In that case, only the losses of the frames before it are still current.
        let earlier_kinds: Vec<_> = reply
            .frames
            .iter()
            .map(|(other, _)| *other)
            .take_while(|other| *other != kind)
            .collect();
        if is_lost {
            kinds.insert(kind);
        } else {
            kinds.retain(|other| earlier_kinds.contains(other));
        }
        if !kinds.is_empty() {
            self.lost.insert(Arc::clone(&reply.router), kinds);
        }
        is_lost
    }

    pub(super) fn has_losses(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Returns `true` if `kind` has been traced for every follower, so the list of losses is
    /// complete.
    pub(super) fn has_traced_all(&self, group: &BridgeGroup, kind: TrafficKind) -> bool {
        group.followers.iter().all(|router| {
            let kinds = self.traced.get(&router.name);
            kinds.is_some_and(|kinds| kinds.contains(&kind))
        })
    }

    /// Returns the number of followers traced so far.
    pub(super) fn count_traced(&self) -> usize {
        self.traced.len()
    }

    pub(super) fn is_lost(&self, router: &GatewayRouter, kind: TrafficKind) -> bool {
        self.lost
            .get(&router.name)
            .is_some_and(|kinds| kinds.contains(&kind))
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::{fixtures::Recorded, steering::plan::STEERING_PRIORITY};

    use super::*;
    use crate::node_checks::Traces;

    /// Builds a bridge with 20 followers by cloning the first follower on a recorded node.
    fn checked_bridge() -> Subject {
        let mut group = Recorded::STEERED.topology().groups[0].clone();
        group.followers = (0..20)
            .map(|number| GatewayRouter {
                name: number.to_string().into(),
                ..group.followers[0].clone()
            })
            .collect::<Vec<_>>();
        Subject::new(&group, &Recorded::STEERED.rows())
    }

    #[test]
    fn followers_are_traced_round_robin_in_batches_of_eight() {
        let checked_bridge = checked_bridge();
        let mut replies = FollowerReplies::default();
        for expected in [0..8, 8..16, 16..20, 0..8] {
            let traced = replies
                .start_check(&checked_bridge)
                .into_iter()
                .map(|reply| reply.router.parse::<u8>().unwrap());
            assert_eq!(traced.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn loss_report_is_partial_until_all_followers_are_traced() {
        let checked_bridge = checked_bridge();
        let mut traces = Traces::default();
        let dropped = Translation::parse("Datapath actions: drop\n");
        // Each check traces 8 more of the 20 followers.
        for (networks, is_partial) in [(8, true), (16, true), (20, false), (20, false)] {
            for reply in traces.followers.start_check(&checked_bridge) {
                traces.insert_follower(&reply, TrafficKind::UnicastArp, &dropped);
            }
            let port_flags = None;
            let mut faults = Vec::new();
            traces.add_faults(&checked_bridge, port_flags, &mut faults);
            let [fault] = faults.try_into().unwrap();
            assert_eq!(fault.networks.len(), networks, "{fault}");
            assert_eq!(fault.what.contains("at least"), is_partial, "{fault}");
        }
    }

    /// Simulates a check in which ARP replies are steered to the source and br-int drops them all.
    fn with_all_replies_dropped(checked_bridge: &Subject) -> Traces {
        let bridge = &checked_bridge.group.bridge;
        let port = &checked_bridge.group.source.patch_port;
        let steered = Translation::parse(&format!(
            "bridge(\"{bridge}\")\n----------------\n 0. arp,in_port=1, priority \
             {STEERING_PRIORITY}\n    output:{port}\n\nDatapath actions: drop\n"
        ));
        let no_flows = [];
        let no_lost_probes = [].into();
        let (probe, ..) = checked_bridge
            .probes(&no_flows, &no_lost_probes)
            .into_iter()
            .find(|(probe, ..)| probe.kind == TrafficKind::UnicastArp)
            .unwrap();
        let mut traces = Traces::default();
        let no_deliveries = [];
        traces.insert(checked_bridge, probe, &steered, &no_deliveries);
        let dropped = Translation::parse("Datapath actions: drop\n");
        for reply in traces.follower_replies(checked_bridge) {
            traces.insert_follower(&reply, TrafficKind::UnicastArp, &dropped);
        }
        traces
    }

    #[test]
    fn source_loss_report_includes_affected_followers() {
        // The report lists the source, plus one batch of up to 8 followers.
        for (followers, networks, is_partial) in [(3, 1 + 3, false), (20, 1 + 8, true)] {
            let mut checked_bridge = checked_bridge();
            let port_flags = None;
            let mut faults = Vec::new();
            checked_bridge.group.followers.truncate(followers);
            with_all_replies_dropped(&checked_bridge).add_faults(
                &checked_bridge,
                port_flags,
                &mut faults,
            );
            let [fault] = faults.try_into().unwrap();
            assert_eq!(fault.networks.len(), networks, "{fault}");
            assert_eq!(fault.what.contains("at least"), is_partial, "{fault}");
        }
    }

    #[test]
    fn single_check_reports_untraced_followers() {
        let mut checked_bridge = checked_bridge();
        let note =
            with_all_replies_dropped(&checked_bridge).untraced_followers(&checked_bridge.group);
        assert!(note.unwrap().contains("only 8 of 20 followers"));
        assert_eq!(
            Traces::default().untraced_followers(&checked_bridge.group),
            None
        );
        checked_bridge.group.followers.truncate(8);
        let note =
            with_all_replies_dropped(&checked_bridge).untraced_followers(&checked_bridge.group);
        assert_eq!(note, None);
    }

    #[test]
    fn loss_persists_until_cleared_by_new_trace() {
        let checked_bridge = checked_bridge();
        let mut replies = FollowerReplies::default();
        let reply = replies.start_check(&checked_bridge).remove(0);
        let dropped = Translation::parse("Datapath actions: drop\n");
        for (kind, _) in &reply.frames {
            let is_lost = replies.insert(&reply, *kind, &dropped);
            assert!(is_lost);
        }
        let (first_kind, _) = reply.frames[0];
        for _ in 0..3 {
            assert_eq!(replies.start_check(&checked_bridge)[0].router, reply.router);
            assert!(replies.is_lost(&checked_bridge.group.followers[0], first_kind));
        }
        let inconclusive = Translation::parse("");
        let is_lost = replies.insert(&reply, first_kind, &inconclusive);
        assert!(!is_lost);
        assert!(replies.lost.is_empty());
    }
}
