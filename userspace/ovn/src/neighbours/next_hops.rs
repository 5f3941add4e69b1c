//! Finds the next hops behind a MAC, and probes each next hop in use that has not replied for an
//! interval. That needs no evidence of silence, so it also finds a move that traffic hides.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use super::{
    Class, NeighbourTable, Path, Probe, Rank, Trigger, Update, View,
    entry::{DISTURBING_PAUSE_MS, HISTORY_MS, RECENT_MS},
    outputs::SLOW_RETRANSMIT_MS,
    states::State,
};
use crate::{base::time::Millis, ids::Mac, model::constants::BINDING_AGE_MS};

/// How long next-hop MACs are cached, and the shortest time between two scans for due probes.
const CACHE_MS: u64 = 500;
/// With this many copies, one reply takes about all of Open vSwitch's 4,096 resubmits.
const COPIES_AT_RESUBMIT_LIMIT: usize = 60;

#[derive(Clone, Debug, Default)]
pub(super) struct NextHops {
    /// Next hops, indexed by the MACs that routers use to reach them.
    by_mac: BTreeMap<Mac, BTreeSet<IpAddr>>,
    by_mac_expiry: Millis,
    /// The last MAC of each next hop that had forwarded traffic when it left the rows, and when.
    previous: BTreeMap<IpAddr, (Mac, Millis)>,
    /// When each next hop last changed its MAC.
    changed_at: BTreeMap<IpAddr, Millis>,
    /// When each next hop is due for a probe.
    due: BTreeMap<IpAddr, Millis>,
    /// When to look for due probes and new next hops.
    pub(super) scan_at: Millis,
}

impl NextHops {
    pub(super) fn has_mac(&self, ip: IpAddr, mac: Mac) -> bool {
        self.by_mac.get(&mac).is_some_and(|hops| hops.contains(&ip))
    }

    /// Whether `mac` belongs to a next hop other than `ip`. A next hop that has just changed its MAC
    /// may have moved together with `ip`.
    pub(super) fn is_other_router(&self, ip: IpAddr, mac: Mac) -> bool {
        let mut hops = self.by_mac.get(&mac).into_iter().flatten();
        hops.any(|hop| *hop != ip && !self.changed_at.contains_key(hop))
    }

    pub(super) fn previous_mac(&self, hop: IpAddr) -> Option<Mac> {
        self.previous.get(&hop).map(|(mac, _)| *mac)
    }

    pub(super) fn forget_previous_mac(&mut self, hop: IpAddr) {
        self.previous.remove(&hop);
    }

    /// Returns the path by which the MAC of `path` is judged. A next hop must forward: a former one
    /// may still answer packets for its own address.
    pub(super) fn deciding_path(
        &self,
        ip: IpAddr,
        path: Path,
        view: &impl View,
        now: Millis,
    ) -> Path {
        let (_, mac) = path;
        if !self.due.contains_key(&ip) {
            return path;
        }
        let routed = Some(path).filter(|(destination, _)| *destination != ip);
        let mut paths = routed.into_iter().chain([routed_path(ip, mac), (ip, mac)]);
        paths
            .find(|path| view.traffic(*path).is_some_and(|seen| seen.is_in_use(now)))
            .unwrap_or(path)
    }

    fn refresh_macs(&mut self, view: &impl View, now: Millis) {
        if now < self.by_mac_expiry {
            return;
        }
        self.by_mac_expiry = now.after(CACHE_MS);
        let before = std::mem::take(&mut self.by_mac);
        for hop in view.next_hops() {
            for mac in view.macs_in_use(hop) {
                self.by_mac.entry(mac).or_default().insert(hop);
            }
        }

        self.previous
            .retain(|_, (_, at)| now.since(*at) < HISTORY_MS);
        self.changed_at.retain(|_, at| now.since(*at) < HISTORY_MS);
        for (mac, hops) in before {
            for hop in hops {
                if self.has_mac(hop, mac) {
                    continue;
                }
                if view.macs_in_use(hop).iter().any(|other| *other != mac) {
                    self.changed_at.insert(hop, now);
                }
                if view
                    .traffic(routed_path(hop, mac))
                    .is_some_and(|seen| seen.answers > 0)
                {
                    self.previous.insert(hop, (mac, now));
                }
            }
        }
    }

    /// Returns the next hops through which the traffic on a routed path goes.
    fn on_path(&self, (destination, mac): Path) -> Vec<IpAddr> {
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
}

/// The path of the traffic that is routed through `mac`, in the family of `ip`.
pub(super) const fn routed_path(ip: IpAddr, mac: Mac) -> Path {
    match ip {
        IpAddr::V4(_) => (IpAddr::V4(Ipv4Addr::UNSPECIFIED), mac),
        IpAddr::V6(_) => (IpAddr::V6(Ipv6Addr::UNSPECIFIED), mac),
    }
}

impl NeighbourTable {
    /// Returns the neighbours that the routers reach at the path's MAC: the destination itself, or
    /// else next hops. The result is empty if no router uses that MAC, as when only the host does.
    pub fn neighbours_on_path(&mut self, path: Path, view: &impl View, now: Millis) -> Vec<IpAddr> {
        self.next_hops.refresh_macs(view, now);
        let (ip, mac) = path;
        if !ip.is_unspecified() && view.macs_in_use(ip).contains(&mac) {
            return vec![ip];
        }
        self.next_hops.on_path(path)
    }

