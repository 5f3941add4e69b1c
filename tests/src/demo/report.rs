//! Holds the demo results, formats them as a table, and checks that they show the expected
//! improvements.

use std::fmt::{self, Display};

use serde::Serialize;

use super::measure::{FRAMES, TraceSummary};
use super::simultaneous::{self, CONNECTIONS_PER_POD, SimultaneousConnections};
use crate::lab::Versions;

/// Maximum number of flow table lookups (resubmits) that Open vSwitch performs for one frame.
const RESUBMIT_LIMIT: usize = 4096;

/// The result of a single ping to an unresolved host.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct FirstPing {
    /// Round-trip time in milliseconds, or `None` if there was no reply.
    pub(crate) round_trip_ms: Option<f64>,
}

/// Results for one flow configuration (fan-out or steered).
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct PhaseResults {
    /// A unicast ARP reply.
    pub(crate) arp_reply: TraceSummary,
    /// A unicast Neighbor Advertisement.
    pub(crate) advertisement: TraceSummary,
    /// ovs-vswitchd CPU time per 1,000 ARP replies, each from a new neighbour.
    pub(crate) vswitchd_cpu_seconds_per_1000_frames: f64,
    /// How many of the 50 new neighbours were learnt by at least one gateway router.
    pub(crate) neighbours_known: usize,
    /// Number of gateway routers that can reach a new neighbour, using either their own row or the
    /// shared lookup.
    pub(crate) routers_with_binding: usize,
    /// Replies to one broadcast request for the node's address.
    pub(crate) replies_to_who_has: usize,
    /// Results for simultaneous connections.
    #[serde(rename = "together")]
    pub(crate) simultaneous: SimultaneousConnections,
    /// Time until new connections succeed after a host silently changes its MAC, or `None` if it
    /// exceeds 10 s.
    pub(crate) stale_mac_seconds: Option<f64>,
    /// First IPv4 ping from the last UDN's pod.
    pub(crate) ping_ipv4: FirstPing,
    /// First IPv6 ping from the last UDN's pod.
    pub(crate) ping_ipv6: FirstPing,
}

/// The complete results of a demo run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    /// Number of primary UDNs, excluding the default network.
    pub(crate) udns: u16,
    /// The versions of OVN and Open vSwitch.
    pub(crate) versions: Versions,
    /// The OVN-Kubernetes release that the lab's bridge was modelled on.
    pub(crate) ovnkube: String,
    /// Results without the agent, when the legacy flows fan each frame out to every router.
    pub(crate) legacy: PhaseResults,
    /// Results with steering and mirroring.
    pub(crate) steered: PhaseResults,
    /// The agent's resident memory at the end.
    pub(crate) agent_resident_bytes: u64,
}

impl Report {
    /// Lists the expected improvements that this run did not show.
    #[must_use]
    pub fn unmet_expectations(&self) -> Vec<String> {
        let steered = &self.steered;
        let mut unmet = Vec::new();
        let mut check = |is_met: bool, text: String| {
            if !is_met {
                unmet.push(text);
            }
        };

        for (kind, steered_trace, legacy_trace) in [
            ("ARP reply", steered.arp_reply, self.legacy.arp_reply),
            ("NA", steered.advertisement, self.legacy.advertisement),
        ] {
            check(
                !steered_trace.over_limit && steered_trace.lookups < legacy_trace.lookups,
                format!(
                    "with steering, a unicast {kind} takes {} lookups, \
                     compared with {} without it",
                    steered_trace.lookups, legacy_trace.lookups
                ),
            );
            check(
                steered_trace.routers_that_learn == 1,
                format!(
                    "with steering, {} routers learn from a unicast {kind}, \
                     but only the default router should",
                    steered_trace.routers_that_learn
                ),
            );
        }
        let routers = usize::from(self.udns) + 1;
        check(
            steered.routers_with_binding == routers,
            format!(
                "with steering, {} of {routers} routers can send to a new neighbour",
                steered.routers_with_binding
            ),
        );
        check(
            steered.replies_to_who_has > 0,
            "with steering, requests for the node's address go unanswered".to_owned(),
        );
        check(
            steered.stale_mac_seconds.is_some(),
            "with the agent, a stale MAC does not heal".to_owned(),
        );

        let retried = steered.simultaneous.retried;
        let legacy_retried = self.legacy.simultaneous.retried;
        check(
            retried <= legacy_retried,
            format!(
                "with steering, {retried} simultaneous connections need a retry, \
                 compared with {legacy_retried} without it"
            ),
        );
        for (family, ping) in [("IPv4", steered.ping_ipv4), ("IPv6", steered.ping_ipv6)] {
            check(
                ping.round_trip_ms.is_some(),
                format!("with steering and mirroring, the first {family} ping is not answered"),
            );
        }
        unmet
    }

