//! Lists what the last release had and this build lacks. Each entry that the user docs showed has
//! an upgrade step in CHANGELOG.md. Recording a new release empties the lists.

/// Flags without their dashes, which are also the names of settings.
pub const FLAGS: &[&str] = &["no-scan-limit"];

/// Paths in the chart's `values.yaml`.
pub const VALUES: &[&str] = &[".defaultsVersion"];

/// JSON paths and names of metrics, as in `output.txt`. An entry covers all paths below it.
pub const OUTPUT: &[&str] = &[
    ".bridges[].mirror.expected_probes",
    ".bridges[].mirror.warning",
    ".datapath[].steering_mark",
    ".groups[].no_mark",
    ".groups[].steering_mark",
    ".mark",
    ".mirror.br-ex.counters.bad_rows.bad_ip",
    ".mirror.br-ex.counters.bad_rows.no_port",
    ".mirror.br-ex.counters.bad_rows.other_port",
    ".mirror.br-ex.counters.node_writes",
    ".mirror.br-ex.counters.skips.newer",
    ".mirror.br-ex.counters.transaction_rows",
    ".mirror.br-ex.mode.expected_probes",
    ".mirror.br-ex.mode.warning",
    ".mirror.br-ex.pinned",
    ".mirror.br-ex.pinned_missing",
    ".origin",
    ".pinned",
    "[].bindings[].origin",
];
