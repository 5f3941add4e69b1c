//! Detects addresses that this node fails to resolve, either because nothing replies (`no-answer`)
//! or because the routers do not learn from the reply (`answer-lost`).
//!
//! The uplink counters show which requests are sent and whether replies arrive. Since the host and
//! all routers share one MAC, only the mirror's packet-ins can identify the requesting network.
//!
//! A "row" is a router's `MAC_Binding` row, and a `RequestSeries` is a run of requests for one address.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_contract::words::{self, names};
use neighsteer_ovn::{
    base::time::Millis,
    model::constants::{BUFFER_TIMEOUT_MS, PROBE_INTERVAL_SIXTEENTHS},
};

use super::{AgentMode, Cause, Diagnosis, Figures, Finding, Inspection};
use crate::evidence::{
    IpTraffic, Neighbour, RequestHistory, RequestSeries, RequestTable, is_link_local,
};

/// How long requests must go unanswered before `no-answer` is reported, in ms. A kernel's three
/// retries span 2 s.
pub(super) const REPLY_TIMEOUT_MS: u64 = 3_000;
/// Minimum number of unanswered requests for an incident. Anything less could be ordinary packet
/// loss.
const MIN_REQUESTS: u64 = 3;
/// How many polls of the eBPF counters must show new requests before `no-answer` is reported.
const MIN_UNANSWERED_READINGS: u32 = 2;
/// How many polls must show new requests before `answer-lost` is reported.
const MIN_UNLEARNT_READINGS: u32 = 3;
/// How long a reply shows that a neighbour is up. Healing probes a next hop more often than that.
const RECENT_REPLY_MS: u64 = 15_000;
/// How long OVN is allowed to take to create a row from a reply, in ms.
const LEARN_TIMEOUT_MS: u64 = 3_000;

/// The followers waiting for an address (by external port), and the longest wait in ms.
#[derive(Debug, Default)]
pub(super) struct WaitingFollowers {
    pub(super) ports: Vec<Arc<str>>,
    pub(super) longest_wait_ms: u64,
}

impl WaitingFollowers {
    /// Whether a follower has kept requesting for longer than OVN buffers a packet. A single
    /// request proves nothing, because OVN may have sent it to refresh a row that has since expired.
    const fn has_kept_requesting(&self) -> bool {
        self.longest_wait_ms > BUFFER_TIMEOUT_MS
    }
}

