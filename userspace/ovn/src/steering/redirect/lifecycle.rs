//! Which addresses of a bridge are redirected, and until when.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    net::IpAddr,
};

use super::{End, Event, Redirect, Status};
use crate::{
    base::time::Millis,
    ids::Mac,
    model::{
        gateway::{Gateway, announcement::Announcement, known_macs::Bindings},
        routes::Routing,
        topology::BridgeGroup,
    },
};

/// The most redirects that a bridge has at once.
pub(super) const MAX_REDIRECTS: usize = 64;
/// The most redirects of addresses that are not next hops. The rest of `MAX_REDIRECTS` is reserved for next hops.
pub(super) const MAX_HOST_REDIRECTS: usize = 48;
/// The most old MACs that one redirect rewrites.
const MAX_OLD_MACS: usize = 4;
/// The most addresses whose MAC changes are tracked. Further addresses get no redirect, unless they are next hops.
pub(super) const MAX_MOVERS: usize = 1_024;
/// The most moves of one address within [`WINDOW_MS`] that get a redirect.
const MAX_MOVES: usize = 3;
const WINDOW_MS: u64 = 60_000;
/// How long after the last announcement a redirect lasts if OVN does not learn that MAC, ms.
pub(super) const UNCONFIRMED_MS: u64 = 10_000;
/// The longest time that a redirect lasts, ms.
pub(super) const MAX_LIFE_MS: u64 = 60_000;
/// After this many counter readings in a row without a packet to an old MAC, ovn-controller is
/// taken to have applied the new rows.
const IDLE_READINGS: u8 = 3;

#[derive(Debug)]
struct Active {
    redirect: Redirect,
    started: Millis,
    announced: Millis,
    /// The neighbour's MAC in the source router's row at the last update.
    source: Option<Mac>,
    /// MACs that were announced before the present one, and that the source may still learn first.
    overtaken: BTreeSet<Mac>,
    /// Whether the source's row has the new MAC or, if the source has no row, a follower's has.
    is_confirmed: bool,
    has_old_rows: bool,
    idle_readings: u8,
}

impl Active {
    fn deadline(&self) -> Millis {
        let latest = self.started.after(MAX_LIFE_MS);
        if self.is_confirmed {
            latest
        } else {
            latest.min(self.announced.after(UNCONFIRMED_MS))
        }
    }

    /// Updates the redirect from the routers' current rows. Returns why it ends, if it does.
    fn update(&mut self, rows: &Bindings, now: Millis) -> Option<End> {
        let Redirect { from, to, .. } = &self.redirect;
        // An unexpected MAC in a row means that OVN has learnt from a frame that made no packet-in.
        let former = mem::replace(&mut self.source, rows.source);
        let is_unexpected = |mac: Mac| mac != *to && !self.overtaken.contains(&mac);
        if rows.is_static
            || (former != rows.source && rows.source.is_some_and(is_unexpected))
            || rows.macs.iter().any(|mac| mac != to && !from.contains(mac))
        {
            return Some(End::Superseded);
        }
        if former != rows.source && rows.source == Some(*to) {
            self.overtaken.clear();
        }
        self.is_confirmed = match rows.source {
            Some(mac) => mac == *to,
            None => rows.macs.contains(to),
        };
        self.has_old_rows = rows.macs.iter().any(|mac| mac != to);
        if self.has_old_rows {
            self.idle_readings = 0;
        }

        if self.idle_readings >= IDLE_READINGS {
            return Some(End::Followed);
        }
        if now >= self.deadline() {
            Some(End::Timeout)
        } else {
            None
        }
    }
}

/// The times of an address's last MAC changes, the oldest first.
#[derive(Debug, Default)]
struct Moves(VecDeque<Millis>);

