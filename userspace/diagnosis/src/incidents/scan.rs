//! Detects `scan`, where a single sender tries to resolve many unused addresses.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_contract::words::names;
use neighsteer_ovn::model::constants::BUFFER_TIMEOUT_MS;

use super::{
    Affected, AgentMode, Cause, Diagnosis, Figures, Finding, Inspection, Scope,
    finding::MAX_LISTED,
    no_answer::{REPLY_TIMEOUT_MS, WaitingFollowers},
};
use crate::evidence::{RequestSeries, RequestTable};

/// An address stops counting towards a scan this many ms before OVN's buffer times out.
const EXPIRY_MARGIN_MS: u64 = 1_000;

impl Inspection<'_> {
    /// Adds a finding for each sender that is scanning, and returns the scanned addresses.
    pub(super) fn check_scans(
        &self,
        waiting: &BTreeMap<IpAddr, WaitingFollowers>,
        findings: &mut Vec<Finding>,
    ) -> BTreeSet<IpAddr> {
        let silent = self.timed_out_addresses(waiting);

        // Keyed by the requesting follower's external port, or `None` if the sender is unknown.
        let mut by_sender = BTreeMap::<Option<&Arc<str>>, Vec<IpAddr>>::new();
        // Hosts that used to exist and cluster services are not part of a scan.
        let is_unused_address = |address: &IpAddr| {
            self.neighbour(*address).is_none()
                && !self.is_next_hop(*address)
                && !self.is_on_other_vlan(*address)
                && self.gateway.next_hop_kinds.get(*address).is_none()
                && !self.gateway.is_service(*address)
        };
        for address in silent.into_iter().filter(is_unused_address) {
            match waiting
                .get(&address)
                .map(|waiting| waiting.ports.as_slice())
            {
                Some([port]) => by_sender.entry(Some(port)).or_default().push(address),
                // An address that several routers want is not attributed to a scan.
                Some(_) => {}
                None => by_sender.entry(None).or_default().push(address),
            }
        }

        // A sender is scanning if it has too many unanswered addresses, or if it sends so many
        // requests that the mirror ignores some.
        let ignored_requests = self
            .evidence
            .mirror
            .map(|mirror| mirror.ignored_requests())
            .unwrap_or_default();
        by_sender.retain(|port, addresses| {
            addresses.len() > RequestTable::MAX_UNANSWERED
                || port.is_some_and(|port| ignored_requests.contains_key(port))
        });

        let mut scanned: BTreeSet<_> = by_sender.values().flatten().copied().collect();
        if let Some(requests) = self.requests {
            // At the start and end of a scan, too few addresses are pending to qualify as a scan.
            // Avoid reporting them individually.
            let ended_by_last_scan =
                |series: RequestSeries| requests.last_scan.is_some_and(|at| series.last <= at);
            let is_part_of_scan = |series: RequestSeries| {
                // A scan does not keep requesting the same address for this long.
                let is_still_requested = series.span_ms() > BUFFER_TIMEOUT_MS
                    && self.now.at.since(series.last) < 2 * REPLY_TIMEOUT_MS;
                series.never_had_row() && ended_by_last_scan(series) && !is_still_requested
            };
            let scan_targets = requests
                .targets()
                .filter(|(_, target)| target.unanswered.is_some_and(is_part_of_scan));
            scanned.extend(
                scan_targets
                    .map(|(address, _)| address)
                    .filter(is_unused_address),
            );
        }

        // The mirror only tracks some of a scanning follower's requests, so assume the unattributed
        // ones came from it too.
        if by_sender.len() > 1 {
            by_sender.remove(&None);
        }
        for (port, addresses) in &by_sender {
            findings.push(self.scan_finding(*port, addresses));
        }
        scanned
    }

    fn is_on_other_vlan(&self, address: IpAddr) -> bool {
        self.describe_other_vlan(address).is_some()
    }

    /// Returns the addresses whose requests have timed out.
    fn timed_out_addresses(&self, waiting: &BTreeMap<IpAddr, WaitingFollowers>) -> Vec<IpAddr> {
        match self.requests {
            Some(requests) => {
                // The mirror forgets who sent a request when OVN's buffer times out, so expire the
                // address slightly before that.
                let is_silent = |series: RequestSeries| {
                    let first_age = self.now.at.since(series.started_at);
                    let last_age = self.now.at.since(series.last);
                    series.never_had_row()
                        && first_age >= REPLY_TIMEOUT_MS
                        && last_age < BUFFER_TIMEOUT_MS - EXPIRY_MARGIN_MS
                };
                requests
                    .targets()
                    .filter(|(_, target)| target.unanswered.is_some_and(is_silent))
                    .map(|(address, _)| address)
                    .collect()
            }
            None => waiting
                .iter()
                .filter(|(_, waiting)| waiting.longest_wait_ms >= REPLY_TIMEOUT_MS)
                .map(|(address, _)| *address)
                .collect(),
        }
    }

    fn scan_finding(&self, port: Option<&Arc<str>>, addresses: &[IpAddr]) -> Finding {
        let sender = match (port, self.mode) {
            (Some(port), _) => self.evidence.describe_network(port),
            (None, AgentMode::Steering { .. }) => "the default network or the host".into(),
            (None, _) => "this node".into(),
        };
        let advice = match (self.mode, port) {
            // The scan limit only meters ARP.
            (AgentMode::Steering { .. }, Some(_)) if addresses.iter().all(IpAddr::is_ipv6) => {
                "find the scanning pod"
            }
            (AgentMode::Steering { limits_scans: true }, Some(_)) => {
                "find the scanning pod; `neighsteer status` shows whether --scan-limit has given \
                 its router its own meter"
            }
            (AgentMode::Steering { .. }, Some(_)) => {
                "find the scanning pod, or set --scan-limit to give its router its own meter"
            }
            (AgentMode::Steering { .. }, None) => {
                "find the scanning pod or process: the scan limit does not apply to the default \
                 network's router"
            }
            (AgentMode::Observing, _) => {
                "find the scanning pod or process; with steering on, the agent names the network"
            }
            (AgentMode::Paused, _) => {
                "find the scanning pod or process; after `neighsteer resume` the agent names the \
                 network"
            }
            (AgentMode::StandingDown, _) => "find the scanning pod or process",
        };

        let targets = match addresses.len() {
            1 => "1 address that does not answer".to_owned(),
            count => format!("{count} addresses that do not answer"),
        };
        let subject = match port {
            Some(port) => Affected::from(&**port),
            None => Scope::ThisNode.into(),
        };
        let diagnosis = Diagnosis {
            what: format!(
                "{sender} sends requests for {targets}: {}",
                names(addresses)
            ),
            effect: "its packets to these addresses are lost; if its requests exceed an OVN \
                meter, other networks lose first packets too"
                .to_owned(),
            advice: advice.to_owned(),
            ..self.new_diagnosis(Cause::Scan, subject)
        };
        diagnosis.with_figures(Figures {
            networks: self.network_names(port),
            addresses: addresses.iter().copied().take(MAX_LISTED).collect(),
            ..Figures::new(addresses.len(), "addresses")
        })
    }
}
