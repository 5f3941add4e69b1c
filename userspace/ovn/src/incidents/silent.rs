//! `silent-host`: packets go to a MAC that routers still have, and nothing comes back.
//!
//! No ARP or NDP frame shows this until OVN probes the row. The evidence is the node's own TCP SYNs and echo requests.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    Cause, Diagnosis, Figures, Finding, Inspection, Neighbour, bindings::BindingIndex,
    finding::counted,
};
use crate::{gateway::Role, ids::Mac, time::Millis};

/// Fewer attempts may have been lost on the way.
const MIN_ATTEMPTS: u64 = 3;
/// They must span this long, ms.
const MIN_SPAN_MS: u64 = 2_900;
/// After this long without an attempt nothing is being lost any more, ms.
const IDLE_MS: u64 = 5_000;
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
    /// Whether the address has answered an earlier attempt.
    pub has_answered: bool,
    /// Since when no packet has come from the MAC that brought that answer.
    pub silent_since: Option<Millis>,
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
                role if role.is_neighbor() && !self.filters(attempts) => Some(attempts.address),
                _ => None,
            };
            if let Some(neighbor) = neighbor.filter(|it| !self.has_sent_since(*it, attempts)) {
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

    /// Whether a neighbour replies to ARP or NS, and has never answered anything else.
    fn filters(&self, attempts: &Attempts) -> bool {
        let address = attempts.address;
        let request = self.requests.and_then(|it| it.last_request(address));
        let reply = self.neighbour(address).and_then(Neighbour::last_reply);
        !attempts.has_answered && request.is_some() && reply >= request
    }

    /// The next hop of attempts, if it has forwarded their answers before and now forwards nothing at all. A remote
    /// address that never answered says nothing about it: egress is often blocked.
    fn silent_next_hop(
        &self,
        attempts: &Attempts,
        rows: Option<&BindingIndex<'_>>,
    ) -> Option<IpAddr> {
        let since = attempts.silent_since?;
        if since.since(attempts.first) > RETRY_MS || attempts.last.since(since) < MIN_SPAN_MS {
            return None;
        }
        let has_mac = |hop: &IpAddr| {
            let rows = rows.map(|it| it.macs(*hop)).unwrap_or_default();
            hop.is_ipv4() == attempts.address.is_ipv4()
                && rows.iter().any(|(_, mac)| *mac == attempts.mac)
        };
        self.gateway.next_hops().find(has_mac)
    }

    /// Whether ARP or NDP has shown the neighbour at that MAC after the first attempt, and after the last request.
    fn has_sent_since(&self, neighbor: IpAddr, attempts: &Attempts) -> bool {
        let mut claims = self
            .neighbour(neighbor)
            .into_iter()
            .flat_map(|it| &it.claims);
        let request = self.requests.and_then(|it| it.last_request(neighbor));
        // The reply to a newer request may be on its way.
        let request = request.filter(|at| self.now.at.since(*at) >= RETRY_MS);
        claims.any(|it| {
            it.mac == attempts.mac && it.last > attempts.first && Some(it.last) >= request
        })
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
        let diagnosis = Diagnosis {
            what: format!(
                "nothing comes from {} at {mac}{known}: this node has sent {} TCP SYNs or echo requests to {destination} in {seconds} s",
                self.named(address),
                attempts.count,
            ),
            effect: format!("if the host is down or has another MAC, {effect}"),
            advice: format!(
                "`neighsteer why NETWORK {destination}` sends a probe, which shows whether the host is down, has another MAC, or only filters these packets"
            ),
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
