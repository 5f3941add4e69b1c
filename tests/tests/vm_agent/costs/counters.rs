//! Helpers for reading kernel datapath and ovs-vswitchd counters.

use neighsteer_tests::lab::{Daemon, Lab};

fn appctl(lab: &Lab, arguments: &[&str]) -> String {
    lab.appctl(Daemon::Vswitchd, arguments).unwrap()
}

/// Parses the number that follows a label, such as `missed:`.
fn number_after(text: &str, label: &str) -> u64 {
    let (_, rest) = text
        .split_once(label)
        .unwrap_or_else(|| panic!("no {label} in {text}"));
    rest.split(|letter: char| !letter.is_ascii_digit())
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

/// Stops ovs-vswitchd from evicting datapath flows on a slow machine, which would lose their
/// counters.
pub(crate) fn disable_flow_eviction(lab: &Lab) {
    let settings = [
        "other_config:max-idle=600000",
        "other_config:min-revalidate-pps=0",
    ];
    lab.vsctl([["set", "Open_vSwitch", "."].as_slice(), &settings].concat())
        .unwrap();
}

/// Deletes the datapath's flows.
pub(crate) fn purge(lab: &Lab) {
    appctl(lab, &["revalidator/purge"]);
}

/// Returns the datapath flows that contain `part`.
pub(crate) fn datapath_flows(lab: &Lab, part: &str) -> Vec<String> {
    let flows = appctl(lab, &["dpctl/dump-flows"]);
    flows
        .lines()
        .filter(|flow| flow.contains(part))
        .map(str::to_owned)
        .collect()
}

/// Sums the packet counters of `flows`.
pub(crate) fn packets(flows: &[String]) -> u64 {
    flows
        .iter()
        .map(|flow| number_after(flow, "packets:"))
        .sum()
}

/// Returns the total number of packets processed by the datapath.
pub(crate) fn processed_packets(lab: &Lab) -> u64 {
    let text = appctl(lab, &["dpctl/show"]);
    number_after(&text, "lookups: hit:") + number_after(&text, "missed:")
}

/// Counts upcalls: packets that missed the flow table or hit a `userspace` action. Linux 6.1 does
/// not count the latter, so they are summed from the flows.
pub(crate) fn upcalls(lab: &Lab) -> u64 {
    let missed = number_after(&appctl(lab, &["dpctl/show"]), "missed:");
    missed + packets(&datapath_flows(lab, "userspace("))
}

/// Returns the number of full revalidations triggered by OpenFlow table changes.
pub(crate) fn revalidations(lab: &Lab) -> u64 {
    lab.coverage("rev_flow_table").unwrap()
}
