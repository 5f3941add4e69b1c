//! Finds the next hops behind a MAC, and says when each is due for its periodic probe.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use neighsteer_common::ids::Mac;

use super::inputs::{Path, View};
use crate::{base::time::Millis, model::constants::BINDING_AGE_MS};

/// How long next-hop MACs are cached, and the shortest time between two scans for due probes.
const CACHE_MS: u64 = 500;

#[derive(Clone, Debug, Default)]
pub(super) struct NextHops {
    /// The interval between the probes of a next hop. `None` while healing is off.
    pub(super) interval_ms: Option<u64>,
    /// Next hops, indexed by the MACs that routers use to reach them.
    by_mac: BTreeMap<Mac, BTreeSet<IpAddr>>,
    by_mac_expiry: Millis,
    /// When each next hop last changed its MAC.
    changed_at: BTreeMap<IpAddr, Millis>,
    /// When each next hop is due for a probe.
    due: BTreeMap<IpAddr, Millis>,
    /// When to look for due probes and new next hops.
    scan_at: Millis,
}

impl NextHops {
    pub(super) fn new(interval_ms: Option<u64>) -> Self {
        Self {
            interval_ms,
            ..Self::default()
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.due.keys().copied()
    }

    pub(super) fn contains(&self, ip: IpAddr) -> bool {
        self.due.contains_key(&ip)
    }

    pub(super) fn has_mac(&self, ip: IpAddr, mac: Mac) -> bool {
        self.by_mac.get(&mac).is_some_and(|hops| hops.contains(&ip))
    }

    /// Whether `mac` belongs to a next hop other than `ip`. A next hop that has just changed its MAC
    /// may have moved together with `ip`.
    pub(super) fn is_other_router(&self, ip: IpAddr, mac: Mac) -> bool {
        let mut hops = self.by_mac.get(&mac).into_iter().flatten();
        hops.any(|hop| *hop != ip && !self.changed_at.contains_key(hop))
    }

    /// Returns the path whose traffic counts for the MAC of `path`. A next hop must forward: a former
    /// one may still answer packets for its own address.
    pub(super) fn deciding_path(
        &self,
        ip: IpAddr,
        path: Path,
        view: &impl View,
        now: Millis,
    ) -> Path {
        let (_, mac) = path;
        if !self.contains(ip) {
            return path;
        }
        let routed = Some(path).filter(|(destination, _)| *destination != ip);
        let mut paths = routed.into_iter().chain([routed_path(ip, mac), (ip, mac)]);
        paths
            .find(|path| view.traffic(*path).is_some_and(|seen| seen.is_in_use(now)))
            .unwrap_or(path)
    }

    pub(super) fn refresh_macs(&mut self, view: &impl View, now: Millis) {
        if now < self.by_mac_expiry {
            return;
        }
        self.by_mac_expiry = now.after(CACHE_MS);
        let before = mem::take(&mut self.by_mac);
        for hop in view.next_hops() {
            for mac in view.macs_in_use(hop) {
                self.by_mac.entry(mac).or_default().insert(hop);
            }
        }

        self.changed_at
            .retain(|_, at| now.since(*at) < 2 * BINDING_AGE_MS);
        for (mac, hops) in before {
            for hop in hops {
                let has_other_mac = || view.macs_in_use(hop).iter().any(|other| *other != mac);
                if !self.has_mac(hop, mac) && has_other_mac() {
                    self.changed_at.insert(hop, now);
                }
            }
        }
    }

    /// Returns the next hops through which the traffic on a routed path goes.
    pub(super) fn on_path(&self, (destination, mac): Path) -> Vec<IpAddr> {
        let hops = self.by_mac.get(&mac).into_iter().flatten().copied();
        let (same_family, other_family): (Vec<_>, Vec<_>) =
            hops.partition(|hop| hop.is_ipv4() == destination.is_ipv4());
        // OVN can route IPv4 through an IPv6 next hop.
        if same_family.is_empty() {
            other_family
        } else {
            same_family
        }
    }

    /// Returns the paths on which the routers send to `hop` at `mac`.
    pub(super) fn paths(&self, (hop, mac): Path) -> impl Iterator<Item = Path> {
        [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
            .map(|destination: IpAddr| (destination, mac))
            .into_iter()
            .filter(move |path| self.on_path(*path).contains(&hop))
            .chain([(hop, mac)])
    }

    /// Restarts the interval of `ip`, if it is a next hop.
    pub(super) fn postpone(&mut self, ip: IpAddr, now: Millis) {
        if let (Some(due), Some(interval_ms)) = (self.due.get_mut(&ip), self.interval_ms) {
            // Vary the interval by a tenth, so that nodes which share a gateway drift apart.
            let random = now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            *due = now.after(interval_ms - interval_ms / 10 + random % (interval_ms / 5 + 1));
        }
    }

    /// Restarts the interval of `ip` after it has got another MAC. Like Linux, probes that MAC early.
    pub(super) fn on_moved(&mut self, ip: IpAddr, now: Millis) {
        if let (Some(due), Some(interval_ms)) = (self.due.get_mut(&ip), self.interval_ms) {
            *due = now.after(interval_ms / 2);
        }
    }

    /// Reads the next hops again if it is time to, and returns those that are due. Each stays due
    /// until it is [postponed](Self::postpone).
    pub(super) fn scan(&mut self, view: &impl View, now: Millis) -> Vec<IpAddr> {
        let Some(interval_ms) = self.interval_ms.filter(|_| self.scan_at <= now) else {
            return Vec::new();
        };
        let previous = mem::take(&mut self.due);
        for hop in view.next_hops() {
            let due = previous.get(&hop).copied();
            self.due.insert(hop, due.unwrap_or(now.after(interval_ms)));
        }
        self.refresh_macs(view, now);

        let look_for_new_hops_at = now.after(interval_ms / 5);
        let earliest = self
            .due
            .values()
            .copied()
            .fold(look_for_new_hops_at, Millis::min);
        self.scan_at = earliest.max(now.after(CACHE_MS));
        let due = self.due.iter().filter(|(_, due)| **due <= now);
        due.map(|(hop, _)| *hop).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.interval_ms.map(|_| self.scan_at)
    }
}

/// The path of the traffic that is routed through `mac`, in the family of `ip`.
pub(super) const fn routed_path(ip: IpAddr, mac: Mac) -> Path {
    match ip {
        IpAddr::V4(_) => (IpAddr::V4(Ipv4Addr::UNSPECIFIED), mac),
        IpAddr::V6(_) => (IpAddr::V6(Ipv6Addr::UNSPECIFIED), mac),
    }
}
