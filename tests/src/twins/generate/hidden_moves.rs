//! Generates the episodes in which the traffic hides a move, or fakes one. No host announces
//! anything before the pods have talked for a while.
//!
//! About a third of the generated histories have such a move. Written histories also assert that it
//! heals in time: within 3 s after `proxy`, 5 s after `hang` or `refuse`, and 35 s for a virtual MAC. Only
//! pings are timed, so with `resets` a host answers each ping with a TCP reset.

use super::{Generator, ONE_CONNECTION};
use crate::twins::history::{Address, FrameKind, MacKind, Networks, Owner, Refusal, SOURCE, Step};

/// Long enough for the agent to check a silent MAC, and to heal a plain move.
const SHORT_TALK_SECONDS: u8 = 3;
/// Long enough for the Linux host to leave a MAC.
const LONG_TALK_SECONDS: u8 = 12;
/// How long nobody uses a server before it is replaced.
const IDLE_SECONDS: u8 = 3;
/// The first query may be lost, and the second must not be.
const QUERIES: u8 = 2;

#[derive(Clone, Copy, PartialEq, Eq)]
enum HiddenMove {
    /// The owner hangs, or the gateway loses its upstream, before the move.
    Hung,
    /// The former owner refuses the traffic.
    Refused,
    /// The gateway gets another virtual MAC.
    VirtualMac,
    /// The former gateway still delivers other traffic.
    Delivering,
    /// Nothing moves: a proxy answers for the owner while that is away, and refuses the traffic.
    StandIn,
}

impl Generator {
    /// Replaces a server that only the default network has used. A UDN then queries it rarely.
    pub(super) fn replace_rarely_used_server(&mut self, address: Address) {
        let first = Owner::with_defaults(self.other_host(address));
        self.push(Step::Move(address, first));
        self.push(Step::Send(address, first.host, FrameKind::Announcement));
        self.push(Step::Ping(address, [SOURCE].into(), ONE_CONNECTION));
        self.push(Step::Wait(IDLE_SECONDS));
        let second = Owner::with_defaults(self.other_host(address));
        self.push(Step::Move(address, second));
        let udn = self.rng.u8(1..=self.udns);
        self.push(Step::ExpireRows(address, [udn].into()));
        self.push(Step::Query(address, [udn].into(), QUERIES));
        self.push(Step::Send(address, second.host, FrameKind::Announcement));
    }

    /// Adds one such episode, for `preferred` if that fits. Returns the address.
    pub(super) fn add_hidden_move(&mut self, preferred: Address, rows_expire: bool) -> Address {
        use HiddenMove::{Delivering, Hung, Refused, StandIn, VirtualMac};
        let mut kinds = vec![Hung, Refused, VirtualMac, Delivering];
        // OVN's own broadcasts would give the proxy's MAC to either lab, by chance.
        if !rows_expire {
            kinds.push(StandIn);
        }
        let kind = self.one_of(&kinds);
        let hides_silence = matches!(kind, VirtualMac | Delivering);
        let address = if hides_silence || preferred.is_peer() || self.percent_chance(25) {
            self.one_of(&[Address::Gateway4, Address::Gateway6])
        } else {
            preferred
        };
        let networks: Networks = (0..2).map(|_| self.rng.u8(..=self.udns)).collect();
        let talk = |seconds| Step::PingFor(address, networks.clone(), seconds);

        let mut first = Owner::with_defaults(self.other_host(address));
        if kind == VirtualMac {
            first.mac = MacKind::VirtualMac;
        }
        self.push(Step::Move(address, first));
        self.push(Step::Send(address, first.host, FrameKind::Announcement));
        self.push(talk(1));

        let other = self.other_host(address);
        let refusal = self.one_of(&[Refusal::Resets, Refusal::IcmpErrors]);
        let mut last = Owner::with_defaults(other);
        match kind {
            Hung => {
                self.push(Step::Hang(address, first.host));
                self.push(talk(SHORT_TALK_SECONDS));
            }
            Refused => self.push(Step::Refuse(address, first.host, refusal)),
            VirtualMac => last.mac = MacKind::SecondVirtualMac,
            Delivering => self.push(Step::Deliver(address, first.host)),
            StandIn => {
                self.push(Step::Leave(address, first.host));
                self.push(Step::Proxy(address, other));
                self.push(Step::Refuse(address, other, refusal));
                self.push(talk(SHORT_TALK_SECONDS));
                last = first;
            }
        }
        self.push(Step::Move(address, last));
        let is_long = hides_silence && self.percent_chance(50);
        self.push(talk(if is_long {
            LONG_TALK_SECONDS
        } else {
            SHORT_TALK_SECONDS
        }));

        // Bring both labs to the same state again.
        match kind {
            Refused | Delivering => self.push(Step::Leave(address, first.host)),
            StandIn => self.push(Step::Leave(address, other)),
            Hung | VirtualMac => {}
        }
        self.push(Step::Send(address, last.host, FrameKind::Announcement));
        address
    }
}