    /// Summarises the agent's effect in one sentence.
    fn verdict(&self) -> String {
        if !self.unmet_expectations().is_empty() {
            return "This run does not show all the expected improvements.".to_owned();
        }
        let legacy_trace = self.legacy.arp_reply;
        let steered_resubmits = format_thousands(self.steered.arp_reply.lookups);
        let routers = usize::from(self.udns) + 1;
        let cut_off = routers.saturating_sub(legacy_trace.routers_that_learn);
        if cut_off > 0 && legacy_trace.over_limit {
            format!(
                "Without the agent, {cut_off} of {routers} networks never get an ARP reply; \
                 with it, no network is cut off, \
                 and a reply takes {steered_resubmits} resubmits instead of more than {}.",
                format_thousands(RESUBMIT_LIMIT)
            )
        } else {
            format!(
                "With the agent, an ARP reply takes {steered_resubmits} resubmits instead of {}, \
                 and adding networks no longer pushes it towards the limit of {}.",
                format_thousands(legacy_trace.lookups),
                format_thousands(RESUBMIT_LIMIT)
            )
        }
    }

    /// Returns the table rows as `[label, legacy, steered]`.
    fn table_rows(&self) -> Vec<[String; 3]> {
        let row = |label: &str, cell: &dyn Fn(&PhaseResults) -> String| {
            [label.to_owned(), cell(&self.legacy), cell(&self.steered)]
        };
        let format_resubmits = |trace: TraceSummary| {
            if trace.over_limit {
                format!("more than {} (limit hit)", format_thousands(RESUBMIT_LIMIT))
            } else {
                format_thousands(trace.lookups)
            }
        };
        let routers = usize::from(self.udns) + 1;
        let pods = simultaneous::networks(self.udns).count();
        vec![
            row("OVS resubmits, unicast ARP reply", &|phase| {
                format_resubmits(phase.arp_reply)
            }),
            row("OVS resubmits, unicast NA", &|phase| {
                format_resubmits(phase.advertisement)
            }),
            row("copies of one ARP reply that OVN must process", &|phase| {
                phase.arp_reply.routers_that_learn.to_string()
            }),
            row("copies of one NA that OVN must process", &|phase| {
                phase.advertisement.routers_that_learn.to_string()
            }),
            row("neighbours learnt from a single frame", &|phase| {
                format!("{} of {FRAMES}", phase.neighbours_known)
            }),
            row(
                "gateway routers that can send to a new neighbour",
                &|phase| format!("{} of {routers}", phase.routers_with_binding),
            ),
            row(
                "ovs-vswitchd CPU per 1,000 ARP frames, new neighbours",
                &|phase| format!("{:.1} s", phase.vswitchd_cpu_seconds_per_1000_frames),
            ),
            row(
                "replies to one ARP request for the node's address",
                &|phase| phase.replies_to_who_has.to_string(),
            ),
            row("first IPv4 ping from the last UDN's pod", &|phase| {
                format_latency(phase.ping_ipv4.round_trip_ms)
            }),
            row("first IPv6 ping from the last UDN's pod", &|phase| {
                format_latency(phase.ping_ipv6.round_trip_ms)
            }),
            row(
                &format!("{pods} pods × {CONNECTIONS_PER_POD} simultaneous connections: retried"),
                &|phase| {
                    format!(
                        "{} of {}",
                        phase.simultaneous.retried, phase.simultaneous.connections
                    )
                },
            ),
            row("  median response time", &|phase| {
                format_latency(phase.simultaneous.median_ms)
            }),
            row(
                "  ARP requests on the wire, for 3 new neighbours",
                &|phase| phase.simultaneous.requests.to_string(),
            ),
            row(
                "outage after a host silently changes its MAC",
                &|phase| match phase.stale_mac_seconds {
                    Some(seconds) => format!("{seconds:.1} s"),
                    None => format!("over {} s", super::measure::MAX_OUTAGE.as_secs()),
                },
            ),
        ]
    }
}

