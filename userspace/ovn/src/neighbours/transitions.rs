//! The transitions of the neighbour table.
//!
//! Every router must end with a MAC that replies. If several MACs do, it must end with the one that
//! it would have without the agent, or with the one that a Linux host would have. A *stray* frame is
//! one that the followers would not have learnt from without the agent.
//!
//! | state | event | next state |
//! | --- | --- | --- |
//! | any | the replaced MAC replies, and may return | kept, with that MAC |
//! | any | an announcement or a reply carries another MAC | claimed |
//! | any | a stray frame carries another MAC | probing |
//! | stale, failed, kept, split; claimed without a mirror | healing starts a check | checking; resolving if a probe would show nothing |
//! | claimed, moved, kept, split | OVN writes another MAC into the source's row, a second or more later | stale |
//! | claimed, moved, kept, split | the timer fires, and all rows have the followers' MAC | stale |
//! | probing | the old MAC replies | kept or split |
//! | probing, checking, resolving | an announcement carries another MAC | kept, with that MAC |
//! | probing | timeout | moved |
//! | checking | the asked MAC replies | moved if routers have another MAC, else stale |
//! | checking | timeout | stale if the MAC answers traffic; checking the next candidate; resolving after the last |
//! | checking, with a pinned MAC | OVN learns another MAC from an NS, or writes an unknown one | stale |
//! | resolving | the old MAC replies | reachable |
//! | resolving | another MAC replies, and the old one does not follow | moved |
//! | resolving | timeout | failed |
//! | failed; stale if the row is not shared | a late reply carries another MAC | moved |
//! | reachable, moved | a more likely owner replies | moved |
//! | reachable | the timer fires | stale; kept if another MAC has replied too |
//! | kept | OVN writes the rejected MAC, a second or more later | probing |
//! | split | an announcement or a later reply carries either MAC | claimed |
//! | split | the timer fires | probing |
//! | split | the source's row is deleted | stale |
//! | any | another MAC claims the address of a node with static bindings, or would move it | disputed |
//! | disputed | healing starts a check, and asks another MAC first | checking |
//! | disputed | the timer fires | verifying: the rows' MAC and the Node object's, and then another claimant |
//! | verifying | the MAC replies | moved; stale if the rows have that MAC |
//! | verifying | the last MAC times out | disputed; stale after five retries |
//!
//! Without a mirror, OVN alone handles the frames that arrive in the states stale and failed.

use neighsteer_common::ids::Mac;

use super::{
    candidates::Candidates,
    inputs::{
        Event::{
            self, Check, CheckCancelled, Claim, Inherited, Reply, Solicitation, SourceRow,
            SourceRowDeleted, Stray as StrayFrame, Timeout, Timer,
        },
        StaticBinding,
        Stray::{self, EarlierReply, LearntBySource, NsForOtherHost, UnicastNs},
        Trigger,
    },
    outputs::{Decision, REPLY_WINDOW_MS},
    states::{
        LATE_WRITE_MS, Rival,
        State::{
            self, Checking, Claimed, Disputed, Failed, Kept, Moved, Probing, Reachable, Resolving,
            Split, Stale, Verifying,
        },
    },
};
use crate::base::time::Millis;

/// Window in which the eBPF program and a packet-in may both report the same stray frame.
const SAME_FRAME_MS: u64 = 80;
/// Window in which duplicate replies to our probes may follow the first one.
const DUPLICATE_MS: u64 = 500;
/// The first pause before an unanswered verification is repeated, which doubles with each retry. A
/// bond may announce a MAC before it replies on it.
const FIRST_RETRY_MS: u64 = 500;
const MAX_RETRIES: u8 = 5;

