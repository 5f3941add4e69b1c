//! The histories in which the agent does harm, because the node cannot tell them from another history
//! that needs the opposite answer. `docs/limits.md` has a line for each kind.

use super::{
    super::Mode,
    history::{
        Address, Answers, History,
        Notice::{MissedAnnouncement, Request, Silent},
        Role::{Gone, Replying, Serving},
        Senders, Setup,
        Step::{FalseClaim, Move, Other, Owner},
    },
    play::{Fault, Play},
};
use crate::neighbours::Decision;

/// The longest time that a simulated machine takes to reply.
const MAX_REPLY_DELAY_MS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exception {
    /// A router has missed an announcement that is false or outdated, and its own MAC is silent.
    MissedAnnouncementIsWrong,
    /// A former holder is back within 20 s of the repair, and no traffic shows who serves.
    FormerHolderIsBackSoon,
    /// Without steering, a new owner's only request arrives between a probe and its reply.
    RequestCrossesProbe,
}

impl Exception {
    pub(super) fn find(play: &Play, setup: Setup, fault: Fault) -> Option<Self> {
        let Fault::Takes(harm) = fault else {
            return None;
        };
        let has_crossed = play
            .crossed_at
            .is_some_and(|at| harm.at.since(at) <= MAX_REPLY_DELAY_MS);
        let is_soon = || {
            play.last_move_at()
                .is_some_and(|at| harm.at.since(at) <= 20_000 + MAX_REPLY_DELAY_MS)
        };
        // If the announcer's reply to a probe comes right after, it needs no decision.
        let is_chosen = harm.decision.map(Decision::follower_mac) == Some(harm.to);
        let follows_announcement = play.missed_macs.iter().any(|&(mac, at)| {
            mac == harm.to && (is_chosen || (at..=at.after(MAX_REPLY_DELAY_MS)).contains(&harm.at))
        });
        if has_crossed && setup.mode == Mode::FanOut {
            Some(Self::RequestCrossesProbe)
        } else if harm.was_answered {
            None
        } else if !harm.from_host && follows_announcement {
            Some(Self::MissedAnnouncementIsWrong)
        } else if harm.decision == Some(Decision::Keep(harm.to))
            && setup.answers != Answers::Seen
            && is_soon()
        {
            Some(Self::FormerHolderIsBackSoon)
        } else {
            None
        }
    }

    /// A history of this kind, and the one that looks the same and needs what the agent does.
    fn histories(self) -> [History; 2] {
        match self {
            Self::MissedAnnouncementIsWrong => [
                vec![(FalseClaim(MissedAnnouncement), 45_000)],
                vec![(Move(MissedAnnouncement, Replying), 45_000)],
            ],
            Self::FormerHolderIsBackSoon => [
                vec![(Move(Silent, Gone), 25_000), (Other(Replying), 45_000)],
                vec![
                    (Other(Replying), 0),
                    (Owner(Gone), 25_000),
                    (Owner(Serving), 45_000),
                ],
            ],
            Self::RequestCrossesProbe => [Move(Request, Replying), FalseClaim(Request)]
                .map(|step| vec![(Other(Replying), time_to_next_probe()), (step, 45_000)]),
        }
    }
}

const VIRTUAL_MACS: Setup = Setup {
    mode: Mode::FanOut,
    is_ipv6: true,
    address: Address::Neighbour,
    answers: Answers::FromOtherMac,
    senders: Senders::Both,
};

fn time_to_next_probe() -> u64 {
    let mut world = Play::new(VIRTUAL_MACS).world;
    let start = world.now;
    while world.replies.is_empty() {
        world.step();
    }
    world.now.since(start)
}

#[test]
fn each_exception_looks_like_a_history_that_needs_the_opposite_answer() {
    for kind in [
        Exception::MissedAnnouncementIsWrong,
        Exception::FormerHolderIsBackSoon,
        Exception::RequestCrossesProbe,
    ] {
        let [(harmed, fault), (twin, twin_fault)] = kind.histories().map(|history| {
            let (mut play, mut fault) = (Play::new(VIRTUAL_MACS), None);
            for (step, ms) in history {
                play = play.after(step).unwrap();
                fault = play.run_until(ms, &mut Default::default()).err();
            }
            (play, fault)
        });
        assert_eq!(
            fault.and_then(|fault| Exception::find(&harmed, VIRTUAL_MACS, fault)),
            Some(kind)
        );
        assert_eq!(harmed.world.sent_frames, twin.world.sent_frames, "{kind:?}");
        assert_eq!(harmed.world.node.rows, twin.world.node.rows, "{kind:?}");
        assert!(
            twin_fault.is_none() && twin.has_serving_mac_everywhere(),
            "{kind:?}"
        );
    }
}
