//! The test tiers. The prefix of a test binary's name selects its tier.

use std::fmt;

/// A group of tests with the same requirements. Tiers start in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Tier {
    /// The tests inside the crates, which need only the compiler
    Unit,
    /// The examples in the documentation
    Doc,
    /// Integration tests without daemons or privilege
    Pure,
    /// Integration tests against this machine's kernel (kernel_*)
    Kernel,
    /// One test of the lab tier for each feature
    Smoke,
    /// Integration tests against real OVS and OVN (lab_*, released)
    Lab,
    /// The labs of steering, mirroring and incidents again, on the OVN of Debian's sid
    Newest,
    /// The kernel tier again, and tests of the kernel's own Open vSwitch datapath (vm_*), in virtual
    /// machines with other kernels
    Vm,
}

/// Prefixes of the binaries whose tests start real daemons.
const LAB_PREFIXES: [&str; 2] = ["lab_", "released"];

impl Tier {
    /// Returns the tier of an integration test's binary.
    pub(crate) fn for_binary(test: &str) -> Self {
        if test.starts_with("kernel_") {
            Self::Kernel
        } else if test.starts_with("vm_") {
            Self::Vm
        } else if LAB_PREFIXES.iter().any(|prefix| test.starts_with(prefix)) {
            Self::Lab
        } else {
            Self::Pure
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}