    pub(crate) fn is_next_hop(&self, ip: IpAddr) -> bool {
        self.next_hops.due.contains_key(&ip)
    }

    /// Returns the addresses whose frames matter although no probe is running: next hops, and
    /// addresses with a decision or a replaced MAC.
    pub(crate) fn watched_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let active = self
            .entries
            .iter()
            .filter(|(_, entry)| !entry.is_idle())
            .map(|(ip, _)| *ip);
        self.next_hops.due.keys().copied().chain(active)
    }

    /// Restarts the interval of `ip`, if it is a next hop.
    pub(super) fn postpone_next_hop(&mut self, ip: IpAddr, now: Millis) {
        if let (Some(due), Some(interval_ms)) = (self.next_hops.due.get_mut(&ip), self.interval_ms)
        {
            // Vary the interval by a tenth, so that nodes which share a gateway drift apart.
            let random = now.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            *due = now.after(interval_ms - interval_ms / 10 + random % (interval_ms / 5 + 1));
        }
    }

    /// Requests a probe for each next hop that is due.
    pub(super) fn probe_next_hops(&mut self, view: &impl View, now: Millis) {
        let Some(interval_ms) = self.interval_ms.filter(|_| self.next_hops.scan_at <= now) else {
            return;
        };
        let mut previous = std::mem::take(&mut self.next_hops.due);
        let mut due_hops = Vec::new();
        for hop in view.next_hops() {
            let due = previous.remove(&hop).unwrap_or(now.after(interval_ms));
            self.next_hops.due.insert(hop, due);
            if due <= now {
                due_hops.push(hop);
            }
        }

        self.next_hops.refresh_macs(view, now);
        for hop in due_hops {
            // If the routers disagree, their MACs take turns, unless one ranks below another.
            let last_checked = self.entries.get(&hop).and_then(|entry| entry.last_check);
            let macs = view.macs_in_use(hop);
            let mac = macs
                .iter()
                .copied()
                .filter(|mac| self.needs_check((hop, *mac), interval_ms, view, now))
                .min_by_key(|mac| {
                    (
                        macs.len() > 1 && !self.has_better_mac((hop, *mac), view, now),
                        last_checked.is_some_and(|check| *mac <= check.mac),
                    )
                });
            match mac {
                // The interval restarts when the probe is sent. Until then, each scan requests it.
                Some(mac) => self.probe_next_hop((hop, mac), view, now),
                None => self.postpone_next_hop(hop, now),
            }
        }

        let earliest = self.next_hops.due.values().copied().min();
        let look_for_new_hops_at = now.after(interval_ms / 5);
        self.next_hops.scan_at = earliest
            .map_or(look_for_new_hops_at, |at| at.min(look_for_new_hops_at))
            .max(now.after(CACHE_MS));
    }

    /// Whether the MAC of a due next hop is in use, and a probe would not cost too much.
    fn needs_check(
        &self,
        (hop, mac): Path,
        interval_ms: u64,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let is_recent = |at| now.since(at) < interval_ms.max(RECENT_MS);
        let traffic = || {
            let routed = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
                .map(|destination: IpAddr| (destination, mac))
                .into_iter()
                .filter(|path| self.next_hops.on_path(*path).contains(&hop));
            routed.chain([(hop, mac)]).map(|path| view.traffic(path))
        };
        // Without evidence, any next hop with a row may be in use.
        if !traffic().any(|seen| seen.is_none_or(|seen| is_recent(seen.sent_at))) {
            return false;
        }

        let entry = self.entries.get(&hop).copied().unwrap_or_default();
        let is_costly =
            entry.is_disturbed_by_checks() || view.copies_per_reply() >= COPIES_AT_RESUBMIT_LIMIT;
        let is_answered = || {
            traffic().any(|seen| {
                seen.and_then(|seen| seen.answered_at)
                    .is_some_and(is_recent)
            })
        };
        let pause_ms = match is_costly && entry.failed_at(mac).is_none() {
            false => 0,
            true if is_answered() => BINDING_AGE_MS,
            true => DISTURBING_PAUSE_MS,
        };
        // MACs that take turns share the pause, and each turn can be an interval late.
        let pause_ms = match view.macs_in_use(hop).len() {
            0 | 1 => pause_ms,
            _ => (pause_ms / 2).saturating_sub(interval_ms),
        };
        entry
            .last_check
            .is_none_or(|check| now.since(check.at) >= pause_ms)
    }

    /// Requests a probe of a next hop, whatever its traffic.
    pub(crate) fn probe_next_hop(&mut self, (hop, mac): Path, view: &impl View, now: Millis) {
        let mut probe = Probe::new((hop, mac), Trigger::Interval, Class::Periodic, now);
        probe.retransmit_ms = SLOW_RETRANSMIT_MS;
        // With routes to other nodes, hundreds of next hops can be due. The gateway goes first.
        if view.is_default_next_hop(hop) {
            probe.rank = Rank::SteadyTraffic(Reverse(now));
        }
        let state = self.entries.get(&hop).map(|entry| entry.state);
        if state == Some(State::Failed { old: mac }) {
            probe.frames = 1;
        }
        self.updates.push(Update::Probe(probe));
    }
}
