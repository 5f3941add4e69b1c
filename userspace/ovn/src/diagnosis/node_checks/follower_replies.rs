//! `frames-dropped` behind a follower's patch port. On a steered bridge, no trace from the uplink enters a follower.

use std::{collections::BTreeMap, sync::Arc};

use super::Subject;
use crate::{
    diagnosis::audit::{Fields, TrafficKind, Translation, probes},
    ids::OfPort,
    model::topology::GatewayRouter,
};

/// Maximum number of followers that one check traces. Each trace is a turn of ovs-vswitchd's main loop.
const MAX_TRACED: usize = 8;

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
    lost: BTreeMap<Arc<str>, Vec<TrafficKind>>,
    /// The index of the follower whose turn is next.
    next: usize,
}

impl FollowerReplies {
    /// Starts a check, and returns its replies: those that were lost, then those of other followers in turn.
    pub(super) fn start(&mut self, subject: &Subject) -> Vec<FollowerReply> {
        let (followers, lost) = (&subject.group.followers, std::mem::take(&mut self.lost));
        let mut frames = probes(&subject.group);
        frames.retain(|(kind, _)| !kind.is_multicast());
        let turns = MAX_TRACED.saturating_sub(lost.len());
        let in_turn = self.next..self.next + turns;
        self.next = if in_turn.end < followers.len() {
            in_turn.end
        } else {
            0
        };
        let due = followers.iter().enumerate();
        due.filter(|(index, router)| in_turn.contains(index) || lost.contains_key(&router.name))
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
            .collect()
    }

    pub(super) fn insert(
        &mut self,
        reply: &FollowerReply,
        kind: TrafficKind,
        translation: &Translation,
    ) -> bool {
        // After conntrack, a trace only guesses the state.
        let is_certain = translation.datapath_actions.len() == 1 && translation.failures.is_empty();
        let is_lost = is_certain
            && translation
                .visits
                .iter()
                .all(|visit| visit.to_controller == 0);
        if is_lost {
            self.lost
                .entry(Arc::clone(&reply.router))
                .or_default()
                .push(kind);
        }
        is_lost
    }

    pub(super) fn is_lost(&self, router: &GatewayRouter, kind: TrafficKind) -> bool {
        self.lost
            .get(&router.name)
            .is_some_and(|kinds| kinds.contains(&kind))
    }
}
