//! Addresses that this node fails to resolve: `no-answer`, `answer-lost` and `scan`.
//!
//! The uplink shows that requests leave and whether replies arrive. All routers and the host send with one MAC, so only
//! the mirror's packet-ins can name a network.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{
    AgentMode, Cause, Diagnosis, Figures, Finding, Inspection, Neighbour, RequestTable,
    finding::counted, inspection::MANY,
};
use crate::{
    base::text::names,
    diagnosis::evidence::{Series, Target},
    model::constants::{BUFFER_TIMEOUT_MS, PROBE_INTERVAL_SIXTEENTHS},
};

/// Time span of unanswered requests from which `no-answer` is reported, in ms. A kernel's three retries span 2 s.
const REPLY_TIMEOUT_MS: u64 = 3_000;
/// Minimum number of unanswered requests for an incident. Fewer may have been lost on the way.
const MIN_REQUESTS: u64 = 3;
/// How long OVN may take to make a row of a reply, ms.
const LEARN_TIMEOUT_MS: u64 = 3_000;
/// The subject of a scan whose network is not known.
const THIS_NODE: &str = "this node";

/// The external ports of the followers that wait for an address, and the longest wait in ms.
#[derive(Debug, Default)]
struct Waiting {
    ports: Vec<Arc<str>>,
    ms: u64,
}

impl Waiting {
    /// Whether a follower has repeated its request. A single one may be a probe whose row has just aged out.
    const fn is_repeated(&self) -> bool {
        self.ms > BUFFER_TIMEOUT_MS
    }
}