/// What a transition depends on, besides the state and the event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) now: Millis,
    /// The time spent in the state.
    pub(super) elapsed_ms: u64,
    /// The MAC that the followers use, if any.
    pub(super) mac: Option<Mac>,
    /// Whether a mirror would write the sender's MAC into the rows.
    pub(super) is_mirrored: bool,
    /// Whether no row waits for the state's decision any more. Only known for [`Timer`].
    pub(super) is_settled: bool,
    /// Whether the followers' MAC has just been kept against a rival.
    pub(super) has_just_kept: bool,
    /// Whether a request to all hosts has just had no reply at all.
    pub(super) has_failed: bool,
    /// Whether followers without a row ask all hosts, because the shared MAC has not replied.
    pub(super) is_unshared: bool,
    /// Whether the MAC that has timed out answers its traffic.
    pub(super) is_answered: bool,
    /// Whether the sender has lost the address, and gets it back.
    pub(super) is_back: bool,
    /// The MACs of the last check.
    pub(super) candidates: Candidates,
    /// Whether the sender is a more likely owner than the best replier so far.
    pub(super) is_preferred: bool,
    /// Whether the static bindings have a MAC that has never answered, such as a proxy's.
    pub(super) lacks_owner: bool,
    pub(super) binding: Option<StaticBinding>,
    /// The earliest time at which a new claim to a node's address may be verified.
    pub(super) verify_at: Millis,
}

impl Facts {
    const fn rival(&self, mac: Mac, frame: Stray) -> Rival {
        Rival {
            mac,
            frame,
            at: self.now,
        }
    }

    /// Keeps `mac`, and rejects a MAC that may still reply to one of our requests.
    const fn keep(&self, mac: Mac, rejected: Mac) -> State {
        Kept {
            mac,
            rival: self.rival(rejected, Stray::Reply),
        }
    }

    /// Probes `old`, because a stray `frame` has advertised `new`.
    const fn probe(&self, old: Mac, new: Mac, frame: Stray) -> State {
        Probing {
            old,
            rival: self.rival(new, frame),
            is_trusted: self.has_just_kept,
        }
    }
}

const fn claimed(mac: Mac) -> State {
    Claimed {
        mac,
        ns_sender: None,
    }
}

/// The state after `old` has kept its address.
const fn kept(old: Mac, rival: Rival) -> State {
    match rival.frame {
        LearntBySource => Split {
            old,
            new: rival.mac,
        },
        _ => Kept { mac: old, rival },
    }
}

/// Returns the next state, or `None` if the event is ignored.
pub(super) fn next(state: State, event: Event, facts: &Facts) -> Option<State> {
    let Some(binding) = facts.binding else {
        return next_for_neighbour(state, event, facts);
    };
    let has_other_verification = match state {
        Disputed { claimant, .. } => event.sender() != Some(claimant),
        Verifying { .. } => true,
        _ => false,
    };
    // The reply of a MAC that may return, or that a check asks first, is its verification.
    if facts.is_back && !has_other_verification {
        return Some(facts.keep(event.replier()?, binding.mac));
    }
    if matches!(state, Checking { old, asked, .. } if asked != old && event.sender() == Some(asked))
    {
        return event.replier().map(|new| Moved {
            old: binding.mac,
            new,
        });
    }
    // The followers have this MAC already, even if the source has a claimant's.
    if state == Stale && matches!(event, Reply(mac) | StrayFrame(mac, _) if mac == binding.mac) {
        return None;
    }
    if is_for_verification(state, event, binding) {
        return next_for_node(state, event, binding, facts);
    }
    match next_for_neighbour(state, event, facts)? {
        Moved { new, .. } | Kept { mac: new, .. } if new != binding.mac => {
            next_for_node(state, Claim(new), binding, facts)
        }
        next => Some(next),
    }
}

