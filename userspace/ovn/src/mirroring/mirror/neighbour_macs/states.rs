//! The per-neighbour state machine that decides which MAC the source and the followers use when
//! frames disagree with the stored rows.
//!
//! The goal is that every router ends up with the MAC it would have without steering. A *stray*
//! frame is one that the followers would not have learnt from in that case.
//!
//! | state | follower MAC | source MAC |
//! | --- | --- | --- |
//! | following | the MAC of the source's row | what OVN writes |
//! | claimed | the frame's MAC | the frame's MAC |
//! | probing | the old MAC; no row changes | what OVN writes |
//! | moved | the new MAC | the new MAC |
//! | kept | the old MAC | the old MAC |
//! | split | the old MAC | the new MAC |
//!
//! | state | event | next state |
//! | --- | --- | --- |
//! | any | an announcement or a reply carries another MAC | claimed |
//! | any | a stray frame carries another MAC | probing |
//! | any except probing | OVN writes another MAC into the source's row, a second or more later | following |
//! | probing | the old MAC answers | kept; split if the source would learn from the frame without steering |
//! | probing | an announcement carries another MAC | kept, with that MAC |
//! | probing | the old MAC is unreachable | moved |
//! | moved | the old MAC answers late | kept |
//! | kept | OVN writes the rejected MAC, a second or more later | probing |
//! | split | an announcement or a later reply carries either MAC | claimed |
//! | split | 150 s pass | probing |
//! | split | the source's row is deleted | following |

use crate::ids::Mac;

/// Window in which the eBPF program and a packet-in may both report the same stray frame.
const SAME_FRAME_MS: u64 = 80;
/// Window in which a reply is attributed to a preceding request. Linux delays proxy replies by up
/// to 800 ms.
pub(super) const REPLY_WINDOW_MS: u64 = 2_000;
/// How long OVN may take to write an earlier frame's MAC to the source's row.
pub(super) const LATE_WRITE_MS: u64 = 1_000;
/// Window in which duplicate answers to our probes may follow the first one.
const DUPLICATE_MS: u64 = 500;

/// A frame that would not affect any follower's row without steering.
///
/// Variants are ordered from the weakest to the strongest evidence of a new MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stray {
    /// A reply to a request that a follower sends only because of steering.
    Reply,
    /// A `Reply` whose MAC OVN wrote so late that the old MAC had to be probed again. Its request
    /// has expired, so a further reply is not ignored as a duplicate.
    EarlierReply,
    /// A unicast NS, which would only reach the host.
    UnicastNs,
    /// A multicast NS for another host. The source learns from it in some releases of OVN.
    NsForOtherHost,
    /// A frame that the source would learn from even without steering, such as a request for the
    /// node's address.
    LearntBySource,
}

/// Evidence of a neighbour's MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MacEvent {
    /// A frame, other than a unicast reply, that all routers would learn from without steering.
    Claim(Mac),
    /// A unicast reply.
    Reply(Mac),
    /// A frame that followers would not learn from without steering.
    Stray(Mac, Stray),
    /// A multicast NS that reaches all routers without steering. Whether they learn from it depends
    /// on the OVN version.
    Solicitation(Mac),
    /// The source's row changed to this MAC, or to an invalid one (`None`).
    SourceRow(Option<Mac>),
    SourceRowDeleted,
    /// The probed MAC has not answered.
    Unreachable,
    /// The neighbour's probe timer has fired.
    Timeout,
}

