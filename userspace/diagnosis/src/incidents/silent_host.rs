//! Detects `silent-host`, where routers keep sending to a known MAC but nothing answers.
//!
//! ARP and NDP do not reveal this until OVN probes the row, so detection relies on the node's own
//! TCP SYNs and echo requests. An ARP or NS reply does not clear the finding, because a switch may
//! answer from its own table.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words;
use neighsteer_ovn::{base::time::Millis, model::gateway::Role, neighbours::Traffic};

use super::{Cause, Diagnosis, Figures, Finding, Inspection, advice, serving_macs::silence_ms};
use crate::evidence::{Attempts, BindingIndex, Claim, IpTraffic, Neighbour, RETRY_MS};

/// Minimum number of unanswered TCP SYNs and pings for `silent-host`. Anything less could be
/// ordinary packet loss.
const MIN_ATTEMPTS: u64 = 3;
/// Minimum time from the first unanswered attempt to the last, in ms.
const MIN_SPAN_MS: u64 = 2_900;
/// The finding expires after this many ms without a new attempt. The incident closes [`QUIET_MS`]
/// later, which is also when the eBPF program would start counting attempts afresh.
const IDLE_MS: u64 = 12_000;
/// A `silent-host` incident closes after this many ms without a finding. This is shorter than for
/// other causes, because a single answer proves that connectivity is back.
pub(super) const QUIET_MS: u64 = 3_000;

/// Unanswered TCP SYNs and pings that were sent to one MAC.
#[derive(Clone, Copy)]
struct AttemptSeries {
    /// The combined attempts across all destinations. `address` is taken from the first one.
    attempts: Attempts,
    destinations: usize,
}

impl AttemptSeries {
    const fn new(attempts: &Attempts) -> Self {
        Self {
            attempts: *attempts,
            destinations: 1,
        }
    }

    fn add(&mut self, other: &Attempts) {
        let sum = &mut self.attempts;
        sum.count = sum.count.saturating_add(other.count);
        sum.first = sum.first.min(other.first);
        sum.last = sum.last.max(other.last);
        sum.silent_since = sum.silent_since.min(other.silent_since);
        self.destinations += 1;
    }

    /// Whether the series is long enough to report. Time before `last_stall` is excluded, since
    /// the node itself may have dropped those packets.
    fn is_persistent(&self, last_stall: Millis) -> bool {
        let Attempts {
            count, first, last, ..
        } = self.attempts;
        count >= MIN_ATTEMPTS && last.since(first.max(last_stall)) >= MIN_SPAN_MS
    }
}

