//! Reads the counters of the kernel's datapath and of ovs-vswitchd.

use neighsteer_tests::lab::{Daemon, Lab};

fn appctl(lab: &Lab, arguments: &[&str]) -> String {
    lab.appctl(Daemon::Vswitchd, arguments).unwrap()
}

/// Parses the number that follows a label, such as `missed:`.
fn number_after(text: &str, label: &str) -> u64 {
    let (_, rest) = text
        .split_once(label)
        .unwrap_or_else(|| panic!("no {label} in {text}"));
    let mut words = rest.split(|letter: char| !letter.is_ascii_digit());
    words.next().unwrap().parse().unwrap()
}

/// Keeps the datapath's flows, and so their counters, however slow the machine is.
pub(crate) fn keep_flows(lab: &Lab) {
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

/// Counts the packets that have passed the datapath.
pub(crate) fn lookups(lab: &Lab) -> u64 {
    let text = appctl(lab, &["dpctl/show"]);
    number_after(&text, "lookups: hit:") + number_after(&text, "missed:")
}

/// Counts the packets that matched no flow, or a flow with a `userspace` action. Linux 6.1 has no
/// counter for the latter.
pub(crate) fn upcalls(lab: &Lab) -> u64 {
    let missed = number_after(&appctl(lab, &["dpctl/show"]), "missed:");
    missed + packets(&datapath_flows(lab, "userspace("))
}

/// Counts how often a change of OpenFlow tables has made ovs-vswitchd revalidate all datapath flows.
pub(crate) fn revalidations(lab: &Lab) -> u64 {
    lab.coverage("rev_flow_table").unwrap()
}