impl MacEvent {
    /// Returns the sender's MAC if the event is a frame.
    pub(crate) const fn sender(self) -> Option<Mac> {
        match self {
            Self::Claim(mac) | Self::Reply(mac) | Self::Stray(mac, _) | Self::Solicitation(mac) => {
                Some(mac)
            }
            Self::SourceRow(_) | Self::SourceRowDeleted | Self::Unreachable | Self::Timeout => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The followers use the MAC in the source's row.
    Following,
    /// A frame has set `mac` for all routers.
    ///
    /// `ns_sender` is the sender of a later multicast NS, whose MAC OVN may immediately write to
    /// the source's row.
    Claimed { mac: Mac, ns_sender: Option<Mac> },
    /// A stray `frame` advertised `new`, and `old` is being probed.
    Probing { old: Mac, new: Mac, frame: Stray },
    /// `old` did not answer the probe, so all routers use `new`.
    Moved { old: Mac, new: Mac },
    /// All routers keep using `kept` instead of `rejected`.
    Kept {
        kept: Mac,
        rejected: Mac,
        frame: Stray,
    },
    /// The followers keep `old` while the source uses `new`, as they would without steering.
    Split { old: Mac, new: Mac },
}

impl State {
    /// Returns the MAC that followers should use, or `None` to follow the source's row.
    pub(super) const fn follower_mac(self) -> Option<Mac> {
        match self {
            Self::Following => None,
            Self::Kept { kept, .. } => Some(kept),
            Self::Claimed { mac, .. } | Self::Moved { new: mac, .. } => Some(mac),
            Self::Probing { old, .. } | Self::Split { old, .. } => Some(old),
        }
    }

    /// The MAC to write into the source's row, if any.
    pub(super) const fn source_mac(self) -> Option<Mac> {
        match self {
            Self::Probing { .. } => None,
            // Restore the new MAC, because the reply to our probe makes OVN write the old one back.
            Self::Split { new, .. } => Some(new),
            Self::Following | Self::Claimed { .. } | Self::Moved { .. } | Self::Kept { .. } => {
                self.follower_mac()
            }
        }
    }

    /// Returns the next state, or `None` if the event is ignored. `elapsed` is the time spent in
    /// this state, in ms.
    #[rustfmt::skip]
    pub(super) fn next(self, event: MacEvent, follower_mac: Mac, elapsed: u64) -> Option<Self> {
        use MacEvent::{Claim, Reply, Solicitation, SourceRow, SourceRowDeleted, Timeout};
        use MacEvent::Stray as StrayFrame;
        use State::{Claimed, Following, Kept, Moved, Probing, Split};
        use Stray::{LearntBySource, NsForOtherHost};

        let claimed = |mac| Claimed { mac, ns_sender: None };
        let probing = |new, frame| Probing { old: follower_mac, new, frame };
        Some(match (self, event) {
            (Probing { old, new, frame }, _) => {
                Self::next_while_probing(old, new, frame, event, follower_mac)?
            }

            // The old MAC answers after its probe has failed.
            (Moved { old, new }, StrayFrame(mac, Stray::Reply))
                if mac == old && elapsed < REPLY_WINDOW_MS => {
                Kept { kept: old, rejected: new, frame: Stray::Reply }
            }

            // One request may get several replies, and eBPF and a packet-in report the same frame.
            (Kept { rejected, frame: Stray::Reply, .. }, Reply(mac))
            | (Kept { rejected, .. }, StrayFrame(mac, Stray::Reply))
                if mac == rejected && elapsed < REPLY_WINDOW_MS => return None,
            (Kept { rejected, frame, .. }, StrayFrame(mac, next_frame))
                if mac == rejected && next_frame <= frame && elapsed < SAME_FRAME_MS => return None,

            // OVN has written the rejected MAC to the source's row.
            (Kept { kept, rejected, frame }, SourceRow(Some(mac)))
                if mac == rejected => match frame {
                NsForOtherHost => Split { old: kept, new: rejected },
                _ if elapsed < LATE_WRITE_MS => return None,
                // ovn-controller was busy, or the frame was repeated. The kept MAC may be dead by
                // now.
                Stray::Reply => probing(rejected, Stray::EarlierReply),
                _ => probing(rejected, frame),
            },

            // A split ends when a frame would give all routers the same MAC again.
            (Split { old, .. }, Reply(mac)) if mac == old && elapsed < DUPLICATE_MS => return None,
            (Split { .. }, Claim(mac) | Reply(mac)) => claimed(mac),
            (Split { old, .. }, StrayFrame(mac, LearntBySource)) if mac == old => claimed(old),
            // The old MAC is still alive, so enter the state again to restart its timer.
            (Split { old, .. }, StrayFrame(mac, Stray::Reply | Stray::UnicastNs))
                if mac == old => self,
            (Split { new, .. }, StrayFrame(mac, _)) if mac == new => return None,
            (Split { new, .. }, Timeout) => probing(new, LearntBySource),
            (Split { .. }, SourceRowDeleted) => Following,

            // The general rules, for events that no state-specific rule above has matched.
            (_, Claim(mac) | Reply(mac)) if mac != follower_mac => claimed(mac),
            (_, StrayFrame(mac, frame)) if mac != follower_mac => probing(mac, frame),
            (Following, _) => return None,
            // Remember who sent a multicast NS. If OVN learns that MAC, accept it immediately.
            (_, Solicitation(mac)) if mac != follower_mac => {
                Claimed { mac: follower_mac, ns_sender: Some(mac) }
            }
            (Claimed { ns_sender: Some(ns_sender), .. }, SourceRow(Some(mac)))
                if mac == ns_sender => Following,
            // Accept any other MAC from OVN once it cannot be a late write for an earlier frame.
            (_, SourceRow(mac))
                if mac != self.source_mac() && elapsed >= LATE_WRITE_MS => Following,
            _ => return None,
        })
    }

    /// The transitions from `Probing`, where the stray `frame` advertised `new` and `old` is being
    /// probed. Returns `None` if the event is ignored.
    #[rustfmt::skip]
    fn next_while_probing(
        old: Mac,
        new: Mac,
        frame: Stray,
        event: MacEvent,
        follower_mac: Mac,
    ) -> Option<Self> {
        use MacEvent::{Claim, Reply, Solicitation, SourceRow, SourceRowDeleted, Timeout};
        use MacEvent::{Stray as StrayFrame, Unreachable};
        use State::{Claimed, Kept, Moved, Probing, Split};
        use Stray::{LearntBySource, NsForOtherHost};

        Some(match event {
            // The old MAC has reclaimed the address, so the source returns to it too.
            Claim(mac) | StrayFrame(mac, LearntBySource) if mac == old => {
                Claimed { mac: old, ns_sender: None }
            }
            // The old MAC is still reachable, so the followers keep it.
            Reply(mac) | StrayFrame(mac, _) if mac == old => match frame {
                LearntBySource => Split { old: follower_mac, new },
                _ => Kept { kept: follower_mac, rejected: new, frame },
            },
            // Another MAC has taken over. Keep that one and reject the former owner, which still
            // answers our probe during a graceful handover.
            Claim(mac) | Reply(mac) => Kept { kept: mac, rejected: old, frame: Stray::Reply },
            // Ignore a repeat unless it is stronger evidence than the first frame.
            StrayFrame(mac, next_frame) if mac == new && next_frame <= frame => return None,
            StrayFrame(mac, next_frame) => Probing { old, new: mac, frame: next_frame },
            // The source learnt from the NS, so it would also do so without steering.
            SourceRow(mac) if mac == Some(new) && frame == NsForOtherHost => {
                Probing { old, new, frame: LearntBySource }
            }
            Unreachable => Moved { old, new },
            Solicitation(_) | SourceRow(_) | SourceRowDeleted | Timeout => return None,
        })
    }
}
