//! `frames-dropped` behind a follower's patch port. On a steered bridge, no trace from the uplink enters a follower.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::Subject;
use crate::{
    diagnosis::audit::{Fields, TrafficKind, Translation, probes},
    ids::OfPort,
    model::topology::{BridgeGroup, GatewayRouter},
};

/// Maximum number of followers that one check traces in round-robin order. Each trace takes an iteration of ovs-vswitchd's main loop.
const MAX_TRACED: usize = 8;
/// Maximum number of followers with a lost reply. Each check traces all of them again.
const MAX_LOST: usize = 32;

/// A reply to trace from the other end of a follower's patch port.
#[derive(Clone, Debug)]
pub struct FollowerReply {
    /// The integration bridge.
    pub bridge: Arc<str>,
    /// The patch port on that bridge.
    pub port: OfPort,
    /// The reply in each IP family. The second is traced only if the first is lost.
    pub frames: Vec<(TrafficKind, Fields)>,
    router: Arc<str>,
}

/// The followers whose last traced reply caused no packet-in.
#[derive(Clone, Debug, Default)]
pub(super) struct FollowerReplies {
    lost: BTreeMap<Arc<str>, BTreeSet<TrafficKind>>,
    /// The replies that were traced since the first of these losses, or else in the last check.
    traced: BTreeMap<Arc<str>, BTreeSet<TrafficKind>>,
    /// The index of the follower whose turn is next.
    next: usize,
}

impl FollowerReplies {
    /// Starts a check, and returns its replies: those that were lost, then those of other followers in turn.
    pub(super) fn start(&mut self, subject: &Subject) -> Vec<FollowerReply> {
        let followers = &subject.group.followers;
        let lost = &self.lost;
        let mut frames = probes(&subject.group);
        frames.retain(|(kind, _)| !kind.is_multicast());
        if lost.is_empty() {
            self.traced.clear();
        } else {
            let present: BTreeSet<_> = followers.iter().map(|router| &router.name).collect();
            self.traced.retain(|router, _| present.contains(router));
        }

        let batch_size = MAX_LOST.saturating_sub(lost.len()).min(MAX_TRACED);
        let batch = self.next..self.next + batch_size;
        self.next = if batch.end < followers.len() {
            batch.end
        } else {
            0
        };

        let due = followers.iter().enumerate();
        let replies: Vec<_> = due
            .filter(|(index, router)| batch.contains(index) || lost.contains_key(&router.name))
            .filter_map(|(_, router)| {
                let (bridge, port) = subject.names.peer_of(&router.patch_port)?;
                Some(FollowerReply {
                    bridge,
                    port,
                    frames: frames
                        .iter()
                        .map(|(kind, frame)| (*kind, Fields::of(frame)))
                        .collect(),
                    router: Arc::clone(&router.name),
                })
            })
            .collect();

        // A trace can fail, so a reply stays lost until a trace shows the repair, or it is no longer traced.
        self.lost.retain(|router, kinds| {
            kinds.retain(|kind| frames.iter().any(|(traced, _)| traced == kind));
            !kinds.is_empty() && replies.iter().any(|reply| reply.router == *router)
        });
        replies
    }

    /// Stores the trace of one reply, and returns whether the reply is lost.
    pub(super) fn insert(
        &mut self,
        reply: &FollowerReply,
        kind: TrafficKind,
        translation: &Translation,
    ) -> bool {
        let traced = self.traced.entry(Arc::clone(&reply.router));
        traced.or_default().insert(kind);
        // After conntrack, a trace only guesses the state.
        let is_certain = translation.datapath_actions.len() == 1 && translation.failures.is_empty();
        let is_lost = is_certain
            && translation
                .visits
                .iter()
                .all(|visit| visit.to_controller == 0);

        let mut kinds = self.lost.remove(&reply.router).unwrap_or_default();
        // After a reply that arrives, a further one may not be traced.
        let earlier = reply.frames.iter().map(|(other, _)| *other);
        let earlier: Vec<_> = earlier.take_while(|other| *other != kind).collect();
        if is_lost {
            kinds.insert(kind);
        } else {
            kinds.retain(|other| earlier.contains(other));
        }
        if !kinds.is_empty() {
            self.lost.insert(Arc::clone(&reply.router), kinds);
        }
        is_lost
    }

