//! Defines the agent's metrics and encodes them in the OpenMetrics 1.0 text format.
//!
//! Labels never contain addresses, MACs or tenant networks, so hosts and tenants can't inflate
//! cardinality.

use std::{collections::BTreeMap, fmt, fs};

use neighsteer_contract::need::Answer;
use neighsteer_ovn::mirroring::shared_lookup::State;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _, text::encode},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

use super::agent_status::AgentStatus;
use crate::agent::{bindings::resolvers, healing};

/// The declaration of one metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    /// The metric's name. A counter gets the suffix `_total` in the output.
    pub name: &'static str,
    /// Whether the metric is a counter rather than a gauge.
    pub is_counter: bool,
    /// The names of the metric's labels.
    pub labels: &'static [&'static str],
    /// The metric's help text.
    pub help: &'static str,
}

const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Metric {
    Metric {
        name,
        is_counter: false,
        labels,
        help,
    }
}

const fn counter(
    name: &'static str,
    labels: &'static [&'static str],
    help: &'static str,
) -> Metric {
    Metric {
        is_counter: true,
        ..gauge(name, labels, help)
    }
}

const BUILD_INFO: Metric = gauge(
    "neighsteer_build_info",
    &["version", "mode"],
    "The version and node mode of the running agent; the value is always 1",
);
const STEERING: Metric = gauge(
    "neighsteer_steering",
    &["bridge"],
    "1 if this agent steers the bridge; 0 if it observes, is paused or suspended, waits for ovnkube-node or leaves the bridge to another program",
);
const SUSPENDED: Metric = gauge(
    "neighsteer_suspended",
    &["bridge"],
    "1 while steering is suspended because the agent cannot mirror",
);
const PAUSED: Metric = gauge(
    "neighsteer_paused",
    &[],
    "1 from `neighsteer pause` until `neighsteer resume`",
);
const RELOAD_REFUSED: Metric = gauge(
    "neighsteer_reload_refused",
    &[],
    "1 after a refused reload, until a reload succeeds or the file has the running settings again",
);
const CONVERGED: Metric = gauge(
    "neighsteer_converged",
    &["bridge"],
    "1 if the bridge has the flows, port flags and FDB entry that it should have",
);
const ROUTERS: Metric = gauge(
    "neighsteer_gateway_routers",
    &["bridge"],
    "Gateway routers that share the bridge, the source included",
);
const CONTENDED: Metric = gauge(
    "neighsteer_contended",
    &["bridge"],
    "1 while another program keeps removing neighsteer's flows",
);
const CONNECTED: Metric = gauge(
    "neighsteer_database_connected",
    &["database"],
    "1 while the database is connected",
);
const DISCONNECTS: Metric = counter(
    "neighsteer_database_disconnects",
    &["database"],
    "Connections to the database that were lost",
);
const ATTACHED: Metric = gauge(
    "neighsteer_datapath_attached",
    &["interface"],
    "1 while the eBPF program is attached",
);
pub(crate) const FRAMES: Metric = counter(
    "neighsteer_frames",
    &["bridge", "interface", "direction", "kind", "decision"],
    "ARP and NDP frames that an interface has received (ingress) or sent (egress)",
);
pub(crate) const FAILED_CHECKS: Metric = counter(
    "neighsteer_failed_checks",
    &["bridge", "interface", "check"],
    "ARP and NDP frames that failed a validity check",
);
pub(crate) const NEIGHBOURS: Metric = gauge(
    "neighsteer_neighbours",
    &["bridge"],
    "IP addresses of neighbours that were seen on the external network",
);
pub(crate) const FRAME_RATE: Metric = gauge(
    "neighsteer_frames_per_second",
    &["bridge"],
    "ARP and NDP frames per second, over the last two seconds",
);
pub(crate) const INCIDENTS: Metric = gauge(
    "neighsteer_incidents",
    &["cause"],
    "Open incidents; `neighsteer incidents` lists them",
);
pub(crate) const INCIDENTS_OPENED: Metric = counter(
    "neighsteer_incidents_opened",
    &["cause"],
    "Incidents that were opened since the agent started",
);
pub(crate) const NEXT_HOP_INCIDENTS: Metric = gauge(
    "neighsteer_next_hop_incidents",
    &["cause"],
    "Open incidents that put the traffic through a next hop of the gateway routers at risk",
);
const BINDINGS: Metric = gauge(
    "neighsteer_bindings",
    &["bridge"],
    "MAC bindings that the source gateway router has learnt",
);
const SHARED_LOOKUP: Metric = gauge(
    "neighsteer_shared_lookup_active",
    &["bridge"],
    "1 if followers without a row use the source's binding, else 0. Absent if the shared lookup is off",
);
const NOT_MIRRORED: Metric = gauge(
    "neighsteer_neighbours_not_mirrored",
    &["bridge"],
    "Neighbours that are not mirrored because --mirror-neighbours is reached",
);
const LAG: Metric = gauge(
    "neighsteer_mirror_lag_seconds",
    &["bridge"],
    "How long the oldest new binding has waited for the followers' rows",
);
const ROWS_WRITTEN: Metric = counter(
    "neighsteer_rows_written",
    &["bridge"],
    "MAC_Binding rows that the mirror has written",
);
const REQUESTS: Metric = counter(
    "neighsteer_questions",
    &["bridge"],
    "ARP requests and neighbour solicitations that followers have sent for unresolved neighbours",
);
const UNANSWERED: Metric = gauge(
    "neighsteer_questions_unanswered",
    &["bridge"],
    "ARP requests and neighbour solicitations from followers that have no reply yet",
);
const REDIRECTS: Metric = gauge(
    "neighsteer_redirects",
    &["bridge"],
    "Neighbours whose old MAC is rewritten until all gateway routers have the new one",
);
const REDIRECTS_STARTED: Metric = counter(
    "neighsteer_redirects_started",
    &["bridge"],
    "Redirects that were started because a neighbour announced a new MAC",
);
const REDIRECTS_SKIPPED: Metric = counter(
    "neighsteer_redirects_skipped",
    &["bridge"],
    "Announced MAC changes that were not redirected because the address is flapping, a limit was reached, or a MAC is not a valid host MAC",
);
const HEALING: Metric = gauge(
    "neighsteer_healing",
    &["bridge"],
    "1 while the agent heals stale MACs: healing is on, not paused, and the agent steers or can observe the uplink's traffic",
);
const HEALING_REPAIRS: Metric = counter(
    "neighsteer_healing_repairs",
    &["bridge", "kind"],
    "Stale MACs that the agent has healed. The kind is `neighbor` or `egress-ip`",
);
const HEALING_FRAMES: Metric = counter(
    "neighsteer_healing_frames",
    &["bridge", "kind"],
    "The agent's own ARP and NDP frames. The kind is `probe` (to one MAC), `request` (to all hosts) or `announcement`",
);
const RESOLVER_LEASE: Metric = gauge(
    "neighsteer_resolver_lease",
    &["bridge"],
    "1 while the agent holds the lease that sends the followers' requests only to the agent",
);
const BROADCAST_PACKET_INS: Metric = gauge(
    "neighsteer_resolver_broadcast_packet_ins",
    &["bridge"],
    "1 while each broadcast ARP request from the uplink causes a packet-in, because no eBPF program reports changed MACs",
);
const RESOLVER_REQUESTS: Metric = counter(
    "neighsteer_resolver_requests",
    &["bridge", "outcome"],
    "Followers' ARP requests and NS: sent, merged with an identical one, answered by a fresh reply, repeated just after the reply, or bypassed because the lease was not held",
);
const RESOLVER_DROPS: Metric = counter(
    "neighsteer_resolver_drops",
    &["bridge", "kind"],
    "Requests, packet-ins, packet-outs and reports that were dropped by the resolver's meters or full queues",
);
pub(crate) const RESUBMITS: Metric = gauge(
    "neighsteer_resubmits",
    &["bridge"],
    "Resubmits of the most expensive ARP or NDP frame from the uplink, on any VLAN; at most 4096",
);
pub(crate) const RESUBMITS_LEFT: Metric = gauge(
    "neighsteer_resubmits_left",
    &["bridge"],
    "Resubmits that the most expensive frame has left before Open vSwitch's limit; 0 if it exceeds the limit",
);
const NEEDS_STEERING: Metric = gauge(
    "neighsteer_needs_steering",
    &["bridge"],
    "1 if the bridge needs steering now, else 0. Absent if unknown",
);
const MEMORY: Metric = gauge(
    "process_resident_memory_bytes",
    &[],
    "The agent's resident memory in bytes",
);
const CPU: Metric = counter(
    "process_cpu_seconds",
    &[],
    "The agent's user and system CPU time in seconds",
);

