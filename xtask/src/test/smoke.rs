//! Defines the `smoke` tier, which runs one end-to-end lab test per feature.
//!
//! These tests must work on the default OVN without a browser, Prometheus, tshark or Helm.

use std::collections::BTreeSet;

/// The smoke tests, as (binary, full test name) pairs.
pub(super) const TESTS: [(&str, &str); 11] = [
    (
        "lab_agent",
        "observing::an_observing_agent_counts_and_changes_nothing",
    ),
    (
        "lab_agent",
        "lifecycle::cleanup_takes_everything_of_ours_off_and_nothing_else",
    ),
    (
        "lab_agent",
        "dpu::modes::a_dpu_with_the_gate_on_does_everything_for_ipv4",
    ),
    ("lab_agent", "handover::an_agent_hands_over_after_a_reload"),
    (
        "lab_diagnosis",
        "kubectl::every_command_reads_the_answers_of_a_real_agent",
    ),
    (
        "lab_diagnosis",
        "why::shared_lookup::a_neighbour_of_the_source_is_known_to_followers_and_so_is_its_stale_mac",
    ),
    (
        "lab_healing",
        "settings::a_pause_stops_healing_and_the_repair_after_it_is_visible",
    ),
    (
        "lab_incidents",
        "sharing::one_request_that_two_hosts_reply_to_names_both",
    ),
    (
        "lab_mirroring",
        "static_rows::reach::pods_reach_other_nodes_by_static_rows_through_a_new_mac_and_a_node_that_leaves",
    ),
    (
        "lab_resolving",
        "ovn_25_03::a_gateway_is_redirected_in_both_families_and_other_traffic_to_its_old_mac_is_not",
    ),
    (
        "lab_tools",
        "demo::the_demo_succeeds_on_a_small_node_and_prints_json",
    ),
];

/// Returns the binaries that have a smoke test.
pub(super) fn binaries() -> BTreeSet<&'static str> {
    TESTS.iter().map(|(binary, _)| *binary).collect()
}

/// Returns the names of the tests that match `--filter`.
pub(super) fn names(filter: Option<&str>) -> Vec<&'static str> {
    TESTS
        .iter()
        .map(|(_, name)| *name)
        .filter(|name| filter.is_none_or(|filter| name.contains(filter)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::{path::Path, process::Command};

    use super::*;

    /// CI runs the whole lab tier instead of this one, so it would not notice a renamed test.
    #[test]
    fn each_smoke_test_exists() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/tests");
        for (binary, name) in TESTS {
            let (_, function) = name.rsplit_once("::").unwrap();
            let status = Command::new("grep")
                .args(["-rqF", &format!("fn {function}(")])
                .arg(tests.join(binary))
                .status()
                .unwrap();
            assert!(status.success(), "{binary} has no test {name}");
        }
    }
}