impl Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let title = format!("one node, {} UDNs and the default network", self.udns);
        let mut lines = vec![[
            title,
            "without the agent".to_owned(),
            "with the agent".to_owned(),
        ]];
        lines.extend(self.table_rows());
        let width = |column: usize| {
            lines
                .iter()
                .filter_map(|line| line.get(column))
                .map(|cell| cell.chars().count())
                .max()
                .unwrap_or_default()
        };
        let label_width = width(0);
        let legacy_width = width(1);
        let steered_width = width(2);
        for (number, [label, legacy, steered]) in lines.iter().enumerate() {
            writeln!(
                formatter,
                "{label:<label_width$}   {legacy:>legacy_width$}   {steered:>steered_width$}"
            )?;
            // Underline the header, including the two gaps of three spaces.
            if number == 0 {
                writeln!(
                    formatter,
                    "{}",
                    "─".repeat(label_width + legacy_width + steered_width + 6)
                )?;
            }
        }

        let mebibytes = self.agent_resident_bytes / (1 << 20);
        writeln!(formatter, "agent's resident memory: {mebibytes} MiB")?;
        let Versions { ovn, open_vswitch } = &self.versions;
        writeln!(
            formatter,
            "versions: OVN {ovn}, Open vSwitch {open_vswitch}, bridge modelled on OVN-Kubernetes {}",
            self.ovnkube
        )?;
        writeln!(formatter, "\n{}", self.verdict())
    }
}

fn format_latency(time_ms: Option<f64>) -> String {
    match time_ms {
        None => "lost".to_owned(),
        Some(time_ms) => format!("{time_ms:.1} ms"),
    }
}

fn format_thousands(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", format_thousands(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steered(ping_ms: Option<f64>) -> PhaseResults {
        let trace = TraceSummary {
            lookups: 51,
            over_limit: false,
            routers_that_learn: 1,
        };
        phase_results(trace, ping_ms)
    }

    /// The resubmit limit stops each frame before it reaches the last 20 of the 101 routers.
    fn fanned_out(ping_ms: Option<f64>) -> PhaseResults {
        let trace = TraceSummary {
            lookups: RESUBMIT_LIMIT + 1,
            over_limit: true,
            routers_that_learn: 81,
        };
        phase_results(trace, ping_ms)
    }

    fn phase_results(trace: TraceSummary, ping_ms: Option<f64>) -> PhaseResults {
        let ping = FirstPing {
            round_trip_ms: ping_ms,
        };
        PhaseResults {
            arp_reply: trace,
            advertisement: trace,
            vswitchd_cpu_seconds_per_1000_frames: 1.0,
            neighbours_known: 50,
            routers_with_binding: 101,
            replies_to_who_has: 2,
            stale_mac_seconds: Some(2.0),
            simultaneous: SimultaneousConnections {
                connections: 42,
                retried: 0,
                median_ms: Some(20.0),
                requests: 3,
            },
            ping_ipv4: ping,
            ping_ipv6: ping,
        }
    }

    fn report(steered: PhaseResults) -> Report {
        Report {
            udns: 100,
            versions: Versions {
                ovn: "23.03.1".to_owned(),
                open_vswitch: "3.1.0".to_owned(),
            },
            ovnkube: "v1.3".to_owned(),
            legacy: fanned_out(None),
            steered,
            agent_resident_bytes: 1 << 24,
        }
    }

    #[test]
    fn successful_run_meets_all_expectations() {
        assert_eq!(
            report(steered(Some(14.0))).unmet_expectations(),
            Vec::<String>::new()
        );
    }

    #[test]
    fn lost_pings_are_reported_per_family() {
        let unmet = report(steered(None)).unmet_expectations();
        assert_eq!(unmet.len(), 2, "{unmet:?}");
    }

    #[test]
    fn retries_above_baseline_are_reported() {
        let mut report = report(steered(Some(14.0)));
        report.steered.simultaneous.retried = 1;
        assert_eq!(report.unmet_expectations().len(), 1);
        report.legacy.simultaneous.retried = 1;
        assert_eq!(report.unmet_expectations().len(), 0);
    }

    #[test]
    fn fan_out_while_steered_is_reported() {
        let unmet = report(fanned_out(Some(1.0))).unmet_expectations();
        // The ARP reply and the NA each fail two checks: lookups, and routers that learn.
        assert_eq!(unmet.len(), 4, "{unmet:?}");
    }

    #[test]
    fn verdict_claims_gains_only_on_success() {
        let last_line = |ping| {
            report(steered(ping))
                .to_string()
                .lines()
                .last()
                .unwrap()
                .to_owned()
        };
        assert!(
            last_line(Some(1.0)).starts_with("Without the agent, 20 of 101 networks never get")
        );
        assert!(last_line(None).starts_with("This run does not show"));
    }

    #[test]
    fn table_flags_resubmit_limit() {
        let text = report(steered(Some(14.0))).to_string();
        assert!(text.contains("more than 4,096 (limit hit)"), "{text}");
    }
}