/// All metrics, in output order.
pub const METRICS: &[Metric] = &[
    BUILD_INFO,
    STEERING,
    CONVERGED,
    ROUTERS,
    CONTENDED,
    CONNECTED,
    DISCONNECTS,
    ATTACHED,
    FRAMES,
    FAILED_CHECKS,
    NEIGHBOURS,
    FRAME_RATE,
    INCIDENTS,
    INCIDENTS_OPENED,
    NEXT_HOP_INCIDENTS,
    BINDINGS,
    SHARED_LOOKUP,
    NOT_MIRRORED,
    LAG,
    ROWS_WRITTEN,
    REQUESTS,
    UNANSWERED,
    REDIRECTS,
    REDIRECTS_STARTED,
    REDIRECTS_SKIPPED,
    MEMORY,
    CPU,
    RESOLVER_LEASE,
    BROADCAST_PACKET_INS,
    RESOLVER_REQUESTS,
    RESOLVER_DROPS,
    RESUBMITS,
    RESUBMITS_LEFT,
    NEEDS_STEERING,
    HEALING,
    HEALING_REPAIRS,
    HEALING_FRAMES,
    SUSPENDED,
    PAUSED,
    RELOAD_REFUSED,
];

/// One series, as `(label values, value)`.
type Sample = (Vec<String>, f64);

