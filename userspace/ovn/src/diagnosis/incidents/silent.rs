//! `silent-host`: packets go to a MAC that routers still have, and nothing comes back.
//!
//! No ARP or NDP frame shows this until OVN probes the row. The evidence is the node's own TCP SYNs and echo requests.
//! A reply to ARP or NS does not outweigh it: a switch may send that from its table.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    Cause, Diagnosis, Figures, Finding, Inspection, Neighbour, RequestTable,
    bindings::BindingIndex, finding::counted,
};
use crate::{base::time::Millis, ids::Mac, model::gateway::Role};

/// Fewer attempts may have been lost on the way.
const MIN_ATTEMPTS: u64 = 3;
/// They must span this long, ms.
const MIN_SPAN_MS: u64 = 2_900;
/// After this long without an attempt nothing is being lost any more, ms. With [`QUIET_MS`] it is the program's pause.
const IDLE_MS: u64 = 12_000;
/// An answer shows at once that traffic works, so the incident ends sooner than others, ms.
pub(super) const QUIET_MS: u64 = 3_000;
/// A next hop's silence is noted at an attempt: at the second one if its last frame crossed the first, ms.
const RETRY_MS: u64 = 1_500;

/// This node's TCP SYNs and echo requests to one address since the last packet from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempts {
    /// Their destination.
    pub address: IpAddr,
    /// The MAC that they were sent to.
    pub mac: Mac,
    /// How many.
    pub count: u64,
    /// The first one.
    pub first: Millis,
    /// The last one.
    pub last: Millis,
    /// Whether the address has answered such an attempt before.
    pub has_answered: bool,
    /// Since when no packet has come from the MAC that brought that answer.
    pub silent_since: Option<Millis>,
}

impl RequestTable {
    /// Whether requests for an address have had no reply for longer than one takes.
    pub(super) fn is_unanswered(&self, address: IpAddr, now: Millis) -> bool {
        let series = self.target(address).and_then(|target| target.unanswered);
        series.is_some_and(|series| now.since(series.since) >= RETRY_MS)
    }
}

