//! The nodes and the steps from which the search builds its histories.

use neighsteer_common::ids::Mac;

use super::super::{MODES, Mode, PACKET_INTERVAL_MS};

/// What a machine does for the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Gone,
    /// It replies to ARP or NDP, and drops all traffic.
    Replying,
    /// It replies, and answers traffic without serving, as the former primary of a database does.
    Answering,
    Serving,
    /// It serves, and replies to no ARP or NDP, as while its control plane restarts.
    Busy,
}

/// The frame with which a machine takes or claims the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Silent,
    Announcement,
    /// An announcement that the pod's router misses.
    MissedByPod,
    /// An announcement that all other routers miss.
    MissedByOthers,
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
    /// The same, but the new owner only replies until its service starts, after these milliseconds.
    SlowMove(Notice, Role, u64),
    Owner(Role),
    /// The owner has this role for these milliseconds, and then serves again.
    Interruption(Role, u64),
    Other(Role),
    /// The other machine claims the address and replies for it, but does not serve.
    FalseClaim(Notice),
    /// A proxy starts to reply for the address.
    Proxy,
    /// A second network begins to send, with the row that its router has.
    Join,
    /// A network without a row begins to send, a packet in these milliseconds.
    JoinWithoutRow(u64),
    /// The agent starts or resumes.
    Agent,
}

/// The owner, the other machine and the proxy.
pub(super) type Machines = [(Mac, Role); 3];

/// Steps, each with the time after it in milliseconds.
pub(super) type History = Vec<(Step, u64)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Address {
    Neighbour,
    NextHop,
    /// Another node, for which the followers have static bindings.
    Node,
}

/// What the node sees of the owner's answers. Traffic with answers is TCP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answers {
    Seen,
    /// The traffic is one-way. Virtual MACs look the same to the agent.
    None,
    /// The uplink gives no evidence.
    Offloaded,
}

/// How OVN probes a row in use that nothing refreshes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OvnProbe {
    /// Up to 26.03.1.
    ToAllHosts,
    /// From 26.03.3 on, it asks all hosts only after two unicast probes without a reply.
    UnicastFirst,
}

/// The senders of traffic at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Senders {
    Both,
    /// The host has no entry at first.
    Pod,
    /// The host has an entry, and does not use it.
    PodAndIdleHost,
    Host,
    /// The routers only have their rows.
    Nobody,
}

/// What the agent does until [`Step::Agent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Agent {
    Running,
    /// It sees the frames and the traffic, and neither heals nor steers.
    Paused,
    Absent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Setup {
    pub(super) mode: Mode,
    pub(super) is_ipv6: bool,
    pub(super) address: Address,
    pub(super) answers: Answers,
    pub(super) senders: Senders,
    pub(super) agent: Agent,
    pub(super) ovn_probe: OvnProbe,
}

impl Setup {
    pub(super) fn all(is_ipv6: bool) -> Vec<Self> {
        use Agent::{Absent, Paused, Running};
        use Senders::{Both, Host, Nobody, Pod, PodAndIdleHost};

        let mut kinds = vec![
            (Mode::Steering, Address::Node, Answers::Seen),
            (Mode::Steering, Address::NextHop, Answers::Offloaded),
        ];
        for mode in MODES {
            for address in [Address::Neighbour, Address::NextHop] {
                kinds.extend([Answers::Seen, Answers::None].map(|seen| (mode, address, seen)));
            }
        }
        let mut setups = Vec::new();
        for (mode, address, answers) in kinds {
            let mut uses = vec![(Both, Running), (Pod, Running), (Host, Running)];
            if (address, answers) == (Address::Neighbour, Answers::Seen) {
                uses.push((Nobody, Running));
            }
            // Only the host's entry tells a new agent of earlier frames, and a DPU cannot read it.
            if address != Address::Node && answers != Answers::Offloaded {
                uses.extend([(Pod, Paused), (PodAndIdleHost, Absent)]);
            }
            for (senders, agent) in uses {
                let setup = Self {
                    mode,
                    is_ipv6,
                    address,
                    answers,
                    senders,
                    agent,
                    ovn_probe: OvnProbe::ToAllHosts,
                };
                setups.push(setup);
                // The replies to the host's probes keep a row fresh, so that OVN sends none.
                if (senders, agent) == (Pod, Running) {
                    setups.push(Self {
                        ovn_probe: OvnProbe::UnicastFirst,
                        ..setup
                    });
                }
            }
        }
        setups
    }

    /// Whether TCP gets acknowledgements from a machine with `role`.
    pub(super) fn acknowledges(self, role: Role) -> bool {
        self.answers != Answers::None && ![Role::Gone, Role::Replying].contains(&role)
    }

    /// Whether a follower without a row uses the source's, and the agent sees if that gets answers.
    fn has_shared_lookup(self, is_running: bool) -> bool {
        (self.mode, self.address, is_running) == (Mode::Steering, Address::Neighbour, true)
    }

    /// The steps that are possible while the agent is `running` or not.
    pub(super) fn steps(self, is_running: bool) -> Vec<Step> {
        use Role::{Answering, Busy, Gone, Replying, Serving};

        let mut frames = vec![Notice::Announcement, Notice::Request];
        if self.mode == Mode::FanOut || !is_running {
            frames.extend([Notice::MissedByPod, Notice::MissedByOthers]);
        } else if self.is_ipv6 {
            frames.push(Notice::UnicastNs);
        }
        let mut formers = vec![Gone, Replying];
        // A node that answers at its former MAC still serves.
        if self.answers == Answers::Seen && self.address != Address::Node {
            formers.push(Answering);
        }

        let mut steps = vec![Step::Proxy];
        steps.extend([Gone, Replying, Serving].map(Step::Owner));
        steps.extend([(Gone, 12_000), (Busy, 20_000)].map(|(it, ms)| Step::Interruption(it, ms)));
        steps.extend(formers.iter().copied().map(Step::Other));
        steps.extend(frames.iter().copied().map(Step::FalseClaim));
        for notice in frames.into_iter().chain([Notice::Silent]) {
            steps.extend(formers.iter().map(|former| Step::Move(notice, *former)));
            // Only traffic shows whether a service has started.
            let former = formers[formers.len() - 1];
            steps.extend(match notice {
                _ if self.answers != Answers::Seen => None,
                Notice::Silent => Some(Step::SlowMove(notice, Gone, 15_000)),
                // OVN probes a row within that time.
                Notice::Announcement => Some(Step::SlowMove(notice, former, 110_000)),
                _ => Some(Step::SlowMove(notice, former, 15_000)),
            });
        }
        match self.senders {
            Senders::Pod if self.has_shared_lookup(is_running) => {
                steps.extend([Step::Join, Step::JoinWithoutRow(PACKET_INTERVAL_MS)]);
            }
            Senders::Pod => steps.push(Step::Join),
            Senders::Nobody => steps.push(Step::JoinWithoutRow(5_000)),
            _ => {}
        }
        if !is_running {
            steps.push(Step::Agent);
        }
        steps
    }
}