/// A snapshot of metric values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Samples(BTreeMap<&'static str, Vec<Sample>>);

impl Samples {
    /// Collects metrics from the agent status, along with process CPU time and memory usage.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "metrics are floating-point")]
    pub(crate) fn from_status(status: &AgentStatus) -> Self {
        let mut samples = Self::default();
        samples.add(BUILD_INFO, [status.version, status.mode.word()], 1.0);
        samples.add(PAUSED, [], f64::from(status.paused));
        samples.add(RELOAD_REFUSED, [], f64::from(status.reload_error.is_some()));
        for datapath in &status.datapath {
            let is_attached = f64::from(datapath.mode.is_some());
            samples.add(ATTACHED, [&datapath.interface], is_attached);
        }
        for group in &status.groups {
            samples.add(ROUTERS, [&group.bridge], (group.followers.len() + 1) as f64);
        }

        for bridge in &status.steering {
            let labels = [&*bridge.bridge];
            let is_suspended = status.suspended.contains_key(&*bridge.bridge);
            // The agent stands down if another program steers the bridge, and waits until the
            // manager (ovnkube-node) has installed its own flows.
            let is_steering = status.should_steer()
                && !is_suspended
                && !bridge.standing_down
                && !bridge.waits_for_manager;
            samples.add(STEERING, labels, f64::from(is_steering));
            samples.add(SUSPENDED, labels, f64::from(is_suspended));
            samples.add(CONVERGED, labels, f64::from(bridge.converged));
            samples.add(CONTENDED, labels, f64::from(bridge.contended));
        }
        for (bridge, need) in status.need.iter().flatten() {
            if need.answer != Answer::Unknown {
                samples.add(
                    NEEDS_STEERING,
                    [&**bridge],
                    f64::from(need.answer == Answer::Yes),
                );
            }
        }
        for (name, database) in &status.databases {
            samples.add(CONNECTED, [name], f64::from(database.connected));
            samples.add(DISCONNECTS, [name], database.disconnects as f64);
        }

        for (bridge, mirror) in &status.mirror {
            let labels = [&**bridge];
            samples.add(BINDINGS, labels, mirror.bindings as f64);
            samples.add(NOT_MIRRORED, labels, mirror.left_out as f64);
            samples.add(LAG, labels, mirror.lag_ms.unwrap_or(0) as f64 / 1e3);
            samples.add(ROWS_WRITTEN, labels, mirror.counters.writes.total() as f64);
            samples.add(REQUESTS, labels, mirror.counters.requests as f64);
            samples.add(UNANSWERED, labels, mirror.unanswered as f64);
        }
        for (bridge, lookup) in status.shared_lookup.iter().flatten() {
            if lookup.state != State::Off {
                let is_active = lookup.state == State::Active;
                samples.add(SHARED_LOOKUP, [&**bridge], f64::from(is_active));
            }
        }
        for (bridge, redirects) in &status.redirects {
            let labels = [&**bridge];
            samples.add(REDIRECTS, labels, redirects.active.len() as f64);
            samples.add(REDIRECTS_STARTED, labels, redirects.started as f64);
            samples.add(REDIRECTS_SKIPPED, labels, redirects.skipped as f64);
        }
        for (bridge, healing) in &status.healing {
            samples.add_healing(bridge, healing);
        }
        for (bridge, resolver) in status.resolver.iter().flatten() {
            samples.add_resolver(bridge, resolver);
        }

        if let Some((cpu_seconds, memory)) = process_usage() {
            samples.add(CPU, [], cpu_seconds);
            samples.add(MEMORY, [], memory);
        }
        samples
    }

