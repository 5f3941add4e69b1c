//! The labels in a run's data: what is compared, and which variant is the baseline.

/// OVN-Kubernetes' fan-out flows, without an agent.
pub const LEGACY: &str = "legacy";
/// No agent and no mirror.
pub const OVN_ALONE: &str = "OVN alone";
/// A mirror that works as newer sources of OVN-Kubernetes do.
pub const REFERENCE: &str = "reference mirror";
/// The agent with its default settings.
pub const DEFAULT: &str = "neighsteer (default)";
/// An agent that does not steer.
pub const OBSERVER: &str = "neighsteer (observer)";
/// The agent with `--heal`, and without steering.
pub const HEALING_ALONE: &str = "neighsteer (healing alone)";
/// The network stack of the node's host.
pub const LINUX: &str = "Linux";
/// The agent with `--mirror all`: a label of earlier runs.
pub const ALL: &str = "neighsteer (all)";
/// The agent with `--mirror asked`.
pub const ASKED: &str = "neighsteer (asked)";
/// [`ASKED`] while up to five UDNs ping at once: a label of earlier runs.
pub const ASKED_TOGETHER: &str = "asked, several UDNs at once";
/// The agent with `--no-redirect`.
pub const ROWS_ALONE: &str = "neighsteer (rows alone)";
/// An eBPF program that only returns.
pub const EMPTY: &str = "empty";
/// A veth pair without an eBPF program.
pub const NO_PROGRAM: &str = "no program";
/// A start with an empty `MAC_Binding` table.
pub const NO_ROWS: &str = "no rows";
/// A lab without transit switches.
pub const PLAIN_LAB: &str = "plain lab";
/// Reading a database file with Open vSwitch's own program.
pub const OVSDB_TOOL: &str = "ovsdb-tool query";
/// The phases of a start.
pub const START_PHASES: [&str; 3] = ["first frame counted", "steering", "converged"];
/// The note of a frame that Open vSwitch did not translate to its end.
pub const OVER_LIMIT: &str = "Open vSwitch stopped at its limit of 4,096 resubmits";

/// The variants that can be a baseline.
pub(super) const BASELINES: [&str; 8] = [
    LEGACY, OVN_ALONE, REFERENCE, EMPTY, NO_PROGRAM, NO_ROWS, PLAIN_LAB, OVSDB_TOOL,
];

/// Lists the candidates for a chart's baseline; the first one with figures is used. A failover is compared with rows alone, because legacy does
/// not always follow it on a large node.
pub(super) fn baselines(chart: &str) -> impl Iterator<Item = &'static str> {
    let first = match chart {
        "failover" => Some(REFERENCE),
        "stale-mac" => Some(LINUX),
        _ if chart.starts_with("hosts-") => Some(ASKED),
        _ => None,
    };
    first.into_iter().chain(BASELINES)
}

/// The order of variants in tables and legends. Others follow in the order of the data.
pub(super) fn rank(chart: &str, variant: &str) -> usize {
    let order = baselines(chart).chain([OBSERVER, ROWS_ALONE, DEFAULT, ALL, ASKED]);
    order.take_while(|other| *other != variant).count()
}

/// The current form of a label that an earlier run has.
pub(super) fn current(chart: &str, label: &str) -> Option<&'static str> {
    Some(match label {
        "neighsteer" if !chart.starts_with("program-") => ALL,
        "mirror all" => ALL,
        "mirror asked" => ASKED,
        "usual way" => REFERENCE,
        "no row" => NO_ROWS,
        "the first frame is counted" => START_PHASES[0],
        "it steers" => START_PHASES[1],
        "nothing is left to do" => START_PHASES[2],
        "Open vSwitch gave up at its limit" => OVER_LIMIT,
        "% of a processor" => "% of a core",
        _ => return None,
    })
}
