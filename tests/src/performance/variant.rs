//! Labels for the configurations ("variants") that the benchmarks compare, and the rules for
//! choosing each chart's baseline.

/// A node without an agent or a mirror.
pub const NO_AGENT: &str = "no agent";
/// A model of the mirror in newer versions of OVN-Kubernetes.
pub const REFERENCE: &str = "reference mirror";
/// The agent with its default settings.
pub const DEFAULT: &str = "neighsteer (default)";
/// An agent that does not steer.
pub const OBSERVER: &str = "neighsteer (observer)";
/// The agent with `--heal` but no steering.
pub const HEALING_ALONE: &str = "neighsteer (healing alone)";
/// The host's own network stack.
pub const LINUX: &str = "Linux";
/// The agent with `--mirror asked`.
pub const ON_DEMAND: &str = "neighsteer (asked)";
/// The agent with `--no-redirect`.
pub const NO_REDIRECT: &str = "neighsteer (rows alone)";
/// A no-op eBPF program.
pub const EMPTY: &str = "empty";
/// A veth pair without an eBPF program.
pub const NO_PROGRAM: &str = "no program";
/// Agent startup with an empty `MAC_Binding` table.
pub const NO_ROWS: &str = "no rows";
/// The phases of agent startup.
pub const START_PHASES: [&str; 3] = ["first frame counted", "steering", "converged"];
/// The note added when Open vSwitch aborts translation of a frame.
pub const OVER_LIMIT: &str = "Open vSwitch stopped at its limit of 4,096 resubmits";

/// The variants that can serve as a baseline.
pub(super) const BASELINES: [&str; 5] = [NO_AGENT, REFERENCE, EMPTY, NO_PROGRAM, NO_ROWS];

/// Returns a chart's candidate baselines in order of preference. The first one with data is used.
///
/// Failover is compared against the reference mirror, which only writes rows, because the fan-out
/// flows do not always pick up a failover on a large node.
pub(super) fn baselines(chart: &str) -> impl Iterator<Item = &'static str> {
    let preferred = match chart {
        "failover" => Some(REFERENCE),
        "stale-mac" => Some(LINUX),
        _ if chart.starts_with("hosts-") => Some(ON_DEMAND),
        _ => None,
    };
    preferred.into_iter().chain(BASELINES)
}

/// Returns a variant's sort key for tables and legends. Unlisted variants sort last, in their
/// original order.
pub(super) fn rank(chart: &str, variant: &str) -> usize {
    let order: Vec<_> = baselines(chart)
        .chain([OBSERVER, NO_REDIRECT, DEFAULT, ON_DEMAND])
        .collect();
    order
        .iter()
        .position(|other| *other == variant)
        .unwrap_or(order.len())
}