    fn add_healing(&mut self, bridge: &str, status: &healing::Status) {
        self.add(
            HEALING,
            [bridge],
            f64::from(status.state == healing::State::Active),
        );
        for (metric, kind, count) in [
            (HEALING_REPAIRS, "neighbor", status.neighbor_repairs),
            (HEALING_REPAIRS, "egress-ip", status.egress_ip_repairs),
            (HEALING_FRAMES, "probe", status.probes),
            (HEALING_FRAMES, "request", status.requests),
            (HEALING_FRAMES, "announcement", status.announcements),
        ] {
            self.add(metric, [bridge, kind], count as f64);
        }
    }

    /// Adds the resolver metrics for one bridge.
    #[expect(clippy::cast_precision_loss, reason = "metrics are floating-point")]
    fn add_resolver(&mut self, bridge: &str, resolver: &resolvers::Status) {
        let counters = resolver.counters;
        self.add(RESOLVER_LEASE, [bridge], resolver.lease.into());
        self.add(
            BROADCAST_PACKET_INS,
            [bridge],
            resolver.broadcast_packet_ins.into(),
        );
        for (outcome, count) in [
            ("sent", counters.sent),
            ("merged", counters.merged),
            ("answered", counters.answered),
            ("repeated", counters.repeated),
            ("bypassed", counters.bypassed),
        ] {
            self.add(RESOLVER_REQUESTS, [bridge, outcome], count as f64);
        }
        // The label says what was dropped; the counters are named after how it was lost.
        for (kind, count) in [
            ("waiting-request", counters.displaced),
            ("request-report", counters.unreported_requests),
            ("mac-report", counters.unreported_claims),
            ("packet-in", resolver.metered_packet_ins),
            ("mac-change", resolver.lost_mac_changes),
            ("packet-out", resolver.dropped_packet_outs),
            ("row-event", resolver.dropped_row_events),
        ] {
            self.add(RESOLVER_DROPS, [bridge, kind], count as f64);
        }
    }

    /// Adds `value` to a series, and creates the series if needed. `labels` are the label values,
    /// in the metric's order.
    pub(crate) fn add<const N: usize>(&mut self, metric: Metric, labels: [&str; N], value: f64) {
        debug_assert_eq!(metric.labels.len(), N, "{}", metric.name);
        let labels = labels.map(ToOwned::to_owned).to_vec();
        let samples = self.0.entry(metric.name).or_default();
        match samples.iter_mut().find(|(existing, _)| *existing == labels) {
            Some((_, sum)) => *sum += value,
            None => samples.push((labels, value)),
        }
    }

    /// Encodes the samples as OpenMetrics text.
    ///
    /// # Errors
    /// Never fails in practice, since the output is written to a string.
    pub(crate) fn text(self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut text = String::new();
        encode(&mut text, &registry)?;
        Ok(text)
    }
}

