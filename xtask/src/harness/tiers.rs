//! Defines the test tiers and assigns each test binary to one based on its name prefix.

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
    /// One lab test per feature
    Smoke,
    /// Integration tests against real OVS and OVN (lab_*)
    Lab,
    /// The steering, mirroring and incident lab tests, rerun on the newest OVN
    Newest,
    /// The kernel tier and the Open vSwitch kernel datapath tests (vm_*), in a VM with Linux 6.1
    Vm,
}

impl Tier {
    /// Returns the tier an integration test binary belongs to.
    pub(crate) fn for_binary(test: &str) -> Self {
        if test.starts_with("kernel_") {
            Self::Kernel
        } else if test.starts_with("vm_") {
            Self::Vm
        } else if test.starts_with("lab_") {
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