impl Inspection<'_> {
    /// Adds `silent-host` for each neighbour that fails to answer TCP SYNs or pings and is not
    /// already in `findings`.
    pub(super) fn check_silent_hosts(&self, traffic: &IpTraffic<'_>, findings: &mut Vec<Finding>) {
        self.check_changed_macs(traffic, findings);
        let last_stall = self.stalled;
        let is_persistent = |series: &AttemptSeries| series.is_persistent(last_stall);
        let mut persistent = self.recent_series().filter(is_persistent).peekable();
        if persistent.peek().is_none() {
            return;
        }

        let rows = self.bindings.map(|rows| rows.index());
        let mut silent = BTreeMap::<IpAddr, AttemptSeries>::new();
        for series in persistent {
            let attempts = &series.attempts;
            let suspect = match self.gateway.role(attempts.address) {
                Role::Remote => self.silent_next_hop(attempts, rows.as_ref()),
                // A router can forward traffic while dropping packets addressed to it, as a VRRP
                // backup does after taking over.
                Role::NextHop if attempts.has_answered && !is_mac_silent(attempts) => None,
                role if role.is_neighbor() && !self.may_be_firewalled(attempts) => {
                    Some(attempts.address)
                }
                _ => None,
            };
            if let Some(address) = suspect.filter(|address| !self.has_moved(*address, attempts)) {
                silent.entry(address).or_insert(series);
            }
        }

        silent.retain(|address, _| {
            !findings
                .iter()
                .any(|finding| finding.diagnosis.subject.address() == Some(*address))
        });
        for (address, series) in &silent {
            let mut finding = self.silent_host_finding(*address, series, rows.as_ref());
            let macs = self.serving_macs(*address, rows.as_ref(), traffic);
            if macs.silent.contains_key(&series.attempts.mac) {
                finding.diagnosis.what.push_str(&macs.clause());
            }
            findings.push(finding);
        }
    }

    /// Adds `silent-host` for each neighbour whose traffic has been lost since its MAC changed.
    fn check_changed_macs(&self, traffic: &IpTraffic<'_>, findings: &mut Vec<Finding>) {
        let rows = LazyCell::new(|| self.bindings.map(|rows| rows.index()));
        let reported: BTreeSet<_> = findings
            .iter()
            .filter_map(|finding| finding.diagnosis.subject.address())
            .collect();
        for (key, neighbour) in self.neighbour_table().neighbours() {
            let address = key.address;
            if neighbour.claims.len() < 2
                || key.vlan != self.gateway.vlan()
                || !self.gateway.role(address).is_neighbor()
                || reported.contains(&address)
            {
                continue;
            }
            let macs = self.serving_macs(address, rows.as_ref(), traffic);
            // Routers that have missed the announcement of a silent MAC may still use the previous one.
            let is_announced_silent = self
                .announced_mac(address)
                .is_some_and(|mac| macs.silent.contains_key(&mac));
            let still_serving = macs
                .serving
                .first()
                .copied()
                .filter(|_| is_announced_silent);
            let Some(previous) = macs.previous.or(still_serving) else {
                continue;
            };
            let changed_at = neighbour.changed.unwrap_or_default();
            let has_loss = |mac: Mac, path: &Traffic| {
                let has_lost_attempts = self.lost_attempts(address, mac).next().is_some();
                // With lost attempts, a MAC that has only sent requests gets a more specific finding.
                (has_lost_attempts && self.replier_displaced_by(address, mac).is_none())
                    || (!has_lost_attempts
                        && self.has_lasted(changed_at, MIN_SPAN_MS)
                        && (self.is_next_hop(address) || self.still_replies(address, mac, path))
                        && self.has_lost_traffic((address, previous), path, traffic))
                    || (macs.losing(self.now.at).any(|(losing, _)| losing == mac)
                        && self.still_replies(address, mac, path)
                        && self.has_lasted(changed_at, MIN_SPAN_MS))
            };
            if let Some((&mac, path)) = macs.silent.iter().find(|(mac, path)| has_loss(**mac, path))
            {
                let seconds = silence_ms(path)
                    .min(self.now.at.since(changed_at))
                    .div_ceil(1_000);
                let mut routers = rows
                    .as_ref()
                    .map(|rows| rows.macs(address))
                    .unwrap_or_default();
                self.add_shared_bindings(address, &mut routers);
                routers.retain(|(_, row_mac)| *row_mac == mac);
                findings.push(
                    self.changed_mac_diagnosis(address, previous, mac)
                        .with_figures(Figures {
                            macs: vec![mac],
                            previous_mac: Some(previous),
                            networks: self.network_names(routers.iter().map(|(port, _)| *port)),
                            ..Figures::new(seconds, "seconds")
                        }),
                );
            }
        }
    }

    fn changed_mac_diagnosis(&self, address: IpAddr, previous: Mac, mac: Mac) -> Diagnosis {
        Diagnosis {
            what: format!(
                "the MAC of {} has changed from {previous}, which served this node's traffic, to \
                 {mac}, which answers no packets",
                self.describe_address(address)
            ),
            effect: if self.is_next_hop(address) {
                format!(
                    "whole networks are cut off from everything that is routed through {address}"
                )
            } else {
                format!("this node cannot reach {address}")
            },
            advice: format!(
                "look up {mac} in the switch: routers keep that MAC for as long as it replies. If \
                 that host should have {address}, find out why it drops the traffic. Otherwise \
                 remove the address from it, and announce the address from its owner ({})",
                advice::announce_command(address)
            ),
            ..self.new_diagnosis(Cause::SilentHost, address)
        }
    }

    /// Yields the TCP SYNs and pings that used to work, and now keep failing at the neighbour's
    /// `mac`. For a next hop only routed ones count, because a new VRRP master may drop the others.
    pub(super) fn lost_attempts(
        &self,
        address: IpAddr,
        mac: Mac,
    ) -> impl Iterator<Item = Attempts> {
        let is_for_neighbour = move |destination: IpAddr| {
            if self.is_next_hop(address) {
                destination.is_ipv4() == address.is_ipv4()
                    && self.gateway.role(destination) == Role::Remote
            } else {
                destination == address
            }
        };
        self.recent_series()
            .filter(move |series| series.is_persistent(self.stalled))
            .map(|series| series.attempts)
            .filter(move |attempts| {
                attempts.has_answered && attempts.mac == mac && is_for_neighbour(attempts.address)
            })
    }

    /// Yields recent unanswered attempts, first aggregated by next hop MAC and then per
    /// destination. Aggregating catches clients that cycle through remote addresses without waiting
    /// long for any of them.
    fn recent_series(&self) -> impl Iterator<Item = AttemptSeries> {
        let recent = self
            .attempts
            .iter()
            .filter(|attempts| attempts.count > 0 && self.now.at.since(attempts.last) < IDLE_MS);
        let routed = recent.clone().filter(|attempts| {
            attempts.has_answered
                && mac_silent_since(attempts).is_some()
                && self.gateway.role(attempts.address) == Role::Remote
        });
        // Keyed by `(next hop MAC, is_ipv4)`.
        let mut sums = BTreeMap::<(Mac, bool), AttemptSeries>::new();
        for attempts in routed {
            sums.entry((attempts.mac, attempts.address.is_ipv4()))
                .and_modify(|sum| sum.add(attempts))
                .or_insert(AttemptSeries::new(attempts));
        }
        sums.into_values().chain(recent.map(AttemptSeries::new))
    }

    /// Whether a firewall could explain the silence, i.e. the host has never answered such
    /// packets, but ARP or NDP shows that it is up.
    fn may_be_firewalled(&self, attempts: &Attempts) -> bool {
        let address = attempts.address;
        if attempts.has_answered || self.is_unresolved(address) {
            return false;
        }
        let neighbour = self.neighbour(address);
        let last_request = self.requests.and_then(|table| table.last_request(address));
        let mut claims = neighbour
            .into_iter()
            .flat_map(|neighbour| &neighbour.claims);
        let was_resolved =
            last_request.is_some() && neighbour.and_then(Neighbour::last_reply).is_some();
        let shows_host_is_up =
            |claim: &Claim| claim.mac == attempts.mac && claim.last > attempts.first;
        was_resolved || claims.any(shows_host_is_up)
    }

    pub(super) fn is_unresolved(&self, address: IpAddr) -> bool {
        self.requests
            .is_some_and(|requests| requests.is_unanswered(address, self.now.at))
    }

    /// Returns the next hop used to reach a remote address if it has stopped forwarding. Since
    /// egress is often blocked, an address that has never answered only counts if the next hop
    /// also fails to answer ARP or NDP.
    fn silent_next_hop(
        &self,
        attempts: &Attempts,
        rows: Option<&BindingIndex<'_>>,
    ) -> Option<IpAddr> {
        let has_mac = |hop: &IpAddr| {
            let rows = rows.map(|rows| rows.macs(*hop)).unwrap_or_default();
            hop.is_ipv4() == attempts.address.is_ipv4()
                && rows.iter().any(|(_, mac)| *mac == attempts.mac)
        };
        // Several next hop addresses may belong to the same router. Prefer an unresolved one.
        let hop = self
            .gateway
            .next_hops()
            .filter(has_mac)
            .min_by_key(|hop| !self.is_unresolved(*hop))?;
        let is_silent = if is_mac_silent(attempts) {
            attempts.has_answered || self.is_unresolved(hop)
        } else {
            // The MAC still sends frames, but they may be for the other address family, for another
            // next hop, or for other routers. So require further evidence against this next hop.
            attempts.has_answered
                && (self.is_unresolved(hop)
                    || self.replier_displaced_by(hop, attempts.mac).is_some())
        };
        if is_silent { Some(hop) } else { None }
    }

    /// Whether the neighbour has used a different MAC in ARP or NDP since the last attempt.
    fn has_moved(&self, address: IpAddr, attempts: &Attempts) -> bool {
        let claim = self
            .neighbour(address)
            .and_then(|neighbour| neighbour.claims.first());
        claim.is_some_and(|claim| claim.mac != attempts.mac && claim.last >= attempts.last)
    }

    /// Whether the neighbour has replied with `attempts.mac` since the first attempt, and no
    /// request for it is overdue.
    fn still_resolves(&self, address: IpAddr, attempts: &Attempts) -> bool {
        let mut claims = self.claims(address);
        !self.is_unresolved(address)
            && claims.any(|claim| {
                claim.mac == attempts.mac && claim.last_answer.is_some_and(|at| at > attempts.first)
            })
    }

    /// Returns the MAC that last replied for a neighbour if it has since been displaced by `mac`,
    /// which only sends requests. Returns `None` if the MACs serve the address together, as
    /// redundant switches or the members of a bond do.
    fn replier_displaced_by(&self, address: IpAddr, mac: Mac) -> Option<Mac> {
        let neighbour = self.neighbour(address)?;
        if neighbour.same_host_macs(self.now.at).contains(&mac) {
            return None;
        }
        let claims = &neighbour.claims;
        let claim = claims.iter().find(|claim| claim.mac == mac)?;
        let replier = claims.iter().max_by_key(|claim| claim.last_answer)?;
        let has_sent_only_requests = claim.last_answer.or(claim.last_announcement).is_none();
        if has_sent_only_requests && replier.last_answer? < claim.last {
            Some(replier.mac)
        } else {
            None
        }
    }

    /// Returns the port the bridge learnt `mac` on, if it is a localnet port or another port local
    /// to this node.
    pub(super) fn local_port(&self, mac: Mac) -> Option<&Arc<str>> {
        let group = self.evidence.group;
        let port = self.evidence.forwarding.port((self.gateway.vlan(), mac))?;
        group
            .secondary
            .iter()
            .map(|port| &port.name)
            .chain(&group.other_ports)
            .find(|name| *name == port)
    }

    fn silent_host_finding(
        &self,
        address: IpAddr,
        series: &AttemptSeries,
        rows: Option<&BindingIndex<'_>>,
    ) -> Finding {
        let attempts = &series.attempts;
        let mac = attempts.mac;
        let destination = attempts.address;
        let seconds = attempts.last.since(attempts.first).div_ceil(1_000);
        let mut routers = rows.map(|rows| rows.macs(address)).unwrap_or_default();
        self.add_shared_bindings(address, &mut routers);
        routers.retain(|(_, row_mac)| *row_mac == mac);
        let used_by = match routers.len() {
            0 => String::new(),
            count => format!(", used by {}", words::count(count, "gateway router")),
        };

        let kernel_has_other_mac = self
            .evidence
            .kernel_neighbours
            .get(&address)
            .is_some_and(|kernel_mac| *kernel_mac != mac);
        let is_local_gateway_mode = self.gateway.is_local_gateway_mode;
        let effect = if is_local_gateway_mode && kernel_has_other_mac {
            let is_host_stale = false;
            self.stale_rows_effect(address, is_host_stale)
        } else if self.is_next_hop(address) {
            format!("whole networks are cut off from everything that is routed through {address}")
        } else {
            format!("pods cannot reach {address} until routers resolve it again")
        };

        let name = self.describe_address(address);
        let count = attempts.count;
        let destinations = match series.destinations - 1 {
            0 => destination.to_string(),
            1 => format!("{destination} and one other remote address"),
            others => format!("{destination} and {others} other remote addresses"),
        };
        let sent = format!(
            "this node has sent {count} TCP SYNs or echo requests to {destinations} in {seconds} s"
        );
        let (protocol, announcement) = if address.is_ipv4() {
            ("ARP", "gratuitous ARP")
        } else {
            ("NDP", "an unsolicited neighbour advertisement")
        };
        let caveat = if destination == address || series.destinations > 1 {
            "a new firewall rule would cause the same symptoms".to_owned()
        } else {
            format!(
                "if this node sends to no other remote address, the fault may be limited to \
                {destination}"
            )
        };

        // Choose the most specific explanation that the evidence supports.
        let (what, effect, advice) = if let Some(port) = self.local_port(mac) {
            let group = self.evidence.group;
            (
                format!(
                    "packets for {name} leave {} by {}, but {mac} is behind {port}: {sent}",
                    group.bridge,
                    group.uplink_name()
                ),
                format!("the pods that send them cannot reach {address}"),
                "no flow forwards packets from their network to a localnet pod or another port \
                 of the same bridge: move the pod or its destination to another node"
                    .to_owned(),
            )
        } else if self.still_resolves(address, attempts) {
            (
                format!(
                    "{protocol} for {name} is answered, but IP packets are not (MAC {mac}{used_by}): \
                     {sent}"
                ),
                format!("connections to {destinations} that worked before get no answer"),
                format!(
                    "check that {address} is up and has a working link: a switch may answer \
                     {protocol} for it from a table ({protocol} suppression or proxying); \
                     {caveat}"
                ),
            )
        } else if let Some(replier) = self.replier_displaced_by(address, mac) {
            (
                format!(
                    "{name} answers no packets (MAC {mac}{used_by}): {sent}. That MAC has only \
                     sent requests, and the last reply came from {replier}"
                ),
                format!("if {mac} is not the address's new MAC, {effect}"),
                format!(
                    "look up {mac} in the switch: another host, or a switch that tracks devices, \
                     may send requests with the address {address}; remove the address from that \
                     host, and announce it from its holder"
                ),
            )
        } else {
            (
                format!("{name} answers no packets (MAC {mac}{used_by}): {sent}"),
                format!("if the host is down or has another MAC, {effect}"),
                format!(
                    "`neighsteer why NETWORK {destination}` sends a probe, which shows whether \
                     {protocol} is answered at that MAC; a host with a new MAC should \
                     send {announcement}; {caveat}"
                ),
            )
        };

        let diagnosis = Diagnosis {
            what,
            effect,
            advice,
            ..self.new_diagnosis(Cause::SilentHost, address)
        };
        diagnosis.with_figures(Figures {
            seconds: Some(seconds),
            macs: vec![mac],
            networks: self.network_names(routers.iter().map(|(port, _)| *port)),
            ..Figures::new(attempts.count, "packets")
        })
    }
}

/// Whether the MAC that last answered had been silent for at least `MIN_SPAN_MS` at the time of the
/// last SYN or ping.
fn is_mac_silent(attempts: &Attempts) -> bool {
    mac_silent_since(attempts).is_some_and(|since| attempts.last.since(since) >= MIN_SPAN_MS)
}

/// Returns when the MAC that last answered went silent, or `None` if it was still sending more than
/// `RETRY_MS` after the first SYN or ping. The margin allows for frames in flight.
fn mac_silent_since(attempts: &Attempts) -> Option<Millis> {
    attempts
        .silent_since
        .filter(|silent_at| silent_at.since(attempts.first) <= RETRY_MS)
}