impl Moves {
    fn push(&mut self, now: Millis) {
        if self.0.len() > MAX_MOVES {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    fn count(&self, now: Millis) -> usize {
        self.0
            .iter()
            .filter(|at| now.since(**at) < WINDOW_MS)
            .count()
    }
}

/// The active redirects of one bridge, and the MAC changes of the last minute, by which flapping is detected.
#[derive(Debug, Default)]
pub struct Redirects {
    active: BTreeMap<IpAddr, Active>,
    moves: BTreeMap<IpAddr, Moves>,
    /// The MAC that each next hop has announced last, and when: its rows may not show it yet.
    next_hops: BTreeMap<IpAddr, (Mac, Millis)>,
    started: u64,
    skipped: u64,
}

impl Redirects {
    /// Starts redirects for `announcements`, which are in order of arrival, and ends those that are
    /// over. `rows` returns the routers' current bindings of an address. Returns the starts and
    /// ends.
    ///
    /// Call it also when rows or the group have changed, after
    /// [`count_packets`](Self::count_packets), and at [`next_deadline`](Self::next_deadline).
    pub fn update(
        &mut self,
        group: &BridgeGroup,
        routing: &Routing,
        announcements: &[Announcement],
        rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) -> Vec<Event> {
        if announcements.is_empty() && self.active.is_empty() {
            return Vec::new();
        }

        let gateway = Gateway::of(group);
        let mut events = Vec::new();
        self.active.retain(|ip, active| {
            let end = if gateway.role(*ip).is_neighbor() {
                active.update(&rows(*ip), now)
            } else {
                Some(End::Withdrawn)
            };
            if let Some(end) = end {
                events.push(ended(active, end));
            }
            end.is_none()
        });

        let is_next_hop = |ip| group.on_link.is_next_hop(ip) || routing.is_next_hop(ip);
        self.next_hops.retain(|ip, _| is_next_hop(*ip));
        let mut started = BTreeSet::new();
        for announcement in announcements {
            if !announcement.is_accepted(group, &gateway) {
                continue;
            }
            let (ip, mac) = announcement.sender();
            if is_next_hop(ip) {
                self.next_hops.insert(ip, (mac, now));
            }
            match self.announce(group, ip, mac, &rows, now) {
                Outcome::Unchanged => {}
                Outcome::Started => {
                    started.insert(ip);
                }
                Outcome::Skipped(end) => {
                    self.skipped += 1;
                    if let Some(active) = self.active.remove(&ip) {
                        events.push(ended(&active, end));
                    }
                }
            }
        }

        self.update_routed(group, &gateway, routing, &rows, now);
        let started = started.iter().filter_map(|ip| self.active.get(ip));
        events.extend(started.map(|active| Event {
            redirect: active.redirect.clone(),
            end: None,
        }));
        events
    }

    fn announce(
        &mut self,
        group: &BridgeGroup,
        ip: IpAddr,
        mac: Mac,
        rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) -> Outcome {
        let mut from = BTreeSet::new();
        let mut overtaken = BTreeSet::new();
        if let Some(active) = self.active.get_mut(&ip) {
            if active.redirect.to == mac {
                active.announced = now;
                return Outcome::Unchanged;
            }
            // Rows and ovn-controller lag, so a router may have, or still get, any of the earlier
            // MACs.
            overtaken.extend(active.overtaken.iter().chain([&active.redirect.to]));
            from.extend(active.redirect.from.iter().chain([&active.redirect.to]));
        }

        let rows = rows(ip);
        from.extend(&rows.macs);
        from.remove(&mac);
        if from.is_empty() || rows.is_static {
            return Outcome::Unchanged;
        }

        let is_next_hop = group.on_link.is_next_hop(ip);
        if !self.count_move(ip, is_next_hop, now) {
            return Outcome::Skipped(End::Flapping);
        }
        let is_host_mac =
            |mac: &Mac| !mac.is_multicast() && !mac.is_zero() && *mac != group.bridge_mac;
        let others = || self.active.keys().filter(|other| **other != ip);
        let hosts = others().filter(|other| !group.on_link.is_next_hop(**other));
        if !from.iter().chain([&mac]).all(is_host_mac)
            || from.len() > MAX_OLD_MACS
            || others().count() >= MAX_REDIRECTS
            || (!is_next_hop && hosts.count() >= MAX_HOST_REDIRECTS)
        {
            return Outcome::Skipped(End::Superseded);
        }

        let mut active = Active {
            redirect: Redirect {
                ip,
                from,
                to: mac,
                routed: BTreeSet::new(),
            },
            started: now,
            announced: now,
            source: rows.source,
            overtaken,
            is_confirmed: false,
            has_old_rows: true,
            idle_readings: 0,
        };
        active.update(&rows, now);
        self.active.insert(ip, active);
        self.started += 1;
        Outcome::Started
    }

    /// Counts a MAC change, and returns whether it is within `MAX_MOVES` and `MAX_MOVERS`. Refused changes count too,
    /// so a disputed address gets no redirect until the dispute ends.
    fn count_move(&mut self, ip: IpAddr, is_next_hop: bool, now: Millis) -> bool {
        if !self.moves.contains_key(&ip) {
            self.moves.retain(|_, moves| moves.count(now) > 0);
            if self.moves.len() >= MAX_MOVERS && !is_next_hop {
                return false;
            }
        }
        let moves = self.moves.entry(ip).or_default();
        moves.push(now);
        moves.count(now) <= MAX_MOVES
    }

    /// Sets `routed` of each redirect. A routed packet does not name its next hop. So packets to an
    /// old MAC are redirected only if all next hops that routers may have at that MAC are
    /// redirected to the same new one.
    fn update_routed(
        &mut self,
        group: &BridgeGroup,
        gateway: &Gateway,
        routing: &Routing,
        rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) {
        let others = routing
            .next_hops()
            .filter(|(hop, _)| gateway.role(*hop).is_neighbor());
        let gateway_hops = gateway.next_hops().map(|hop| (hop, hop.is_ipv4()));
        let hops: BTreeSet<_> = gateway_hops.chain(others).collect();
        let is_any_hop_redirected = hops.iter().any(|(hop, _)| self.active.contains_key(hop));

        let mut hop_states = Vec::new();
        if is_any_hop_redirected {
            for (hop, is_ipv4) in &hops {
                let mut rows = rows(*hop);
                let last = self
                    .next_hops
                    .get(hop)
                    .filter(|(_, at)| now.since(*at) < WINDOW_MS);
                rows.macs.extend(last.map(|(mac, _)| mac));
                let redirect = self.active.get(hop).map(|active| active.redirect.clone());
                let moves = self.moves.get(hop).map_or(0, |moves| moves.count(now));
                let may_have_any = rows.is_static || (moves > MAX_MOVES && redirect.is_none());
                hop_states.push((*is_ipv4, rows.macs, redirect, may_have_any));
            }
        }

        for (ip, Active { redirect, .. }) in &mut self.active {
            let is_unambiguous = |old: &&Mac| {
                let mut family = hop_states
                    .iter()
                    .filter(|(is_ipv4, ..)| *is_ipv4 == ip.is_ipv4());
                family.all(|(_, macs, other, may_have_any)| match other {
                    Some(other) if other.from.contains(old) => other.to == redirect.to,
                    Some(other) => other.to != **old,
                    None => !may_have_any && !macs.contains(old),
                })
            };
            let is_routed = hops.contains(&(*ip, ip.is_ipv4()))
                && !routing.has_untraceable_route(group, ip.is_ipv4());
            redirect.routed = if is_routed {
                redirect
                    .from
                    .iter()
                    .filter(is_unambiguous)
                    .copied()
                    .collect()
            } else {
                BTreeSet::new()
            };
        }
    }

    /// Records a reading of the flows' counters. `in_use` holds the old MACs that packets were sent
    /// to since the last reading.
    pub fn count_packets(&mut self, in_use: &BTreeSet<Mac>) {
        for active in self.active.values_mut() {
            let is_idle = active.redirect.from.is_disjoint(in_use) && !active.has_old_rows;
            active.idle_readings = if is_idle {
                active.idle_readings.saturating_add(1)
            } else {
                0
            };
        }
    }

    /// Ends all redirects.
    pub fn withdraw(&mut self) -> Vec<Event> {
        mem::take(&mut self.active)
            .into_values()
            .map(|active| ended(&active, End::Withdrawn))
            .collect()
    }

    /// When the next redirect times out; `None` if there is none.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.active.values().map(Active::deadline).min()
    }

    /// The active redirects, sorted by address.
    #[must_use]
    pub fn active(&self) -> Vec<Redirect> {
        self.active
            .values()
            .map(|active| active.redirect.clone())
            .collect()
    }

    /// The active redirects, and the counters.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            active: self.active(),
            started: self.started,
            skipped: self.skipped,
        }
    }

    #[cfg(test)]
    pub(super) fn movers(&self) -> usize {
        self.moves.len()
    }
}

/// The effect of an announcement on the redirect of its sender's address.
enum Outcome {
    Unchanged,
    Started,
    /// The announcement starts no redirect. An active one for its address ends, for this reason.
    Skipped(End),
}

fn ended(active: &Active, end: End) -> Event {
    Event {
        redirect: active.redirect.clone(),
        end: Some(end),
    }
}