/// The transitions for any address. The first arm that matches applies.
#[rustfmt::skip]
fn next_for_neighbour(state: State, event: Event, facts: &Facts) -> Option<State> {
    let Facts { now, elapsed_ms, is_preferred, .. } = *facts;
    let is_other = |mac| facts.mac.is_some_and(|in_use| in_use != mac);
    Some(match (state, event) {
        (_, Check(old, trigger)) => start_check(state, old, trigger, facts),
        // The address has lost its static bindings.
        (Disputed { .. } | Verifying { .. }, _) => Stale,

        // The replaced MAC was slow, or has been away while a proxy replied for it.
        (_, Reply(mac) | StrayFrame(mac, Stray::Reply))
            if facts.is_back && is_other(mac) => facts.keep(mac, facts.mac?),
        // No host has replied to the last requests, so the old MAC needs no further probe.
        (Failed { old } | Probing { old, .. } | Checking { old, .. }, StrayFrame(new, Stray::Reply))
        | (Resolving { old, .. }, Reply(new) | StrayFrame(new, Stray::Reply))
            if (facts.has_failed || facts.is_unshared) && new != old => Moved { old, new },
        (Stale, StrayFrame(new, Stray::Reply))
            if (facts.has_failed || facts.is_unshared) && is_other(new) => Moved { old: facts.mac?, new },
        // The shared MAC may ignore unicast probes, so a proxy's later reply must not start one.
        (Stale | Checking { pinned: None, .. }, StrayFrame(mac, Stray::Reply))
            if facts.is_unshared && facts.mac == Some(mac) => Reachable { mac, rejected: None },

        (Probing { old, rival, .. }, _) => next_while_probing(old, rival, event, facts)?,
        (Checking { old, asked, trigger, pinned }, _) => {
            next_while_checking((old, asked), trigger, pinned, event, facts)?
        }
        (Resolving { old, trigger, replier }, _) => match event {
            Reply(mac) | StrayFrame(mac, Stray::Reply) if replier.is_none() || is_preferred => {
                if mac == old {
                    Reachable { mac, rejected: replier }
                } else {
                    Resolving { old, trigger, replier: Some(mac) }
                }
            }
            Claim(mac) if mac != old => facts.keep(mac, old),
            StrayFrame(new, frame) if new != old && frame != Stray::Reply => Moved { old, new },
            Timer => Moved { old, new: replier? },
            Timeout(Mac::BROADCAST) => Failed { old },
            CheckCancelled => Stale,
            _ => return None,
        },
        (Failed { old }, Reply(mac) | StrayFrame(mac, Stray::Reply)) if mac == old => Stale,
        (Stale | Failed { .. }, _) if !facts.is_mirrored => return None,

        // Several hosts reply to our request.
        (Reachable { mac: old, .. } | Moved { old, .. }, StrayFrame(new, Stray::Reply))
            if is_preferred && new != old => Moved { old, new },
        (Reachable { mac, .. }, StrayFrame(other, Stray::Reply))
            if other != mac => Reachable { mac, rejected: Some(other) },
        (Reachable { mac, rejected }, Timer) => {
            rejected.map_or(Stale, |other| facts.keep(mac, other))
        }

        // One request may get several replies, and eBPF and a packet-in report the same frame.
        (Kept { rival: rival @ Rival { frame: Stray::Reply, .. }, .. }, Reply(mac))
        | (Kept { rival, .. }, StrayFrame(mac, Stray::Reply))
            if mac == rival.mac && now.since(rival.at) < REPLY_WINDOW_MS => return None,
        (Kept { rival, .. }, StrayFrame(mac, frame))
            if mac == rival.mac && frame <= rival.frame && now.since(rival.at) < SAME_FRAME_MS => {
            return None;
        }
        // OVN has written the rejected MAC to the source's row.
        (Kept { mac: old, rival }, SourceRow(Some(new))) if new == rival.mac => match rival.frame {
            NsForOtherHost => Split { old, new },
            _ if now.since(rival.at) < LATE_WRITE_MS => return None,
            // ovn-controller was busy, or the frame was repeated. The kept MAC may be dead by now.
            Stray::Reply => facts.probe(old, new, EarlierReply),
            frame => facts.probe(old, new, frame),
        },

        // A split ends when a frame would give all routers the same MAC again.
        (Split { old, .. }, Reply(mac)) if mac == old && elapsed_ms < DUPLICATE_MS => return None,
        (Split { .. }, Claim(mac) | Reply(mac)) => claimed(mac),
        (Split { old, .. }, StrayFrame(mac, LearntBySource)) if mac == old => claimed(old),
        // The old MAC is still alive, so enter the state again to restart its timer.
        (Split { old, .. }, StrayFrame(mac, Stray::Reply | UnicastNs)) if mac == old => state,
        (Split { new, .. }, StrayFrame(mac, _)) if mac == new => return None,
        (Split { old, new }, Timer) if !facts.is_settled => facts.probe(old, new, LearntBySource),
        (Split { .. }, SourceRowDeleted) => Stale,

        // The general rules, for events that no rule above has matched.
        (_, Claim(mac) | Reply(mac)) if is_other(mac) => claimed(mac),
        (_, StrayFrame(mac, frame)) if is_other(mac) => facts.probe(facts.mac?, mac, frame),
        _ if state.decision().is_none() => return None,
        // Remember who sent a multicast NS. If OVN learns that MAC, accept it immediately.
        (_, Solicitation(mac)) if is_other(mac) => Claimed { mac: facts.mac?, ns_sender: Some(mac) },
        (Claimed { ns_sender: Some(sender), .. }, SourceRow(Some(mac))) if mac == sender => Stale,
        // Accept any other MAC from OVN once it cannot be a late write for an earlier frame.
        (_, SourceRow(mac))
            if mac != state.decision().and_then(Decision::source_mac)
                && elapsed_ms >= LATE_WRITE_MS => Stale,
        (_, Timer) if facts.is_settled => Stale,
        _ => return None,
    })
}

