//! The nodes and the steps from which the search builds its histories.

use super::super::{MODES, Mode};

/// What a machine does for the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Gone,
    /// It replies to ARP or NDP, and drops all traffic.
    Replying,
    Serving,
}

/// The frame with which a machine takes or claims the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Silent,
    Announcement,
    /// An announcement that the last router misses.
    MissedAnnouncement,
    /// A request for the node, from which only the host and the source learn.
    Request,
    /// A unicast NS, from which only the host learns.
    UnicastNs,
}

/// Two machines take turns as the *owner* of the address, and only the owner can serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The other machine becomes the owner, and the former owner gets this role.
    Move(Notice, Role),
    Owner(Role),
    Other(Role),
    /// The other machine claims the address and replies for it, but does not serve.
    FalseClaim(Notice),
    /// A proxy starts to reply for the address.
    Proxy,
}

/// Steps, each with the time after it in milliseconds.
pub(super) type History = Vec<(Step, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Address {
    Neighbour,
    NextHop,
    /// Another node, for which the followers have static bindings.
    Node,
}

/// What the node sees of the owner's answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answers {
    Seen,
    /// The address has virtual MACs, or the traffic is one-way.
    FromOtherMac,
    /// The uplink gives no evidence.
    Offloaded,
}

/// The senders of traffic. A host without traffic has no entry at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Senders {
    Both,
    Pod,
    Host,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) mode: Mode,
    pub(super) is_ipv6: bool,
    pub(super) address: Address,
    pub(super) answers: Answers,
    pub(super) senders: Senders,
}

impl Setup {
    pub(super) fn all(is_ipv6: bool) -> Vec<Self> {
        let mut kinds = vec![
            (Mode::Steering, Address::Node, Answers::Seen),
            (Mode::Steering, Address::NextHop, Answers::Offloaded),
        ];
        for mode in MODES {
            for address in [Address::Neighbour, Address::NextHop] {
                kinds.extend(
                    [Answers::Seen, Answers::FromOtherMac].map(|seen| (mode, address, seen)),
                );
            }
        }
        let with_senders = |(mode, address, answers)| {
            [Senders::Both, Senders::Pod, Senders::Host].map(|senders| Self {
                mode,
                is_ipv6,
                address,
                answers,
                senders,
            })
        };
        kinds.into_iter().flat_map(with_senders).collect()
    }

    pub(super) fn steps(self) -> Vec<Step> {
        use Role::{Gone, Replying, Serving};

        let mut frames = vec![Notice::Announcement, Notice::Request];
        match self.mode {
            Mode::FanOut => frames.push(Notice::MissedAnnouncement),
            Mode::Steering if self.is_ipv6 => frames.push(Notice::UnicastNs),
            Mode::Steering => {}
        }
        let mut steps = vec![Step::Proxy];
        steps.extend([Gone, Replying, Serving].map(Step::Owner));
        steps.extend([Gone, Replying].map(Step::Other));
        steps.extend(frames.iter().copied().map(Step::FalseClaim));
        for notice in frames.into_iter().chain([Notice::Silent]) {
            steps.extend([Gone, Replying].map(|former| Step::Move(notice, former)));
        }
        steps
    }
}
