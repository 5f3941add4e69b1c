//! Holds the demo results, formats them as a table, and checks that they show the expected
//! improvements.

use std::fmt::{self, Display};

use serde::Serialize;

use super::measure::{FRAMES, Translation};
use super::together::{self, CONNECTIONS_PER_POD, Together};
use crate::lab::Versions;

/// Maximum number of lookups that Open vSwitch performs for one frame.
const RESUBMIT_LIMIT: usize = 4096;

/// The result of a single ping to an unresolved host.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct FirstPing {
    /// Round-trip time in milliseconds, or `None` if there was no reply.
    pub round_trip_ms: Option<f64>,
}

/// Results for one flow configuration (fan-out or steered).
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Mode {
    /// A unicast ARP reply.
    pub arp_reply: Translation,
    /// A unicast Neighbor Advertisement.
    pub advertisement: Translation,
    /// ovs-vswitchd CPU time per 1,000 ARP replies, each from a new neighbour.
    pub vswitchd_cpu_seconds_per_1000_frames: f64,
    /// How many of the 50 new neighbours were learnt by at least one gateway router.
    pub neighbours_known: usize,
    /// Number of gateway routers that can reach a new neighbour, using either their own row or the
    /// shared lookup.
    pub routers_with_binding: usize,
    /// Replies to one broadcast request for the node's address.
    pub replies_to_who_has: usize,
    /// Results for simultaneous connections.
    pub together: Together,
    /// Time until new connections succeed after a host silently changes its MAC, or `None` if it
    /// exceeds 10 s.
    pub stale_mac_seconds: Option<f64>,
    /// First IPv4 ping from the last UDN's pod.
    pub ping_ipv4: FirstPing,
    /// First IPv6 ping from the last UDN's pod.
    pub ping_ipv6: FirstPing,
}

