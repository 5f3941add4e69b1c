//! Which unanswered TCP SYNs and echo requests are evidence of a silent host.
//!
//! A firewall drops some ports and some senders, and answers ARP; so does a switch for a host that has stopped. What
//! tells them apart is whether the same attempt had an answer before.

use std::{collections::BTreeMap, net::IpAddr};

use super::{Attempts, RequestTable};
use crate::{
    base::time::Millis,
    ids::Mac,
    model::gateway::{Gateway, Role},
};

/// An answer may cross an attempt by this long, ms.
const CROSSING_MS: u64 = 1_000;

/// An address that this node has sent attempts to, as the eBPF program has counted them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Destination {
    /// All since its last packet: none if the last one has an answer.
    pub all: Attempts,
    /// Those for a port or an echo that has answered this sender before: their number, the first and the last.
    pub expected: (u64, Millis, Millis),
    /// Whether echo requests are among all.
    pub has_echoes: bool,
}

/// The destinations of one uplink, of which the program keeps a bounded number.
#[derive(Clone, Debug, Default)]
pub struct Destinations {
    read: Vec<Destination>,
    /// When the uplink's carrier was last in doubt, and what had been counted by then.
    ignored: (Millis, BTreeMap<IpAddr, Destination>),
}

impl Destinations {
    /// Takes a reading.
    pub fn read(&mut self, destinations: Vec<Destination>) {
        self.read = destinations;
    }

    /// Leaves out all attempts so far from now on.
    pub fn ignore_until(&mut self, now: Millis) {
        let counted = self.read.iter().map(|read| (read.all.address, *read));
        self.ignored = (now, counted.collect());
    }

    /// When the last attempt left that has an answer.
    #[must_use]
    pub fn last_answered(&self) -> Option<Millis> {
        self.answered().map(|attempts| attempts.last).max()
    }

    fn answered(&self) -> impl Iterator<Item = &Attempts> {
        let all = self.read.iter().map(|read| &read.all);
        all.filter(|attempts| attempts.count == 0)
    }

    /// The attempts that a firewall does not explain. [`Attempts::has_answered`] says whether the same ones were
    /// answered before; otherwise ARP or NDP must agree.
    #[must_use]
    pub fn evidence(
        &self,
        gateway: &Gateway,
        requests: Option<&RequestTable>,
        now: Millis,
    ) -> Vec<Attempts> {
        let forwarded = self.forwarded(gateway);
        let mut evidence = Vec::new();
        for read in self.read.iter().filter(|read| read.all.count > 0) {
            let address = read.all.address;
            let role = gateway.role(address);
            let before = self.ignored.1.get(&address);
            let expected = self.clipped(read.expected(), before.map(Destination::expected));
            let all = self.clipped(read.all, before.map(|before| before.all));
            let others = all.filter(|_| {
                // Its next hop is judged by that one's requests.
                role == Role::Remote
                    || requests.is_some_and(|requests| requests.is_unanswered(address, now))
                    // Of a host that has never sent a packet, no filter is known. Most hosts answer a ping.
                    || (read.has_echoes && !read.all.has_answered)
            });
            let others = others.map(|attempts| Attempts {
                has_answered: false,
                ..attempts
            });
            let is_forwarding = |attempts: &Attempts| {
                let last = forwarded.get(&(attempts.mac, address.is_ipv4()));
                matches!(role, Role::Remote | Role::NextHop)
                    && last.is_some_and(|last| last.since(attempts.first) > CROSSING_MS)
            };
            let candidates = expected.into_iter().chain(others);
            evidence.extend(candidates.filter(|attempts| !is_forwarding(attempts)));
        }
        evidence
    }

    /// When a remote address last answered what was sent to a MAC, by family. That answer may come from another MAC:
    /// VRRP routers and pairs of switches send from their own.
    fn forwarded(&self, gateway: &Gateway) -> BTreeMap<(Mac, bool), Millis> {
        let mut forwarded = BTreeMap::new();
        for attempts in self.answered() {
            if gateway.role(attempts.address) == Role::Remote {
                let last = forwarded.entry((attempts.mac, attempts.address.is_ipv4()));
                let last: &mut Millis = last.or_default();
                *last = attempts.last.max(*last);
            }
        }
        forwarded
    }

    /// Attempts without the ignored ones, of which `before` has the number.
    fn clipped(&self, attempts: Attempts, before: Option<Attempts>) -> Option<Attempts> {
        let since = self.ignored.0;
        let before = before.filter(|before| before.first == attempts.first);
        let count = (attempts.count).saturating_sub(before.map_or(0, |before| before.count));
        (count > 0).then(|| Attempts {
            count,
            first: attempts.first.max(since),
            silent_since: attempts.silent_since.map(|silent| silent.max(since)),
            ..attempts
        })
    }
}

impl Destination {
    const fn expected(&self) -> Attempts {
        let (count, first, last) = self.expected;
        Attempts {
            count,
            first,
            last,
            has_answered: true,
            ..self.all
        }
    }
}