/// The state in which healing checks `old`. A pinned MAC stays pinned.
#[rustfmt::skip]
fn start_check(state: State, old: Mac, trigger: Trigger, facts: &Facts) -> State {
    let pinned = match state {
        Kept { mac, rival } => Some((mac, rival)),
        Split { old, new } => Some((old, facts.rival(new, LearntBySource))),
        _ => None,
    };
    match facts.candidates.first().filter(|_| !facts.candidates.skips_unicast) {
        Some(asked) => Checking { old, asked, trigger, pinned },
        None => Resolving { old, trigger, replier: None },
    }
}

/// Only a reply proves the asked MAC.
#[rustfmt::skip]
fn next_while_checking(
    (old, asked): (Mac, Mac),
    trigger: Trigger,
    pinned: Option<(Mac, Rival)>,
    event: Event,
    facts: &Facts,
) -> Option<State> {
    let unchanged = pinned.map_or(Stale, |(mac, rival)| kept(mac, rival));
    let in_use = pinned.map_or(old, |(mac, _)| mac);
    // Whether the decision already gives each router the MAC that it would have without the agent.
    let is_as_without_agent = |sender, frame| match unchanged {
        Kept { .. } => frame == UnicastNs,
        Split { new, .. } => new == sender,
        _ => false,
    };
    Some(match event {
        Reply(new) | StrayFrame(new, Stray::Reply) if new == asked => {
            let left = Some(old).filter(|old| *old != new).or(facts.candidates.other_row_mac);
            left.map_or(unchanged, |old| Moved { old, new })
        }
        // The reply to our probe may still follow, and must not undo the announcement.
        Claim(mac) if mac != asked => facts.keep(mac, asked),
        StrayFrame(mac, UnicastNs | LearntBySource) if mac == in_use && mac != asked => facts.keep(mac, asked),
        Claim(mac) if facts.is_mirrored && (mac != old || pinned.is_some()) => claimed(mac),
        // The source learns from a request of the asked MAC too, which may never reply.
        StrayFrame(mac, frame) if facts.is_mirrored && mac != in_use && !is_as_without_agent(mac, frame) => {
            facts.probe(in_use, mac, frame)
        }
        // A pinned MAC yields to what OVN learns, as it does without a check.
        Solicitation(mac) if pinned.is_some() && mac != in_use => Claimed { mac: in_use, ns_sender: Some(mac) },
        SourceRow(Some(mac)) if pinned.is_some_and(|(_, rival)| {
            ![in_use, asked, rival.mac].contains(&mac) && facts.elapsed_ms >= LATE_WRITE_MS
        }) => Stale,
        _ if event.sender().is_some_and(|mac| mac == asked || mac == in_use) => return None,
        // The sender replies to another request, and may be a proxy. So `old` is not rejected.
        Reply(mac) => claimed(mac),
        StrayFrame(mac, frame) => facts.probe(in_use, mac, frame),
        // The MAC forwards, although it ignores ARP or NDP. Another MAC's reply would replace it.
        Timeout(mac) if mac == asked && facts.is_answered => unchanged,
        Timeout(mac) if mac == asked => match facts.candidates.after(asked) {
            Some(asked) => Checking { old, asked, trigger, pinned },
            None => Resolving { old, trigger, replier: None },
        },
        CheckCancelled => unchanged,
        _ => return None,
    })
}

