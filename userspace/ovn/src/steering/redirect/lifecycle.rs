//! Starts a redirect when a neighbour announces a new MAC, and removes it once the routers have
//! caught up or it times out. Also enforces the limits on redirect count and flapping.
//!
//! A redirect rewrites a neighbour's old MACs (`from`) to its new one (`to`) in the routers'
//! packets, until their `MAC_Binding` rows are updated.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    net::IpAddr,
};

use neighsteer_common::ids::Mac;

use super::{End, Event, Redirect, Status};
use crate::{
    base::time::Millis,
    model::{
        gateway::{Gateway, known_macs::Bindings},
        routes::Routing,
        topology::BridgeGroup,
    },
};

/// The maximum number of concurrent redirects per bridge.
pub(super) const MAX_REDIRECTS: usize = 64;
/// The maximum number of redirects for ordinary hosts. The rest of `MAX_REDIRECTS` is reserved for
/// next hops.
pub(super) const MAX_HOST_REDIRECTS: usize = 48;
/// The maximum number of old MACs per redirect.
const MAX_OLD_MACS: usize = 4;
/// The maximum number of addresses whose MAC changes are tracked. Once it is reached, an untracked
/// address is only redirected if it is a next hop.
pub(super) const MAX_TRACKED_ADDRESSES: usize = 1_024;
/// How many times an address may change MAC within [`FLAP_WINDOW_MS`] and still be redirected.
const MAX_MOVES: usize = 3;
const FLAP_WINDOW_MS: u64 = 60_000;
/// How long to keep a redirect after the last announcement if OVN does not learn the new MAC.
pub(super) const UNCONFIRMED_MS: u64 = 10_000;
/// The maximum lifetime of a redirect.
pub(super) const MAX_LIFE_MS: u64 = 60_000;
/// How many consecutive counter readings must show no traffic to an old MAC before we assume that
/// ovn-controller has applied the new rows.
const IDLE_READINGS: u8 = 3;

#[derive(Debug)]
struct ActiveRedirect {
    redirect: Redirect,
    started_at: Millis,
    announced_at: Millis,
    /// The neighbour's MAC in the source router's row at the last update.
    source_mac: Option<Mac>,
    /// Previously announced MACs that the source may still learn before the current one.
    earlier_macs: BTreeSet<Mac>,
    /// Whether the source has learnt the new MAC. If the source does not have a row, any follower's
    /// row is used instead.
    is_confirmed: bool,
    /// Whether any router's row still has an old MAC.
    has_old_rows: bool,
    /// Consecutive counter readings with no traffic to an old MAC.
    idle_readings: u8,
}

impl ActiveRedirect {
    fn deadline(&self) -> Millis {
        let latest = self.started_at.after(MAX_LIFE_MS);
        if self.is_confirmed {
            latest
        } else {
            latest.min(self.announced_at.after(UNCONFIRMED_MS))
        }
    }

    /// Updates the redirect from the routers' current rows. Returns the reason if it should be
    /// removed.
    fn update(&mut self, rows: &Bindings, now: Millis) -> Option<End> {
        let Redirect { from, to, .. } = &self.redirect;
        // An unexpected MAC means that OVN learnt from a frame that did not trigger a packet-in.
        let previous_source_mac = mem::replace(&mut self.source_mac, rows.source);
        let is_unexpected = |mac: Mac| mac != *to && !self.earlier_macs.contains(&mac);
        let has_source_changed = previous_source_mac != rows.source;
        let source_learnt_other_mac = has_source_changed && rows.source.is_some_and(is_unexpected);
        let has_unrelated_row = rows.macs.iter().any(|mac| mac != to && !from.contains(mac));
        if rows.is_static || source_learnt_other_mac || has_unrelated_row {
            return Some(End::Superseded);
        }

        if has_source_changed && rows.source == Some(*to) {
            self.earlier_macs.clear();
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
            // Every router has switched to the new MAC.
            return Some(End::Followed);
        }
        if now >= self.deadline() {
            Some(End::Timeout)
        } else {
            None
        }
    }
}

