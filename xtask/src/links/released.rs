//! Documentation links printed by released agents, plugins, charts and alerts.
//!
//! Never remove an entry, since those versions will keep printing it. If the content moves, leave a
//! heading behind that links to the new location.

const PAGES: [&str; 5] = [
    "docs/cluster.md#rights",
    "docs/dpu.md",
    "docs/operating.md#a-tenant-that-scans",
    "docs/operating.md#from-observing-to-steering",
    "docs/rollout.md#upgrade-and-removal",
];

/// Anchors on the troubleshooting page: incident causes first, then alerts.
const TROUBLESHOOTING: [&str; 24] = [
    "address-disputed",
    "answer-lost",
    "bfd-down",
    "binding-table-grows",
    "flood",
    "forwarding-table-full",
    "kernel-table-full",
    "lookup-limit",
    "mac-moves",
    "mirror-full",
    "no-answer",
    "no-carrier",
    "node-address-taken",
    "not-learnt",
    "old-mac",
    "rate-limit",
    "scan",
    "silent-host",
    "neighsteercontended",
    "neighsteerdisconnected",
    "neighsteermirrorlags",
    "neighsteernotattached",
    "neighsteernotconverged",
    "neighsteersilent",
];

/// Returns all these links, relative to the repository root.
pub(super) fn links() -> impl Iterator<Item = String> {
    let sections = TROUBLESHOOTING.map(|anchor| format!("docs/troubleshooting.md#{anchor}"));
    PAGES.map(str::to_owned).into_iter().chain(sections)
}