impl Inspection<'_> {
    /// Adds a finding for each silent neighbour that has no other one.
    pub(super) fn silent_hosts(&self, found: &mut Vec<Finding>) {
        let lasting = self.attempts.iter().filter(|it| {
            it.count >= MIN_ATTEMPTS
                && it.last.since(it.first) >= MIN_SPAN_MS
                && self.now.at.since(it.last) < IDLE_MS
        });
        let mut lasting = lasting.peekable();
        if lasting.peek().is_none() {
            return;
        }
        let rows = self.bindings.map(|it| it.index());
        let mut silent = BTreeMap::<IpAddr, &Attempts>::new();
        for attempts in lasting {
            let neighbor = match self.gateway.role(attempts.address) {
                Role::Remote => self.silent_next_hop(attempts, rows.as_ref()),
                // A router that forwards may drop what is sent to itself, as a VRRP backup that has taken over does.
                Role::NextHop if attempts.has_answered && !is_mac_silent(attempts) => None,
                role if role.is_neighbor() && !self.may_filter(attempts) => Some(attempts.address),
                _ => None,
            };
            if let Some(neighbor) = neighbor.filter(|neighbor| !self.has_moved(*neighbor, attempts))
            {
                silent.entry(neighbor).or_insert(attempts);
            }
        }
        silent.retain(|address, _| {
            let subject = address.to_string();
            !found.iter().any(|it| it.diagnosis.subject == subject)
        });
        let findings = silent.iter();
        found.extend(findings.map(|(address, it)| self.silent_host(*address, it, rows.as_ref())));
    }

    /// Whether a neighbour has never answered such attempts, and is there as far as ARP or NDP shows.
    fn may_filter(&self, attempts: &Attempts) -> bool {
        let address = attempts.address;
        if attempts.has_answered || self.is_unresolved(address) {
            return false;
        }
        let neighbour = self.neighbour(address);
        let request = self.requests.and_then(|table| table.last_request(address));
        let mut claims = neighbour.into_iter().flat_map(|known| &known.claims);
        (request.is_some() && neighbour.and_then(Neighbour::last_reply).is_some())
            || claims.any(|claim| claim.mac == attempts.mac && claim.last > attempts.first)
    }

    fn is_unresolved(&self, address: IpAddr) -> bool {
        (self.requests).is_some_and(|requests| requests.is_unanswered(address, self.now.at))
    }

    /// The next hop of attempts, if it has forwarded their answers before and now forwards nothing at all. An
    /// attempt that never had an answer says nothing about it, unless ARP or NDP gets none either: egress is often
    /// blocked.
    fn silent_next_hop(
        &self,
        attempts: &Attempts,
        rows: Option<&BindingIndex<'_>>,
    ) -> Option<IpAddr> {
        if !is_mac_silent(attempts) {
            return None;
        }
        let has_mac = |hop: &IpAddr| {
            let rows = rows.map(|it| it.macs(*hop)).unwrap_or_default();
            hop.is_ipv4() == attempts.address.is_ipv4()
                && rows.iter().any(|(_, mac)| *mac == attempts.mac)
        };
        let hop = self.gateway.next_hops().find(has_mac)?;
        (attempts.has_answered || self.is_unresolved(hop)).then_some(hop)
    }

    /// Whether ARP or NDP has shown the neighbour at another MAC since the last attempt.
    fn has_moved(&self, neighbor: IpAddr, attempts: &Attempts) -> bool {
        let claim = self
            .neighbour(neighbor)
            .and_then(|known| known.claims.first());
        claim.is_some_and(|claim| claim.mac != attempts.mac && claim.last >= attempts.last)
    }

    /// Whether a request for the neighbour has had a reply with that MAC since the first attempt.
    fn is_resolved_meanwhile(&self, neighbor: IpAddr, attempts: &Attempts) -> bool {
        let mut claims = self
            .neighbour(neighbor)
            .into_iter()
            .flat_map(|known| &known.claims);
        !self.is_unresolved(neighbor)
            && claims
                .any(|claim| claim.mac == attempts.mac && claim.last_answer > Some(attempts.first))
    }

    fn silent_host(
        &self,
        address: IpAddr,
        attempts: &Attempts,
        rows: Option<&BindingIndex<'_>>,
    ) -> Finding {
        let (mac, destination) = (attempts.mac, attempts.address);
        let seconds = attempts.last.since(attempts.first).div_ceil(1_000);
        let mut routers = rows.map(|it| it.macs(address)).unwrap_or_default();
        routers.retain(|(_, it)| *it == mac);
        let known = match routers.len() {
            0 => String::new(),
            count => format!(", its MAC on {}", counted(count, "gateway router")),
        };
        let effect = match self.is_next_hop(address) {
            true => format!(
                "whole networks are cut off from everything that is routed through {address}"
            ),
            false => format!("pods cannot reach {address} until routers resolve it again"),
        };
        let (name, count) = (self.named(address), attempts.count);
        let sent = format!(
            "this node has sent {count} TCP SYNs or echo requests to {destination} in {seconds} s"
        );
        let (protocol, announce) = if address.is_ipv4() {
            ("ARP", "gratuitous ARP")
        } else {
            ("NDP", "an unsolicited neighbor advertisement")
        };
        let (what, effect, advice) = if self.is_resolved_meanwhile(address, attempts) {
            let other_reason = if destination == address {
                "a new firewall rule looks the same".to_owned()
            } else {
                format!(
                    "if this node sends to no other remote address, only {destination} may be down"
                )
            };
            (
                format!(
                    "{protocol} for {name} is answered, packets are not; nothing comes from {mac}{known}: {sent}"
                ),
                format!("connections to {destination} that worked before get no answer"),
                format!(
                    "check that {address} is up and has a working link: a switch may answer {protocol} for it from a table (suppression, proxy); {other_reason}"
                ),
            )
        } else {
            (
                format!("nothing comes from {name} at {mac}{known}: {sent}"),
                format!("if the host is down or has another MAC, {effect}"),
                format!(
                    "`neighsteer why NETWORK {destination}` sends a probe, which shows whether {protocol} is answered, and with which MAC; a host with a new MAC should send {announce}"
                ),
            )
        };
        let diagnosis = Diagnosis {
            what,
            effect,
            advice,
            ..self.about(Cause::SilentHost, address)
        };
        diagnosis.with(Figures {
            seconds: Some(seconds),
            macs: vec![mac],
            networks: self.network_names(routers.iter().map(|(port, _)| *port)),
            ..Figures::of(attempts.count, "packets")
        })
    }
}

/// Whether nothing has come from the MAC of the last answer during the attempts.
fn is_mac_silent(attempts: &Attempts) -> bool {
    attempts.silent_since.is_some_and(|since| {
        since.since(attempts.first) <= RETRY_MS && attempts.last.since(since) >= MIN_SPAN_MS
    })
}