impl Inspection<'_> {
    /// Whether a request of this node is without a reply.
    #[doc(hidden)]
    #[must_use]
    pub fn has_unanswered_requests(&self) -> bool {
        let mut mirror = self.evidence.mirror.iter();
        self.requests.is_some_and(RequestTable::has_unanswered)
            || mirror.any(|mirror| !mirror.unanswered(self.now).is_empty())
    }

    pub(super) fn resolution(&self, found: &mut Vec<Finding>) {
        let mut waiting = BTreeMap::<IpAddr, Waiting>::new();
        for (address, port, ms) in self
            .evidence
            .mirror
            .iter()
            .flat_map(|mirror| mirror.unanswered(self.now))
        {
            if self.gateway.role(address).is_neighbor() {
                let waiting = waiting.entry(address).or_default();
                waiting.ports.push(port);
                waiting.ms = waiting.ms.max(ms);
            }
        }
        let scanned = self.scans(&waiting, found);
        let Some(requests) = self.requests else {
            // No program sees the requests leave: there are only the packet-ins.
            let lasting = waiting
                .iter()
                .filter(|(address, waiting)| waiting.is_repeated() && !scanned.contains(address));
            for (&address, waiting) in lasting {
                let reply = self.neighbour(address).and_then(Neighbour::last_reply);
                if reply.is_some_and(|at| self.now.at.since(at) < BUFFER_TIMEOUT_MS) {
                    found.push(self.answer_lost(address, None, waiting));
                } else if !self.gateway.is_service(address) {
                    found.push(self.no_answer(address, None, waiting));
                }
            }
            return;
        };
        let nobody = Waiting::default();
        for (address, target) in requests
            .targets()
            .filter(|(address, _)| !scanned.contains(address))
        {
            let waiting = waiting.get(&address).unwrap_or(&nobody);
            if let Some(series) = target
                .unanswered
                .filter(|series| self.is_loss(address, series, waiting))
            {
                found.push(self.no_answer(address, Some(series), waiting));
            } else if let Some(series) = self.lost_replies(target, waiting) {
                found.push(self.answer_lost(address, Some(series), waiting));
            }
        }
    }

    /// Whether unanswered requests show that pods lose packets. OVN also probes rows that no pod uses, whose hosts may
    /// be gone for good.
    fn is_loss(&self, address: IpAddr, series: &Series, waiting: &Waiting) -> bool {
        let is_lasting = series.readings >= 2
            && series.requests >= MIN_REQUESTS
            && series.span_ms() >= REPLY_TIMEOUT_MS;
        let is_more_than_probes = || {
            // ovn-controller probes a row every 3/16 of the age threshold at most.
            let age = self
                .evidence
                .group
                .source
                .mac_binding_age_threshold
                .of(address);
            let period_ms = age.map(|age| {
                u64::try_from(age.as_millis() * u128::from(PROBE_INTERVAL_SIXTEENTHS) / 16)
                    .unwrap_or(u64::MAX)
            });
            let rounds = period_ms.and_then(|period| series.span_ms().checked_div(period));
            let probes = rounds.map_or(0, |rounds| (rounds + 1) * series.max_rows as u64);
            self.bindings.is_some() && series.requests - series.untimed > probes
        };
        is_lasting
            && !self.gateway.is_service(address)
            && (self.is_next_hop(address) || waiting.is_repeated() || is_more_than_probes())
    }

    /// The series of requests that are answered, and still repeated because a router creates no row.
    fn lost_replies(&self, target: &Target, waiting: &Waiting) -> Option<Series> {
        let of_followers = target.answered.filter(|_| waiting.is_repeated());
        let mut series = [target.unlearnt, of_followers].into_iter().flatten();
        series.find(|series| {
            series.readings >= 3
                && series.last.since(series.since.max(self.stalled)) >= LEARN_TIMEOUT_MS
        })
    }

    /// Adds a finding for each sender of requests for many addresses without a host, and returns these addresses.
    fn scans(
        &self,
        waiting: &BTreeMap<IpAddr, Waiting>,
        found: &mut Vec<Finding>,
    ) -> BTreeSet<IpAddr> {
        let silent: Vec<IpAddr> = match self.requests {
            Some(requests) => {
                // The mirror drops the sender of a request when OVN's buffer times out, so the address must leave the
                // scan earlier.
                let is_silent = |series: Series| {
                    let [first, last] = [series.since, series.last].map(|at| self.now.at.since(at));
                    series.max_rows == 0
                        && first >= REPLY_TIMEOUT_MS
                        && last < BUFFER_TIMEOUT_MS - 1_000
                };
                let targets = requests
                    .targets()
                    .filter(|(_, target)| target.unanswered.is_some_and(is_silent));
                targets.map(|(address, _)| address).collect()
            }
            None => {
                let lasting = waiting
                    .iter()
                    .filter(|(_, waiting)| waiting.ms >= REPLY_TIMEOUT_MS);
                lasting.map(|(address, _)| *address).collect()
            }
        };
        let mut by_sender = BTreeMap::<Option<&Arc<str>>, Vec<IpAddr>>::new();
        // Hosts that were there and are gone are no scan, nor are the cluster's services.
        let is_unknown = |address: &IpAddr| {
            self.neighbour(*address).is_none()
                && !self.is_next_hop(*address)
                && self.gateway.routes.get(*address).is_none()
                && !self.gateway.is_service(*address)
        };
        for address in silent.into_iter().filter(is_unknown) {
            match waiting
                .get(&address)
                .map(|waiting| waiting.ports.as_slice())
            {
                Some([port]) => by_sender.entry(Some(port)).or_default().push(address),
                Some(_) => {}
                None => by_sender.entry(None).or_default().push(address),
            }
        }
        let excess = self
            .evidence
            .mirror
            .map(|mirror| mirror.ignored_requests())
            .unwrap_or_default();
        by_sender.retain(|port, addresses| {
            addresses.len() > MANY || port.is_some_and(|port| excess.contains_key(port))
        });
        let scanned = by_sender.values().flatten().copied().collect();
        // The mirror does not track all requests of a follower that scans: the rest is that follower's too.
        if by_sender.len() > 1 {
            by_sender.remove(&None);
        }
        found.extend(
            by_sender
                .iter()
                .map(|(port, addresses)| self.scan(*port, addresses)),
        );
        scanned
    }

    fn scan(&self, port: Option<&Arc<str>>, addresses: &[IpAddr]) -> Finding {
        let sender = match (port, self.mode) {
            (Some(port), _) => self.evidence.network(port),
            (None, AgentMode::Steering { .. }) => "the default network or the host".into(),
            (None, _) => THIS_NODE.into(),
        };
        let advice = match (self.mode, port) {
            (AgentMode::Steering { limits_scans: true }, Some(_)) => {
                "find the pod that scans; `neighsteer status` shows whether --scan-limit has given its router a meter of its own"
            }
            (AgentMode::Steering { .. }, Some(_)) => {
                "find the pod that scans, or set --scan-limit to give its router a meter of its own"
            }
            (AgentMode::Steering { .. }, None) => {
                "find the pod or process that scans: the default network's router gets no scan limit"
            }
            (AgentMode::Observing, _) => {
                "find the pod or process that scans; an agent that steers names the network"
            }
            (AgentMode::Paused, _) => {
                "find the pod or process that scans; after `neighsteer resume` the agent names the network"
            }
            (AgentMode::StandingDown, _) => "find the pod or process that scans",
        };
        let targets = match addresses.len() {
            1 => "1 address that does not answer".to_owned(),
            count => format!("{count} addresses that do not answer"),
        };
        let diagnosis = Diagnosis {
            what: format!("{sender} sends requests for {targets}: {}", names(addresses)),
            effect: "if `rate-limit` is open too, all networks of this node lose first packets to new neighbours".to_owned(),
            advice: advice.to_owned(),
            ..self.about(Cause::Scan, port.map_or(THIS_NODE, |port| port))
        };
        diagnosis.with(Figures {
            networks: self.network_names(port),
            ..Figures::of(addresses.len(), "addresses")
        })
    }

    fn no_answer(&self, address: IpAddr, series: Option<Series>, waiting: &Waiting) -> Finding {
        let (name, sent) = (self.named(address), self.sent(address, series, waiting));
        let rows = self
            .bindings
            .map(|rows| rows.index().macs(address))
            .unwrap_or_default();
        let last_seen = self.neighbour(address).and_then(Neighbour::mac);
        let mac = rows.first().map(|(_, mac)| *mac).or(last_seen);
        let check = "check that the host is up, and that its switch port is in this network";
        let (what, advice) = match (mac, self.other_vlan(address)) {
            (_, Some(vlan)) => (
                format!(
                    "{name} sends its frames {vlan}, where the gateway routers are not: {sent}"
                ),
                "put the host's switch port and this node's into one VLAN".to_owned(),
            ),
            (Some(mac), _) if !rows.is_empty() => (
                format!(
                    "{name} does not answer, and {mac} is still its MAC on {}: {sent}",
                    counted(rows.len(), "gateway router")
                ),
                format!(
                    "{check}; if it has a new MAC, have it announce that ({})",
                    super::advice::announce_command(address)
                ),
            ),
            (Some(mac), _) => (
                format!("{name} does not answer any more; it was at {mac}: {sent}"),
                check.to_owned(),
            ),
            (None, _) => (
                format!("no host answers for {name}: {sent}"),
                "check that the address is right, and that the host is up and in this network"
                    .to_owned(),
            ),
        };
        let diagnosis = Diagnosis {
            what,
            effect: self.unreachable(address),
            advice,
            ..self.about(Cause::NoAnswer, address)
        };
        diagnosis.with(Figures {
            macs: Vec::from_iter(mac),
            ..self.request_figures(series, waiting)
        })
    }

    fn answer_lost(&self, address: IpAddr, series: Option<Series>, waiting: &Waiting) -> Finding {
        let (name, sent) = (self.named(address), self.sent(address, series, waiting));
        let claim = self
            .neighbour(address)
            .and_then(|neighbour| neighbour.claims.first());
        let at = claim
            .map(|claim| format!(" ({})", claim.mac))
            .unwrap_or_default();
        let (what, advice) = if claim.is_some_and(|claim| claim.last_answer.is_none()) {
            (
                format!(
                    "{name}{at} only announces itself, from which OVN creates no MAC binding: {sent}"
                ),
                "have the host send a reply to the requester".to_owned(),
            )
        } else {
            (
                format!(
                    "{name}{at} answers, but OVN creates no MAC binding from its replies: {sent}"
                ),
                format!(
                    "`neighsteer why {} {address}` traces the reply",
                    self.example_network(waiting)
                ),
            )
        };
        let diagnosis = Diagnosis {
            what,
            effect: self.unreachable(address),
            advice,
            ..self.about(Cause::AnswerLost, address)
        };
        diagnosis.with(Figures {
            macs: Vec::from_iter(claim.map(|claim| claim.mac)),
            ..self.request_figures(series, waiting)
        })
    }

    /// A waiting network's name for a command line, if it needs no quoting.
    fn example_network(&self, waiting: &Waiting) -> String {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-./".contains(c);
        let mut networks = self.network_names(&waiting.ports).into_iter();
        let plain = networks.find(|name| name.chars().all(is_plain) && !name.starts_with('-'));
        plain.unwrap_or_else(|| "NETWORK".to_owned())
    }

    /// A clause that says which networks have sent how many requests for an address.
    fn sent(&self, address: IpAddr, series: Option<Series>, waiting: &Waiting) -> String {
        let networks = names(waiting.ports.iter().map(|port| self.evidence.network(port)));
        let Some(series) = series else {
            return format!(
                "requests have come from {networks} for {} s",
                waiting.ms / 1_000
            );
        };
        let kind = if address.is_ipv4() {
            "ARP request"
        } else {
            "neighbor solicitation"
        };
        let (requests, seconds) = (
            counted(series.requests, kind),
            series.span_ms().div_ceil(1_000),
        );
        let sent = format!("this node has sent {requests} in {seconds} s");
        if networks.is_empty() {
            sent
        } else {
            format!("{sent}, for {networks}")
        }
    }

    fn request_figures(&self, series: Option<Series>, waiting: &Waiting) -> Figures {
        let counted = series.map_or_else(
            || Figures::of(waiting.ports.len(), "routers"),
            |series| Figures::of(series.requests, "requests"),
        );
        Figures {
            seconds: Some(
                series
                    .map_or(waiting.ms, |series| series.span_ms())
                    .div_ceil(1_000),
            ),
            networks: self.network_names(&waiting.ports),
            ..counted
        }
    }

    /// The `effect` sentence for an address that routers cannot resolve.
    fn unreachable(&self, address: IpAddr) -> String {
        if self.is_next_hop(address) {
            format!("whole networks are cut off from everything that is routed through {address}")
        } else {
            format!("packets that wait for the MAC of {address} are lost")
        }
    }

    /// «on VLAN N» or «untagged», if frames of an address have lately come in on another VLAN than the routers'.
    fn other_vlan(&self, address: IpAddr) -> Option<String> {
        let vlans = self.evidence.book.vlans_of(address, self.now.at);
        let vlan = vlans
            .into_iter()
            .find(|vlan| *vlan != self.gateway.vlan())?;
        Some(match vlan {
            0 => "untagged".to_owned(),
            vlan => format!("on VLAN {vlan}"),
        })
    }
}
