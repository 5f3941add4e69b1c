//! The pages and headings that released agents, plugins, charts and alerts print. Never remove an entry: those versions
//! keep printing the link. If the content moves, leave a heading that links to the new place.

const PAGES: [&str; 5] = [
    "docs/cluster.md#rights",
    "docs/dpu.md",
    "docs/operating.md#a-tenant-that-scans",
    "docs/operating.md#from-observing-to-steering",
    "docs/rollout.md#upgrade-and-removal",
];

/// The causes of incidents, and then the alerts.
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

/// Returns all released links, from the repository's root.
pub(super) fn links() -> impl Iterator<Item = String> {
    let sections = TROUBLESHOOTING.map(|anchor| format!("docs/troubleshooting.md#{anchor}"));
    PAGES.map(str::to_owned).into_iter().chain(sections)
}