impl Inspection<'_> {
    /// Returns the addresses that have an unanswered request or a follower waiting for a row.
    #[must_use]
    pub fn unanswered_addresses(&self) -> Vec<IpAddr> {
        let awaited = self
            .evidence
            .mirror
            .iter()
            .flat_map(|mirror| mirror.pending_requests(self.now));
        self.requests
            .into_iter()
            .flat_map(RequestTable::unanswered_addresses)
            .chain(awaited.map(|(address, ..)| address))
            .collect()
    }

    /// Adds the `scan`, `no-answer` and `answer-lost` findings.
    pub(super) fn check_resolution(&self, traffic: &IpTraffic<'_>, findings: &mut Vec<Finding>) {
        let mut waiting_by_address = BTreeMap::<IpAddr, WaitingFollowers>::new();
        for (address, port, wait_ms) in self
            .evidence
            .mirror
            .iter()
            .flat_map(|mirror| mirror.pending_requests(self.now))
        {
            if self.gateway.role(address).is_neighbor() {
                let followers = waiting_by_address.entry(address).or_default();
                followers.ports.push(port);
                followers.longest_wait_ms = followers.longest_wait_ms.max(wait_ms);
            }
        }

        let scanned = self.check_scans(&waiting_by_address, findings);
        let Some(requests) = self.requests else {
            // No eBPF program is counting outgoing requests, so fall back to packet-ins.
            let persistent = waiting_by_address.iter().filter(|(address, waiting)| {
                waiting.has_kept_requesting() && !scanned.contains(address)
            });
            for (&address, waiting) in persistent {
                let reply = self.neighbour(address).and_then(Neighbour::last_reply);
                if reply.is_some_and(|at| self.now.at.since(at) < BUFFER_TIMEOUT_MS) {
                    findings.push(self.answer_lost_finding(address, None, waiting));
                } else if !self.gateway.is_service(address) {
                    findings.push(self.no_answer_finding(address, None, waiting));
                }
            }
            return;
        };

        let none_waiting = WaitingFollowers::default();
        for (address, history) in requests
            .targets()
            .filter(|(address, _)| !scanned.contains(address))
        {
            let waiting = waiting_by_address.get(&address).unwrap_or(&none_waiting);
            if let Some(series) = history
                .unanswered
                .filter(|series| self.indicates_packet_loss(address, series, waiting))
            {
                let mut finding = self.no_answer_finding(address, Some(series), waiting);
                if !waiting.has_kept_requesting() {
                    self.note_if_forwarding(&mut finding, address, series.started_at, traffic);
                }
                findings.push(finding);
            } else if let Some(series) = self.lost_replies(history, waiting) {
                findings.push(self.answer_lost_finding(address, Some(series), waiting));
            } else {
                findings.extend(self.unmirrored_finding(address, history, waiting));
            }
        }
    }

    /// Turns a `no-answer` into a warning if the next hop still forwards for all routers with a
    /// row. The unanswered requests may then be only the agent's own probes.
    fn note_if_forwarding(
        &self,
        finding: &mut Finding,
        address: IpAddr,
        since: Millis,
        traffic: &IpTraffic<'_>,
    ) {
        let macs = self
            .bindings
            .map(|rows| rows.macs(address))
            .unwrap_or_default();
        if let Some(figures) = &mut finding.figures
            && self.is_next_hop(address)
            && !macs.is_empty()
            && macs
                .iter()
                .all(|mac| self.is_forwarding((address, *mac), since, traffic))
        {
            figures.is_forwarding = true;
            finding.diagnosis.effect = format!(
                "{address} has forwarded this node's latest traffic; only a router or host that \
                 has to resolve it again loses packets"
            );
            "check the gateway's control plane, and its rate limit for ARP and NDP"
                .clone_into(&mut finding.diagnosis.advice);
        }
    }

    /// Whether the unanswered requests mean that pods are losing packets. They may not, since OVN
    /// also probes unused rows for hosts that have left permanently.
    fn indicates_packet_loss(
        &self,
        address: IpAddr,
        series: &RequestSeries,
        waiting: &WaitingFollowers,
    ) -> bool {
        let is_persistent = series.readings >= MIN_UNANSWERED_READINGS
            && series.requests >= MIN_REQUESTS
            && series.span_ms() >= REPLY_TIMEOUT_MS;

        // A router that still has a row sends no new request when the host comes back, so there is
        // no reply to see. Check instead whether traffic to the host's MAC works again.
        let works_since = |since| {
            let mac = self.neighbour(address).and_then(Neighbour::mac);
            mac.is_some_and(|mac| self.working_macs(address, since).contains(&mac))
        };
        let is_repaired =
            || self.now.at.since(series.last) >= BUFFER_TIMEOUT_MS && works_since(series.last);
        let is_unreachable = is_persistent && !is_repaired() && !self.gateway.is_service(address);
        if !is_unreachable || waiting.has_kept_requesting() {
            return is_unreachable;
        }
        if self.asked_at_other_mac.contains(&address) {
            return false;
        }
        if !self.is_next_hop(address) {
            return self.has_more_requests_than_probes(address, series);
        }
        // Some requests fail although the next hop is healthy: OVN probes the old MAC of an idle
        // router, and the reply to a request from an EgressIP can go to another node.
        let is_forwarding = !series.never_had_row()
            && works_since(Millis(series.last.0.saturating_sub(REPLY_TIMEOUT_MS)));
        !is_forwarding
            || (!self.has_replied_recently(address)
                && self.has_more_requests_than_probes(address, series))
    }

    /// Whether a neighbour has replied to some request recently, even if not to the latest ones.
    pub(super) fn has_replied_recently(&self, address: IpAddr) -> bool {
        let reply = self.neighbour(address).and_then(Neighbour::last_reply);
        reply.is_some_and(|at| self.now.at.since(at) < RECENT_REPLY_MS)
    }

    /// Whether there are more requests than OVN's periodic probes can account for.
    fn has_more_requests_than_probes(&self, address: IpAddr, series: &RequestSeries) -> bool {
        // ovn-controller probes a row at most once every 3/16 of the age threshold.
        let age_threshold = self
            .evidence
            .group
            .source
            .mac_binding_age_threshold
            .for_address(address);
        let period_ms = age_threshold.map(|age| {
            u64::try_from(age.as_millis() * u128::from(PROBE_INTERVAL_SIXTEENTHS) / 16)
                .unwrap_or(u64::MAX)
        });
        // Allow some slack, since a busy node may send one round late and shorten the gap to the
        // next.
        let rounds = period_ms.and_then(|period| {
            series
                .span_ms()
                .saturating_add(period / 2)
                .checked_div(period)
        });
        let probing_routers = series.max_rows as u64;
        let max_probes = rounds.map_or(0, |rounds| (rounds + 1) * probing_routers);
        // Leave out the first reading's requests, whose age is unknown.
        self.bindings.is_some() && series.requests - series.untimed_requests > max_probes
    }

    /// Finds requests that keep repeating despite being answered, because a router fails to create
    /// a row.
    fn lost_replies(
        &self,
        history: &RequestHistory,
        waiting: &WaitingFollowers,
    ) -> Option<RequestSeries> {
        let follower_series = if waiting.has_kept_requesting() {
            history.answered
        } else {
            None
        };
        let has_timed_out = |series: &RequestSeries| self.exceeds_learn_timeout(series);
        history
            .answered_without_row
            .filter(has_timed_out)
            .or_else(|| follower_series.filter(has_timed_out))
    }

    /// Whether the requests went on for longer than OVN needs to create a row, counting only the
    /// time since the agent or ovs-vswitchd last stalled.
    fn exceeds_learn_timeout(&self, series: &RequestSeries) -> bool {
        series.readings >= MIN_UNLEARNT_READINGS
            && series.last.since(series.started_at.max(self.stalled)) >= LEARN_TIMEOUT_MS
    }

    /// Reports `answer-lost` if another program steers replies to the source but does not mirror
    /// its row to any follower.
    fn unmirrored_finding(
        &self,
        address: IpAddr,
        history: &RequestHistory,
        waiting: &WaitingFollowers,
    ) -> Option<Finding> {
        let series = history.unmirrored.filter(|series| {
            self.mode == AgentMode::StandingDown && self.exceeds_learn_timeout(series)
        })?;
        // A missing row can only be noticed if the rows of at least one follower are read.
        let can_see_follower_rows =
            self.bindings?.routers_not_read() < self.evidence.group.followers.len();
        // OVN-Kubernetes uses static bindings rather than mirroring for node addresses.
        let mut other_nodes = self.own_addresses.node_objects.others.iter();
        if !can_see_follower_rows || other_nodes.any(|node| node.addresses.contains(&address)) {
            return None;
        }

        let mut finding = self.answer_lost_finding(address, Some(series), waiting);
        finding.diagnosis = Diagnosis {
            what: format!(
                "{} answers, but the program that steers this bridge does not mirror the \
                 source's MAC binding: {}",
                self.describe_address(address),
                self.describe_requests(address, Some(series), waiting)
            ),
            advice: "check that ovnkube-node runs on this node, and read its log".to_owned(),
            ..finding.diagnosis
        };
        Some(finding)
    }

    fn no_answer_finding(
        &self,
        address: IpAddr,
        series: Option<RequestSeries>,
        waiting: &WaitingFollowers,
    ) -> Finding {
        let name = self.describe_address(address);
        let request_summary = self.describe_requests(address, series, waiting);
        let mut rows = self
            .bindings
            .map(|rows| rows.index().macs(address))
            .unwrap_or_default();
        self.add_shared_bindings(address, &mut rows);
        let last_seen_mac = self.neighbour(address).and_then(Neighbour::mac);
        let mac = rows.first().map(|(_, mac)| *mac).or(last_seen_mac);

        let check_host_advice =
            "check that the host is up, and that its switch port is in this network";
        let (what, advice) = match (mac, self.describe_other_vlan(address)) {
            (_, Some(vlan)) => (
                format!(
                    "{name} sends its frames {vlan}, unlike the gateway routers: {request_summary}"
                ),
                "put the host's switch port in the same VLAN as this node's".to_owned(),
            ),
            (Some(mac), _) if !rows.is_empty() => (
                format!(
                    "{name} does not answer, and {mac} is still its MAC on {}: {request_summary}",
                    words::count(
                        rows.iter().filter(|row| row.1 == mac).count(),
                        "gateway router"
                    )
                ),
                format!(
                    "{check_host_advice}; if it has a new MAC, have it announce the change ({})",
                    super::advice::announce_to_routers_command(
                        address,
                        self.gateway.learns_from_requests_of(address)
                    )
                ),
            ),
            (Some(mac), _) => (
                format!("{name} does not answer any more; it was at {mac}: {request_summary}"),
                check_host_advice.to_owned(),
            ),
            (None, _) => (
                format!("no host answers for {name}: {request_summary}"),
                "check that the address is right, and that the host is up and in this network"
                    .to_owned(),
            ),
        };
        let diagnosis = Diagnosis {
            what,
            effect: self.unreachable_effect(address),
            advice,
            ..self.new_diagnosis(Cause::NoAnswer, address)
        };
        diagnosis.with_figures(Figures {
            macs: mac.into_iter().collect(),
            ..self.request_figures(series, waiting)
        })
    }

    fn answer_lost_finding(
        &self,
        address: IpAddr,
        series: Option<RequestSeries>,
        waiting: &WaitingFollowers,
    ) -> Finding {
        let name = self.describe_address(address);
        let request_summary = self.describe_requests(address, series, waiting);
        let claim = self
            .neighbour(address)
            .and_then(|neighbour| neighbour.claims.first());
        let mac_suffix = claim
            .map(|claim| format!(" ({})", claim.mac))
            .unwrap_or_default();
        let (what, advice) = if claim.is_some_and(|claim| claim.last_answer.is_none()) {
            (
                format!(
                    "{name}{mac_suffix} only announces itself, and OVN creates no MAC binding \
                     from announcements: {request_summary}"
                ),
                "have the host send a reply to the requester".to_owned(),
            )
        } else {
            (
                format!(
                    "{name}{mac_suffix} answers, but OVN creates no MAC binding from its \
                     replies: {request_summary}"
                ),
                format!(
                    "`neighsteer why {} {address}` traces the reply",
                    self.example_network(waiting)
                ),
            )
        };
        let diagnosis = Diagnosis {
            what,
            effect: self.unreachable_effect(address),
            advice,
            ..self.new_diagnosis(Cause::AnswerLost, address)
        };
        diagnosis.with_figures(Figures {
            macs: claim.map(|claim| claim.mac).into_iter().collect(),
            ..self.request_figures(series, waiting)
        })
    }

    /// Picks a waiting network whose name is safe to use unquoted in a shell, falling back to the
    /// placeholder `NETWORK`.
    fn example_network(&self, waiting: &WaitingFollowers) -> String {
        let is_shell_safe = |c: char| c.is_ascii_alphanumeric() || "-./".contains(c);
        self.network_names(&waiting.ports)
            .into_iter()
            .find(|name| name.chars().all(is_shell_safe) && !name.starts_with('-'))
            .unwrap_or_else(|| "NETWORK".to_owned())
    }

    /// Describes how many requests were sent for an address, and by which networks.
    fn describe_requests(
        &self,
        address: IpAddr,
        series: Option<RequestSeries>,
        waiting: &WaitingFollowers,
    ) -> String {
        let networks = names(
            waiting
                .ports
                .iter()
                .map(|port| self.evidence.describe_network(port)),
        );
        let Some(series) = series else {
            return format!(
                "requests have come from {networks} for {} s",
                waiting.longest_wait_ms / 1_000
            );
        };
        let kind = if address.is_ipv4() {
            "ARP request"
        } else {
            "neighbour solicitation"
        };
        let requests = words::count(series.requests, kind);
        let seconds = series.span_ms().div_ceil(1_000);
        let request_summary = format!("this node has sent {requests} in {seconds} s");
        if networks.is_empty() {
            request_summary
        } else {
            format!("{request_summary}, for {networks}")
        }
    }

    fn request_figures(
        &self,
        series: Option<RequestSeries>,
        waiting: &WaitingFollowers,
    ) -> Figures {
        let figures = match series {
            Some(series) => Figures::new(series.requests, "requests"),
            None => Figures::new(waiting.ports.len(), "routers"),
        };
        Figures {
            seconds: Some(
                series
                    .map_or(waiting.longest_wait_ms, |series| series.span_ms())
                    .div_ceil(1_000),
            ),
            networks: self.network_names(&waiting.ports),
            ..figures
        }
    }

    /// The `effect` sentence for an address that routers cannot resolve.
    fn unreachable_effect(&self, address: IpAddr) -> String {
        if self.is_next_hop(address) {
            format!("whole networks are cut off from everything that is routed through {address}")
        } else {
            format!("packets waiting for the MAC of {address} are lost")
        }
    }

    /// Returns "on VLAN N" or "untagged" if the address was seen outside the routers' VLAN in the
    /// last 10 s. Link-local addresses are ignored because they are scoped to a single VLAN.
    pub(super) fn describe_other_vlan(&self, address: IpAddr) -> Option<String> {
        if is_link_local(address) {
            return None;
        }
        let vlan = self
            .neighbour_table()
            .vlans_claiming(address, self.now.at)
            .into_iter()
            .find(|vlan| *vlan != self.gateway.vlan())?;
        Some(match vlan {
            0 => "untagged".to_owned(),
            vlan => format!("on VLAN {vlan}"),
        })
    }
}
