//! Tells whether the IP packets that this node sends to a MAC are answered.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    model::gateway::{Gateway, Role},
    neighbours::{Path, Traffic},
};

use super::Destinations;

/// The IP traffic on an uplink. A path is read only when a check needs it.
pub struct IpTraffic<'a> {
    read_path: &'a dyn Fn(Path) -> Option<Traffic>,
    /// The last TCP SYN or ping on each path whose answer came from another MAC, and that MAC.
    indirect_answers: BTreeMap<Path, (Millis, Mac)>,
}

impl<'a> IpTraffic<'a> {
    /// Combines the eBPF program's paths with its record of TCP SYNs and pings.
    #[must_use]
    pub fn new(
        read_path: &'a dyn Fn(Path) -> Option<Traffic>,
        destinations: &Destinations,
        gateway: &Gateway,
    ) -> Self {
        let mut indirect_answers = BTreeMap::new();
        for destination in destinations.answering_destinations() {
            let attempts = destination.all;
            if let Some(sender) = destination.answered_by.filter(|mac| *mac != attempts.mac) {
                let address = match gateway.role(attempts.address) {
                    Role::Remote => all_remote(attempts.address),
                    _ => attempts.address,
                };
                let answer = (attempts.last, sender);
                let latest = indirect_answers
                    .entry((address, attempts.mac))
                    .or_insert(answer);
                *latest = answer.max(*latest);
            }
        }
        Self {
            read_path,
            indirect_answers,
        }
    }

    /// Returns the traffic on a path, or `None` if no packet is known to have taken it.
    pub(crate) fn on(&self, path: Path) -> Option<Traffic> {
        (self.read_path)(path).filter(|traffic| *traffic != Traffic::default())
    }

    /// Whether the uplink gives evidence, and no packet has taken the path after `since`.
    pub(crate) fn is_unused(&self, path: Path, since: Millis) -> bool {
        (self.read_path)(path).is_some_and(|traffic| traffic.sent_at <= since)
    }

    /// Returns when another MAC last answered a TCP SYN or ping on the path, and that MAC. A router
    /// with a virtual MAC answers in this way, so its path always looks silent.
    pub(crate) fn indirect_answer(&self, path: Path) -> Option<(Millis, Mac)> {
        self.indirect_answers.get(&path).copied()
    }
}

impl fmt::Debug for IpTraffic<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IpTraffic").finish_non_exhaustive()
    }
}

/// Returns the address that stands for all off-link destinations of a family in a [`Path`].
pub(crate) const fn all_remote(family_of: IpAddr) -> IpAddr {
    match family_of {
        IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    }
}
