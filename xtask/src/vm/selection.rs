//! Says which tests each kernel runs.

use crate::setup::kernels::Kernel;

/// The test binary that runs an agent on a lab.
pub(super) const AGENT_TEST_BINARY: &str = "vm_agent";
const PROGRAM_TEST_BINARY: &str = "kernel_programs";

/// Tests that send frames through an attached tc program. Linux 5.10 cannot load the XDP program,
/// and refuses the context that other tests pass to `BPF_PROG_TEST_RUN`.
const TC_TESTS: &[&str] = &[
    "attempts::",
    "capabilities::",
    "mac_changes::",
    "paths::",
    "verdicts::verdict_matches_native_when_kernel_strips_vlan_tag",
];
const AGENT_TESTS: &[&str] = &["dpu::", "healing::stale_macs_are_healed_behind_bond"];

/// Returns the name filters for a test binary, which are empty for all its tests. Returns `None` if
/// the kernel does not run that binary.
pub(super) fn filters(kernel: Kernel, binary: &str) -> Option<&'static [&'static str]> {
    match (kernel, binary) {
        (Kernel::V6_1 | Kernel::V6_12, _) => Some(&[]),
        (Kernel::V5_10, PROGRAM_TEST_BINARY) => Some(TC_TESTS),
        (Kernel::V5_10, AGENT_TEST_BINARY) => Some(AGENT_TESTS),
        (Kernel::Arm64, AGENT_TEST_BINARY) => Some(&["dpu::"]),
        (Kernel::V5_10 | Kernel::Arm64, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use clap::ValueEnum as _;

    use super::*;

    #[test]
    fn selected_tests_exist() {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/tests");
        for &kernel in Kernel::value_variants() {
            for binary in [AGENT_TEST_BINARY, PROGRAM_TEST_BINARY] {
                for filter in filters(kernel, binary).unwrap_or_default() {
                    let (module, name) = filter.split_once("::").unwrap();
                    let source = fs::read_to_string(tests.join(format!("{binary}/{module}.rs")));
                    assert!(source.unwrap().contains(name), "{filter}");
                }
            }
        }
    }
}