/// Timestamps of an address's recent MAC changes, oldest first.
#[derive(Debug, Default)]
struct Moves(VecDeque<Millis>);

impl Moves {
    fn push(&mut self, now: Millis) {
        // Keep one more than `MAX_MOVES`, to detect that the limit was exceeded.
        if self.0.len() > MAX_MOVES {
            self.0.pop_front();
        }
        self.0.push_back(now);
    }

    fn count_recent(&self, now: Millis) -> usize {
        self.0
            .iter()
            .filter(|at| now.since(**at) < FLAP_WINDOW_MS)
            .count()
    }
}

/// Tracks a bridge's active redirects, along with the last minute of MAC changes for flap
/// detection.
#[derive(Debug, Default)]
pub struct Redirects {
    active: BTreeMap<IpAddr, ActiveRedirect>,
    moves: BTreeMap<IpAddr, Moves>,
    /// The latest MAC announced by each next hop, and when. The rows may not reflect it yet.
    next_hop_macs: BTreeMap<IpAddr, (Mac, Millis)>,
    started: u64,
    skipped: u64,
}

impl Redirects {
    /// Starts redirects for `locations`, removes finished ones, and returns an event for each
    /// change. `locations` has each address with the MAC that it is known to be at, in arrival
    /// order, and `lookup_rows` returns the routers' current bindings for an address.
    ///
    /// This must also be called when the rows or the group change, after
    /// [`on_counter_reading`](Self::on_counter_reading), and at
    /// [`next_deadline`](Self::next_deadline).
    pub fn follow(
        &mut self,
        group: &BridgeGroup,
        routing: &Routing,
        locations: &[(IpAddr, Mac)],
        lookup_rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) -> Vec<Event> {
        if locations.is_empty() && self.active.is_empty() {
            return Vec::new();
        }

        let gateway = Gateway::for_group(group);
        let mut events = Vec::new();

        // Remove the redirects that have finished.
        self.active.retain(|ip, active| {
            let end = if gateway.role(*ip).is_neighbor() {
                active.update(&lookup_rows(*ip), now)
            } else {
                Some(End::Withdrawn)
            };
            if let Some(end) = end {
                events.push(end_event(active, end));
            }
            end.is_none()
        });

        // Start a redirect for each announced MAC change.
        let is_next_hop = |ip| group.on_link.is_next_hop(ip) || routing.is_next_hop(ip);
        self.next_hop_macs.retain(|ip, _| is_next_hop(*ip));
        let mut started = BTreeSet::new();
        for &(ip, mac) in locations {
            if !gateway.role(ip).is_neighbor() {
                continue;
            }
            if is_next_hop(ip) {
                self.next_hop_macs.insert(ip, (mac, now));
            }
            match self.on_announcement(group, ip, mac, &lookup_rows, now) {
                Outcome::Unchanged => {}
                Outcome::Started => {
                    started.insert(ip);
                }
                Outcome::Skipped(end) => {
                    self.skipped += 1;
                    if let Some(active) = self.active.remove(&ip) {
                        events.push(end_event(&active, end));
                    }
                }
            }
        }

        self.update_routed(group, &gateway, routing, &lookup_rows, now);
        let new_redirects = started.iter().filter_map(|ip| self.active.get(ip));
        events.extend(new_redirects.map(|active| Event {
            redirect: active.redirect.clone(),
            end: None,
        }));
        events
    }