/// The complete results of a demo run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    /// Number of primary UDNs, excluding the default network.
    pub udns: u16,
    /// The versions of OVN and Open vSwitch.
    pub versions: Versions,
    /// The OVN-Kubernetes release that the lab's bridge was modelled on.
    pub ovnkube: String,
    /// Results with the fan-out flows.
    pub legacy: Mode,
    /// Results with steering and mirroring.
    pub steered: Mode,
    /// The agent's resident memory at the end.
    pub agent_resident_bytes: u64,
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

        for (kind, steered, legacy) in [
            ("ARP reply", steered.arp_reply, self.legacy.arp_reply),
            ("NA", steered.advertisement, self.legacy.advertisement),
        ] {
            check(
                !steered.over_limit && steered.lookups < legacy.lookups,
                format!(
                    "steered, a unicast {kind} takes {} lookups (legacy {})",
                    steered.lookups, legacy.lookups
                ),
            );
            check(
                steered.routers_that_learn == 1,
                format!(
                    "steered, {} routers learn from a unicast {kind}, not the default one alone",
                    steered.routers_that_learn
                ),
            );
        }
        let routers = usize::from(self.udns) + 1;
        check(
            steered.routers_with_binding == routers,
            format!(
                "steered, {} of {routers} routers can send to a new neighbour",
                steered.routers_with_binding
            ),
        );
        check(
            steered.replies_to_who_has > 0,
            "steered, nobody answers for the node's address".to_owned(),
        );
        check(
            steered.stale_mac_seconds.is_some(),
            "with the agent, a stale MAC does not heal".to_owned(),
        );

        let retried = steered.together.retried;
        let legacy_retried = self.legacy.together.retried;
        check(
            retried <= legacy_retried,
            format!(
                "steered, {} connections that start together wait for a retry (legacy {})",
                retried, legacy_retried
            ),
        );
        for (family, ping) in [("IPv4", steered.ping_ipv4), ("IPv6", steered.ping_ipv6)] {
            check(
                ping.round_trip_ms.is_some(),
                format!("steered and mirrored, the first {family} ping is not answered"),
            );
        }
        unmet
    }

    /// Summarises the agent's effect in one sentence.
    fn verdict(&self) -> String {
        if !self.unmet_expectations().is_empty() {
            return "This run does not show all the gains that the agent should bring.".to_owned();
        }
        let before = self.legacy.arp_reply;
        let after = thousands(self.steered.arp_reply.lookups);
        let routers = usize::from(self.udns) + 1;
        match routers.saturating_sub(before.routers_that_learn) {
            missed @ 1.. if before.over_limit => format!(
                "Without the agent, {missed} of {routers} networks never get an ARP reply; \
                 with it, no network is cut off, \
                 and a reply takes {after} resubmits instead of more than {}.",
                thousands(RESUBMIT_LIMIT)
            ),
            _ => format!(
                "With the agent, an ARP reply takes {after} resubmits instead of {}, \
                 and more networks no longer bring it nearer to the limit of {}.",
                thousands(before.lookups),
                thousands(RESUBMIT_LIMIT)
            ),
        }
    }

    /// Returns the table rows as `[label, legacy, steered]`.
    fn lines(&self) -> Vec<[String; 3]> {
        let row = |label: &str, cell: &dyn Fn(&Mode) -> String| {
            [label.to_owned(), cell(&self.legacy), cell(&self.steered)]
        };
        let format_lookups = |translation: Translation| {
            if translation.over_limit {
                format!("more than {} (limit hit)", thousands(RESUBMIT_LIMIT))
            } else {
                thousands(translation.lookups)
            }
        };
        let routers = usize::from(self.udns) + 1;
        let pods = together::networks(self.udns).count();
        vec![
            row("OVS resubmits, unicast ARP reply", &|mode| {
                format_lookups(mode.arp_reply)
            }),
            row("OVS resubmits, unicast NA", &|mode| {
                format_lookups(mode.advertisement)
            }),
            row("copies of one ARP reply that OVN must process", &|mode| {
                mode.arp_reply.routers_that_learn.to_string()
            }),
            row("copies of one NA that OVN must process", &|mode| {
                mode.advertisement.routers_that_learn.to_string()
            }),
            row("new neighbours known after a frame of each", &|mode| {
                format!("{} of {FRAMES}", mode.neighbours_known)
            }),
            row(
                "gateway routers that can send to a new neighbour",
                &|mode| format!("{} of {routers}", mode.routers_with_binding),
            ),
            row(
                "ovs-vswitchd CPU per 1,000 ARP frames, new neighbours",
                &|mode| format!("{:.1} s", mode.vswitchd_cpu_seconds_per_1000_frames),
            ),
            row("replies to one who-has of the node's address", &|mode| {
                mode.replies_to_who_has.to_string()
            }),
            row("first IPv4 ping of the last UDN's pod", &|mode| {
                milliseconds(mode.ping_ipv4.round_trip_ms)
            }),
            row("first IPv6 ping of the last UDN's pod", &|mode| {
                milliseconds(mode.ping_ipv6.round_trip_ms)
            }),
            row(
                &format!(
                    "{pods} pods × {CONNECTIONS_PER_POD} connections at once: wait for a retry"
                ),
                &|mode| format!("{} of {}", mode.together.retried, mode.together.connections),
            ),
            row("  their median time", &|mode| {
                milliseconds(mode.together.median_ms)
            }),
            row(
                "  ARP requests on the wire, for 3 new neighbours",
                &|mode| mode.together.requests.to_string(),
            ),
            row(
                "outage after a host silently gets another MAC",
                &|mode| match mode.stale_mac_seconds {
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
        lines.extend(self.lines());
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
            "versions: OVN {ovn}, Open vSwitch {open_vswitch}, the bridge of OVN-Kubernetes {}",
            self.ovnkube
        )?;
        writeln!(formatter, "\n{}", self.verdict())
    }
}

fn milliseconds(time: Option<f64>) -> String {
    match time {
        None => "lost".to_owned(),
        Some(time) => format!("{time:.1} ms"),
    }
}

fn thousands(number: usize) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(learn: usize, lookups: usize, ping: Option<f64>) -> Mode {
        let translation = Translation {
            lookups,
            over_limit: lookups > RESUBMIT_LIMIT,
            routers_that_learn: learn,
        };
        let ping = FirstPing {
            round_trip_ms: ping,
        };
        Mode {
            arp_reply: translation,
            advertisement: translation,
            vswitchd_cpu_seconds_per_1000_frames: 1.0,
            neighbours_known: 50,
            routers_with_binding: 101,
            replies_to_who_has: 2,
            stale_mac_seconds: Some(2.0),
            together: Together {
                connections: 42,
                retried: 0,
                median_ms: Some(20.0),
                requests: 3,
            },
            ping_ipv4: ping,
            ping_ipv6: ping,
        }
    }

    fn report(steered: Mode) -> Report {
        Report {
            udns: 100,
            versions: Versions {
                ovn: "23.03.1".to_owned(),
                open_vswitch: "3.1.0".to_owned(),
            },
            ovnkube: "v1.3".to_owned(),
            legacy: mode(81, 4097, None),
            steered,
            agent_resident_bytes: 1 << 24,
        }
    }

    #[test]
    fn successful_run_meets_all_expectations() {
        assert_eq!(
            report(mode(1, 51, Some(14.0))).unmet_expectations(),
            Vec::<String>::new()
        );
    }

    #[test]
    fn lost_pings_are_reported_per_family() {
        let unmet = report(mode(1, 51, None)).unmet_expectations();
        assert_eq!(unmet.len(), 2, "{unmet:?}");
    }

    #[test]
    fn retries_above_baseline_are_reported() {
        let mut report = report(mode(1, 51, Some(14.0)));
        report.steered.together.retried = 1;
        assert_eq!(report.unmet_expectations().len(), 1);
        report.legacy.together.retried = 1;
        assert_eq!(report.unmet_expectations().len(), 0);
    }

    #[test]
    fn fan_out_while_steered_is_reported() {
        let unmet = report(mode(81, 4097, Some(1.0))).unmet_expectations();
        assert_eq!(unmet.len(), 4, "{unmet:?}");
    }

    #[test]
    fn verdict_claims_gains_only_on_success() {
        let last_line = |ping| {
            report(mode(1, 51, ping))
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
        let text = report(mode(1, 51, Some(14.0))).to_string();
        assert!(text.contains("more than 4,096 (limit hit)"), "{text}");
    }
}
