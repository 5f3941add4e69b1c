//! Generates the episodes in which two MACs reply for an address, and only one of them serves. The
//! reply to a probe of the other overwrites the right MAC in the routers and in the host.

use super::{Generator, ONE_CONNECTION};
use crate::twins::history::{
    Address, AgentStep, FrameKind, HOST_NETWORK, MacKind, Networks, Owner, Refusal, SOURCE, Step,
};

/// Long enough for the agent to heal a plain move.
const HEALING_SECONDS: u8 = 4;
/// Long enough for the agent's first checks, and for the host's own probe after 5 s.
const WATCHED_SECONDS: u8 = 7;
/// How long a new holder's service may take to start.
const STARTUP_SECONDS: u8 = 15;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Handover {
    /// The new holder announces the address, and some routers miss that.
    MissedAnnouncement,
    /// The same while the agent is away, and the source is among these routers.
    BeforeAgent,
    /// Some routers miss it, and the new holder serves only later. The former one still answers.
    SlowStart,
    /// The new holder only resolves the node, from which not all routers learn.
    Request,
    /// The address moves silently, and the former holder comes back later.
    Return,
}

impl Generator {
    /// Adds one such episode, for `preferred` or a gateway. Returns the address.
    pub(super) fn add_former_holder(&mut self, preferred: Address) -> Address {
        use Handover::{BeforeAgent, MissedAnnouncement, Request, Return, SlowStart};
        let handover = self.one_of(&[MissedAnnouncement, BeforeAgent, SlowStart, Request, Return]);
        let address = if self.percent_chance(30) {
            self.one_of(&[Address::Gateway4, Address::Gateway6])
        } else {
            preferred
        };
        let mut senders: Networks = (0..3).map(|_| self.rng.u8(..=self.udns)).collect();
        if self.percent_chance(75) {
            senders.insert(HOST_NETWORK);
        }
        let ping = Step::Ping(address, senders.clone(), ONE_CONNECTION);
        let talk = |seconds| Step::PingFor(address, senders.clone(), seconds);

        let mut former = Owner::with_defaults(self.other_host(address));
        let has_virtual_macs = !address.is_peer() && self.percent_chance(20);
        if has_virtual_macs {
            former.mac = MacKind::VirtualMac;
        }
        self.push(Step::Move(address, former));
        self.push(Step::Send(address, former.host, FrameKind::Announcement));
        self.push(ping.clone());
        self.push(talk(1));

        let mut holder = Owner::with_defaults(self.other_host(address));
        if has_virtual_macs {
            holder.mac = MacKind::SecondVirtualMac;
        }
        if handover == Return {
            self.push(Step::Move(address, holder));
            self.push(talk(HEALING_SECONDS));
            // Without the agent, the node finds the holder only once its rows have expired.
            self.push(Step::ExpireRows(address, (0..=self.udns).collect()));
            self.push(ping);
            self.push(Step::Share(address, former));
        } else {
            self.push(Step::Share(address, holder));
        }
        self.push(Step::Hang(address, former.host));
        if handover == SlowStart {
            self.push(Step::Refuse(address, former.host, Refusal::WrongAnswers));
        } else if self.percent_chance(30) {
            let refusal = self.one_of(&[Refusal::Resets, Refusal::IcmpErrors]);
            self.push(Step::Refuse(address, former.host, refusal));
        }
        match handover {
            MissedAnnouncement => {
                let mut routers = self.random_networks();
                routers.extend(senders.range(..HOST_NETWORK).next_back());
                self.push(Step::MissAnnouncement(address, holder.host, routers));
            }
            BeforeAgent => {
                let step = self.one_of(&[AgentStep::Pause, AgentStep::Cleanup]);
                self.push(Step::Agent(step));
                self.push(Step::MissAnnouncement(
                    address,
                    holder.host,
                    [SOURCE].into(),
                ));
                self.ensure_agent_running();
            }
            SlowStart => {
                self.push(Step::Hang(address, holder.host));
                let routers = senders.range(..HOST_NETWORK).take(1).copied().collect();
                self.push(Step::MissAnnouncement(address, holder.host, routers));
                self.push(talk(STARTUP_SECONDS));
                self.push(Step::Share(address, holder));
            }
            Request => self.push(Step::Send(address, holder.host, FrameKind::RequestForNode)),
            Return => {}
        }
        self.push(talk(WATCHED_SECONDS));

        // Bring both labs to the same state again.
        self.push(Step::Leave(address, former.host));
        self.push(Step::Send(address, holder.host, FrameKind::Announcement));
        // A stray frame must not count as another announcement that some routers have missed.
        if handover == MissedAnnouncement && self.percent_chance(50) {
            self.send_stray_request(address, holder);
        }
        address
    }
}