    /// Starts or replaces the redirect for `ip`, if a router may be using a MAC other than `mac`.
    fn on_announcement(
        &mut self,
        group: &BridgeGroup,
        ip: IpAddr,
        mac: Mac,
        lookup_rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) -> Outcome {
        let mut from = BTreeSet::new();
        let mut earlier_macs = BTreeSet::new();
        if let Some(active) = self.active.get_mut(&ip) {
            if active.redirect.to == mac {
                active.announced_at = now;
                return Outcome::Unchanged;
            }
            // The rows and ovn-controller lag behind, so a router may be using, or may yet learn,
            // any of the earlier MACs.
            earlier_macs.extend(active.earlier_macs.iter().chain([&active.redirect.to]));
            from.extend(active.redirect.from.iter().chain([&active.redirect.to]));
        }

        let rows = lookup_rows(ip);
        from.extend(&rows.macs);
        from.remove(&mac);
        if from.is_empty() || rows.is_static {
            return Outcome::Unchanged;
        }

        let is_next_hop = group.on_link.is_next_hop(ip);
        if !self.admit_move(ip, is_next_hop, now) {
            return Outcome::Skipped(End::Flapping);
        }

        let is_usable_mac =
            |mac: &Mac| !mac.is_multicast() && !mac.is_zero() && *mac != group.bridge_mac;
        let are_macs_usable = from.iter().chain([&mac]).all(is_usable_mac);
        let is_full = self.is_at_redirect_limit(group, ip, is_next_hop);
        if !are_macs_usable || from.len() > MAX_OLD_MACS || is_full {
            // An existing redirect would now point to an outdated MAC, so it ends too.
            return Outcome::Skipped(End::Superseded);
        }

        let mut active = ActiveRedirect {
            redirect: Redirect {
                ip,
                from,
                to: mac,
                routed: BTreeSet::new(),
            },
            started_at: now,
            announced_at: now,
            source_mac: rows.source,
            earlier_macs,
            is_confirmed: false,
            has_old_rows: true,
            idle_readings: 0,
        };
        // Called only to initialise the flags from the current rows.
        active.update(&rows, now);
        self.active.insert(ip, active);
        self.started += 1;
        Outcome::Started
    }

    /// Whether the redirects for other addresses have used up the limit that applies to `ip`.
    fn is_at_redirect_limit(&self, group: &BridgeGroup, ip: IpAddr, is_next_hop: bool) -> bool {
        let others = || self.active.keys().filter(|other| **other != ip);
        if others().count() >= MAX_REDIRECTS {
            return true;
        }
        let other_hosts = others().filter(|other| !group.on_link.is_next_hop(**other));
        !is_next_hop && other_hosts.count() >= MAX_HOST_REDIRECTS
    }

    /// Records a MAC change and returns whether it is within the `MAX_MOVES` and
    /// `MAX_TRACKED_ADDRESSES` limits. Rejected changes are recorded too, so a disputed address is
    /// not redirected until it stabilises.
    fn admit_move(&mut self, ip: IpAddr, is_next_hop: bool, now: Millis) -> bool {
        if !self.moves.contains_key(&ip) {
            self.moves.retain(|_, moves| moves.count_recent(now) > 0);
            if self.moves.len() >= MAX_TRACKED_ADDRESSES && !is_next_hop {
                return false;
            }
        }
        let moves = self.moves.entry(ip).or_default();
        moves.push(now);
        moves.count_recent(now) <= MAX_MOVES
    }

    /// Recomputes each redirect's `routed`: the old MACs to rewrite in packets that use the
    /// neighbour as a next hop.
    ///
    /// A routed packet does not carry its next hop's IP address. We can therefore only rewrite an
    /// old MAC if every next hop that might resolve to it is being redirected to the same new MAC.
    fn update_routed(
        &mut self,
        group: &BridgeGroup,
        gateway: &Gateway,
        routing: &Routing,
        lookup_rows: impl Fn(IpAddr) -> Bindings,
        now: Millis,
    ) {
        // Pair each next hop with whether it routes IPv4, which an IPv6 next hop can also do.
        let route_hops = routing
            .next_hops()
            .filter(|(hop, _)| gateway.role(*hop).is_neighbor());
        let hops: BTreeSet<_> = gateway
            .next_hops()
            .map(|hop| (hop, hop.is_ipv4()))
            .chain(route_hops)
            .collect();
        let is_any_hop_redirected = hops.iter().any(|(hop, _)| self.active.contains_key(hop));

        // Collect the MACs that each next hop may resolve to.
        let mut hop_states = Vec::new();
        if is_any_hop_redirected {
            for (hop, routes_ipv4) in &hops {
                hop_states.push(self.next_hop_state(*hop, *routes_ipv4, lookup_rows(*hop), now));
            }
        }

        // Rewrite routed packets only for old MACs that no other next hop may still be using.
        for (ip, ActiveRedirect { redirect, .. }) in &mut self.active {
            let is_unambiguous = |old: &Mac| {
                hop_states
                    .iter()
                    .filter(|hop| hop.routes_ipv4 == ip.is_ipv4())
                    .all(|hop| hop.allows_rewrite(*old, redirect.to))
            };
            let is_routed = hops.contains(&(*ip, ip.is_ipv4()))
                && !routing.has_untracked_route(group, ip.is_ipv4());
            redirect.routed = if is_routed {
                redirect
                    .from
                    .iter()
                    .copied()
                    .filter(is_unambiguous)
                    .collect()
            } else {
                BTreeSet::new()
            };
        }
    }