#[rustfmt::skip]
fn next_while_probing(old: Mac, rival: Rival, event: Event, facts: &Facts) -> Option<State> {
    Some(match event {
        // The old MAC has reclaimed the address, so the source returns to it too.
        Claim(mac) | StrayFrame(mac, LearntBySource) if mac == old => claimed(old),
        Reply(mac) | StrayFrame(mac, _) if mac == old => kept(old, facts.rival(rival.mac, rival.frame)),
        // Another MAC has taken over. Keep that one and reject the former owner, which still
        // replies to our probe during a graceful handover.
        Claim(mac) | Reply(mac) => facts.keep(mac, old),
        // Ignore a repeat unless it is stronger evidence than the first frame.
        StrayFrame(mac, frame) if mac == rival.mac && frame <= rival.frame => return None,
        StrayFrame(mac, frame) => facts.probe(old, mac, frame),
        // The source learnt from the NS, so it would also do so without steering.
        SourceRow(Some(mac)) if mac == rival.mac && rival.frame == NsForOtherHost => {
            facts.probe(old, mac, LearntBySource)
        }
        Timeout(mac) if mac == old => Moved { old, new: rival.mac },
        _ => return None,
    })
}

/// Whether the event starts or continues the verification of a node's address.
fn is_for_verification(state: State, event: Event, binding: StaticBinding) -> bool {
    match (state, event) {
        (_, Check(..)) => false,
        // The most likely owner among the repliers becomes the claimant.
        (Resolving { .. }, _) if event.replier().is_some() => false,
        (Disputed { .. } | Verifying { .. }, _) | (_, Inherited(_)) => true,
        // A proxy replies to our request after the node.
        (
            Reachable { .. } | Moved { .. } | Kept { .. } | Probing { .. } | Checking { .. },
            StrayFrame(_, Stray::Reply),
        ) => false,
        _ => event.sender().is_some_and(|mac| {
            let is_checked = state.check().is_some_and(|(old, _)| old == mac);
            mac != binding.mac && !is_checked
        }),
    }
}

/// The transitions for a node's address. Any host can claim it and static bindings never expire, so
/// they change only if their MAC does not reply and the new one does.
#[rustfmt::skip]
fn next_for_node(
    state: State,
    event: Event,
    binding: StaticBinding,
    facts: &Facts,
) -> Option<State> {
    let StaticBinding { node_mac, mac: bound } = binding;
    let claimant = event.sender().filter(|mac| *mac != bound && !mac.is_multicast());
    // Another claimant comes last, because its reply puts its MAC into the source's row.
    let order = |claimant| {
        if [node_mac, bound].contains(&claimant) {
            [node_mac, bound, bound]
        } else if facts.lacks_owner {
            [claimant; 3]
        } else {
            [bound, node_mac, claimant]
        }
    };
    Some(match (state, event) {
        // The MAC of the static bindings has sent the later announcement.
        (Disputed { .. } | Verifying { .. }, _) if event.announcer() == Some(bound) && bound != node_mac => Stale,
        (Disputed { claimant, retries, .. }, Timer) => {
            Verifying { mac: order(claimant)[0], claimant, retries }
        }
        (Verifying { mac, .. }, Reply(new) | StrayFrame(new, Stray::Reply))
            if new == mac || new == node_mac => {
            if new == bound { Stale } else { Moved { old: bound, new } }
        }
        (Verifying { mac, claimant, retries }, Timeout(silent)) if silent == mac => {
            let next = order(claimant).into_iter().rev().take_while(|later| *later != mac).last();
            match next {
                Some(mac) => Verifying { mac, claimant, retries },
                None if retries < MAX_RETRIES => {
                    let due = facts.now.after(FIRST_RETRY_MS << retries);
                    Disputed { claimant, retries: retries + 1, due }
                }
                None => Stale,
            }
        }
        // A proxy's late reply must not displace the first replier.
        (Verifying { .. } | Disputed { retries: 0, .. }, Reply(_) | StrayFrame(_, Stray::Reply))
            if !facts.is_preferred => return None,
        (Verifying { mac, .. }, _) => Verifying { mac, claimant: claimant?, retries: 0 },
        (Disputed { due, .. }, _) => {
            Disputed { claimant: claimant?, retries: 0, due: due.min(facts.verify_at) }
        }
        (_, Inherited(claimant)) => Disputed { claimant, retries: 0, due: facts.verify_at },
        _ => Disputed { claimant: claimant?, retries: 0, due: facts.verify_at },
    })
}