impl Collector for Samples {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for metric in METRICS {
            let Some(samples) = self.0.get(metric.name) else {
                continue;
            };
            let kind = if metric.is_counter {
                MetricType::Counter
            } else {
                MetricType::Gauge
            };
            let mut family = encoder.encode_descriptor(metric.name, metric.help, None, kind)?;
            for (label_values, value) in samples {
                let labels: Vec<_> = metric
                    .labels
                    .iter()
                    .copied()
                    .zip(label_values.iter().map(String::as_str))
                    .collect();
                let encoder = family.encode_family(&labels)?;
                if metric.is_counter {
                    ConstCounter::new(*value).encode(encoder)?;
                } else {
                    ConstGauge::new(*value).encode(encoder)?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the process's CPU time in seconds and resident memory in bytes.
fn process_usage() -> Option<(f64, f64)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Skip the command name, which may contain spaces and parentheses.
    let (_, after_name) = stat.rsplit_once(')')?;
    let fields: Vec<f64> = after_name
        .split_whitespace()
        .map(|field| field.parse().unwrap_or(0.0))
        .collect();
    // Fields 14, 15 (ticks of 10 ms) and 24 (pages) of proc(5); `fields` starts at field 3.
    let field = |number: usize| fields.get(number - 3).copied().unwrap_or(0.0);
    let user_ticks = field(14);
    let system_ticks = field(15);
    let pages = field(24);

    let page_size = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok()??;
    let page_size = f64::from(u32::try_from(page_size).ok()?);
    let ticks_per_second = 100.0;
    let cpu_seconds = (user_ticks + system_ticks) / ticks_per_second;
    Some((cpu_seconds, pages * page_size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_openmetrics_with_escaped_labels() {
        let mut samples = Samples::default();
        let labels = ["br\"ex\n", "eth1", "ingress", "arp-reply", "steer-arp"];
        samples.add(FRAMES, labels, 12.0);
        samples.add(INCIDENTS, ["scan"], 0.0);
        assert_eq!(
            samples.text().unwrap(),
            "\
# HELP neighsteer_frames ARP and NDP frames that an interface has received (ingress) or sent (egress)
# TYPE neighsteer_frames counter
neighsteer_frames_total{bridge=\"br\\\"ex\\n\",interface=\"eth1\",direction=\"ingress\",kind=\"arp-reply\",decision=\"steer-arp\"} 12.0
# HELP neighsteer_incidents Open incidents; `neighsteer incidents` lists them
# TYPE neighsteer_incidents gauge
neighsteer_incidents{cause=\"scan\"} 0.0
# EOF
"
        );
    }

    #[test]
    fn verdict_gauge_is_omitted_when_unknown() {
        let need = serde_json::json!({"need": {"a": {"answer": "yes"}, "b": {"answer": "steered"}, "c": {}}});
        let samples = Samples::from_status(&serde_json::from_value(need).unwrap());
        assert_eq!(
            samples.0[NEEDS_STEERING.name],
            [(vec!["a".to_owned()], 1.0), (vec!["b".to_owned()], 0.0)]
        );
    }

    #[test]
    fn names_are_unique() {
        let names: std::collections::BTreeSet<_> =
            METRICS.iter().map(|metric| metric.name).collect();
        assert_eq!(names.len(), METRICS.len());
    }

    #[test]
    fn pause_and_refused_reload_have_gauges() {
        for (paused, reload_error, value) in [(false, None, 0), (true, Some(String::new()), 1)] {
            let status = AgentStatus {
                paused,
                reload_error,
                ..AgentStatus::default()
            };
            let samples = Samples::from_status(&status);
            for name in [PAUSED.name, RELOAD_REFUSED.name] {
                assert_eq!(samples.0[name], [(Vec::new(), f64::from(value))]);
            }
        }
    }

    #[test]
    fn only_the_suspended_bridge_is_marked() {
        let status = serde_json::json!({"steering": [{"bridge": "a"}, {"bridge": "b"}], "suspended": {"a": "no lock"}});
        let samples = Samples::from_status(&serde_json::from_value(status).unwrap());
        assert_eq!(
            samples.0[SUSPENDED.name],
            [(vec!["a".to_owned()], 1.0), (vec!["b".to_owned()], 0.0)]
        );
    }
}