    /// Combines a next hop's rows with its latest announcement and its redirect, if it has one.
    fn next_hop_state(
        &self,
        hop: IpAddr,
        routes_ipv4: bool,
        rows: Bindings,
        now: Millis,
    ) -> NextHopState {
        let mut macs = rows.macs;
        if let Some((announced_mac, announced_at)) = self.next_hop_macs.get(&hop)
            && now.since(*announced_at) < FLAP_WINDOW_MS
        {
            macs.insert(*announced_mac);
        }
        let redirect = self.active.get(&hop).map(|active| active.redirect.clone());
        let is_flapping = self
            .moves
            .get(&hop)
            .is_some_and(|moves| moves.count_recent(now) > MAX_MOVES);
        let is_mac_unknown = rows.is_static || (is_flapping && redirect.is_none());
        NextHopState {
            routes_ipv4,
            macs,
            redirect,
            is_mac_unknown,
        }
    }

    /// Records a flow counter reading. `in_use` holds the old MACs that have seen traffic since the
    /// previous reading.
    pub fn on_counter_reading(&mut self, in_use: &BTreeSet<Mac>) {
        for active in self.active.values_mut() {
            let is_idle = active.redirect.from.is_disjoint(in_use) && !active.has_old_rows;
            active.idle_readings = if is_idle {
                active.idle_readings.saturating_add(1)
            } else {
                0
            };
        }
    }

    /// Removes all redirects and returns an event for each.
    pub fn withdraw(&mut self) -> Vec<Event> {
        mem::take(&mut self.active)
            .into_values()
            .map(|active| end_event(&active, End::Withdrawn))
            .collect()
    }

    /// When the next redirect times out; `None` if there is none.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        self.active.values().map(ActiveRedirect::deadline).min()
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
    pub(super) fn tracked_addresses(&self) -> usize {
        self.moves.len()
    }
}

/// The MACs that packets routed through one next hop may be addressed to.
struct NextHopState {
    routes_ipv4: bool,
    macs: BTreeSet<Mac>,
    redirect: Option<Redirect>,
    /// Whether `macs` may be incomplete, because of a static binding or flapping.
    is_mac_unknown: bool,
}

impl NextHopState {
    /// Whether `old_mac` can be rewritten to `new_mac` without misdirecting this hop's packets.
    fn allows_rewrite(&self, old_mac: Mac, new_mac: Mac) -> bool {
        match &self.redirect {
            // This hop also left the old MAC, so it must have moved to the same new one.
            Some(redirect) if redirect.from.contains(&old_mac) => redirect.to == new_mac,
            // Otherwise, it must not be using the old MAC now.
            Some(redirect) => redirect.to != old_mac,
            None => !self.is_mac_unknown && !self.macs.contains(&old_mac),
        }
    }
}

/// How an announcement affected the redirect for its sender.
enum Outcome {
    Unchanged,
    Started,
    /// No redirect was started. Any existing redirect for the address is removed with the given
    /// reason.
    Skipped(End),
}

fn end_event(active: &ActiveRedirect, end: End) -> Event {
    Event {
        redirect: active.redirect.clone(),
        end: Some(end),
    }
}