    pub(super) fn has_losses(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Whether no follower but those that are known can have lost this kind of reply.
    pub(super) fn has_traced_all(&self, group: &BridgeGroup, kind: TrafficKind) -> bool {
        group.followers.iter().all(|router| {
            let kinds = self.traced.get(&router.name);
            kinds.is_some_and(|kinds| kinds.contains(&kind))
        })
    }

    /// The number of followers for which a reply was traced.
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
    use super::*;
    use crate::{
        diagnosis::node_checks::Traces, fixtures::Recorded, steering::plan::STEERING_PRIORITY,
    };

    /// A recorded node, whose first follower is repeated under 20 names.
    fn subject() -> Subject {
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
    fn each_check_traces_eight_followers_until_all_have_had_their_turn() {
        let subject = subject();
        let mut replies = FollowerReplies::default();
        for expected in [0..8, 8..16, 16..20, 0..8] {
            let traced = replies.start(&subject).into_iter();
            let traced = traced.map(|reply| reply.router.parse::<u8>().unwrap());
            assert_eq!(traced.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_loss_names_at_least_the_followers_so_far_and_then_all() {
        let subject = subject();
        let mut traces = Traces::default();
        let dropped = Translation::parse("Datapath actions: drop\n");
        for expected in [(8, true), (16, true), (20, false), (20, false)] {
            for reply in traces.followers.start(&subject) {
                traces.insert_follower(&reply, TrafficKind::UnicastArp, &dropped);
            }
            let mut faults = Vec::new();
            traces.add_faults(&subject, None, &mut faults);
            let [fault] = faults.try_into().unwrap();
            assert_eq!(
                (fault.networks.len(), fault.what.contains("at least")),
                expected
            );
        }
    }

    /// The traces of one check, if a steering flow outputs ARP replies to the source, and br-int drops all of them.
    fn with_all_replies_dropped(subject: &Subject) -> Traces {
        let bridge = &subject.group.bridge;
        let port = &subject.group.source.patch_port;
        let steered = Translation::parse(&format!(
            "bridge(\"{bridge}\")\n----------------\n 0. arp,in_port=1, priority \
             {STEERING_PRIORITY}\n    output:{port}\n\nDatapath actions: drop\n"
        ));
        let mut probes = subject.probes(&[], &[].into()).into_iter();
        let probe = probes.find(|(probe, ..)| probe.kind == TrafficKind::UnicastArp);
        let mut traces = Traces::default();
        traces.insert(subject, probe.unwrap().0, &steered, &[]);
        let dropped = Translation::parse("Datapath actions: drop\n");
        for reply in traces.follower_replies(subject) {
            traces.insert_follower(&reply, TrafficKind::UnicastArp, &dropped);
        }
        traces
    }

    #[test]
    fn a_loss_at_the_source_also_names_the_followers_that_have_it() {
        for (followers, expected) in [(3, (4, false)), (20, (9, true))] {
            let mut subject = subject();
            let mut faults = Vec::new();
            subject.group.followers.truncate(followers);
            with_all_replies_dropped(&subject).add_faults(&subject, None, &mut faults);
            let [fault] = faults.try_into().unwrap();
            let found = (fault.networks.len(), fault.what.contains("at least"));
            assert_eq!(found, expected, "{fault}");
        }
    }

    #[test]
    fn one_check_reports_how_many_followers_it_has_left_out() {
        let mut subject = subject();
        let note = with_all_replies_dropped(&subject).untraced_followers(&subject.group);
        assert!(note.unwrap().contains("only 8 of 20 followers"));
        assert_eq!(Traces::default().untraced_followers(&subject.group), None);
        subject.group.followers.truncate(8);
        let note = with_all_replies_dropped(&subject).untraced_followers(&subject.group);
        assert_eq!(note, None);
    }

    #[test]
    fn a_follower_stays_lost_through_failed_checks_until_a_trace_differs() {
        let subject = subject();
        let mut replies = FollowerReplies::default();
        let reply = replies.start(&subject).remove(0);
        let dropped = Translation::parse("Datapath actions: drop\n");
        for (kind, _) in &reply.frames {
            assert!(replies.insert(&reply, *kind, &dropped));
        }
        let first = reply.frames[0].0;
        for _ in 0..3 {
            assert_eq!(replies.start(&subject)[0].router, reply.router);
            assert!(replies.is_lost(&subject.group.followers[0], first));
        }
        assert!(!replies.insert(&reply, first, &Translation::parse("")));
        assert!(replies.lost.is_empty());
    }
}
