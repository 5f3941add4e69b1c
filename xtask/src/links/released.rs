//! Documentation links printed by released agents, plugins, charts and alerts.
//!
//! Never remove an entry, since those versions will keep printing it. If the content moves, leave a
//! heading behind that links to the new location.

const PAGES: [&str; 8] = [
    "docs/cluster.md#rights",
    "docs/dpu.md",
    "docs/install.md#do-i-have-this-problem",
    "docs/operating.md#a-tenant-that-scans",
    "docs/operating.md#from-observing-to-steering",
    "docs/reference/performance.md#cost-at-rest",
    "docs/reference/plugin.md",
    "docs/rollout.md#upgrade-and-removal",
];

/// Anchors on the troubleshooting page: incident causes first, then alerts.
const TROUBLESHOOTING: [&str; 35] = [
    "address-disputed",
    "answer-lost",
    "bfd-down",
    "binding-table-grows",
    "daemon-down",
    "flood",
    "forwarding-table-full",
    "frames-dropped",
    "kernel-table-full",
    "lookup-limit",
    "mac-moves",
    "mirror-full",
    "no-answer",
    "no-carrier",
    "no-flood",
    "node-address-taken",
    "not-learnt",
    "not-mirrored",
    "old-mac",
    "port-missing",
    "rate-limit",
    "scan",
    "silent-host",
    "stale-flows",
    "neighsteercontended",
    "neighsteerdisconnected",
    "neighsteermirrorlags",
    "neighsteernearresubmitlimit",
    "neighsteerneedssteering",
    "neighsteernotattached",
    "neighsteernotconverged",
    "neighsteerpaused",
    "neighsteerreloadrefused",
    "neighsteersilent",
    "neighsteersuspended",
];

/// Returns all these links, relative to the repository root.
pub(super) fn links() -> impl Iterator<Item = String> {
    let sections = TROUBLESHOOTING.map(|anchor| format!("docs/troubleshooting.md#{anchor}"));
    PAGES.map(str::to_owned).into_iter().chain(sections)
}
