//! The kernel hooks that the programs attach to, and the mechanisms for each.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The kernel hook at which the program sees an interface's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Hook {
    /// tc ingress and egress, for Open vSwitch's kernel datapath. Outgoing frames are only counted.
    Tc,
    /// XDP, for userspace datapaths, which take frames before tc. Outgoing frames are not seen.
    Xdp,
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tc => "tc",
            Self::Xdp => "XDP",
        })
    }
}

/// How the kernel runs the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// A TCX link (Linux 6.6 and newer).
    Tcx,
    /// A filter on the clsact qdisc.
    Clsact,
    /// XDP in the driver.
    XdpNative,
    /// XDP in the network stack.
    XdpGeneric,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcx => "tc (TCX)",
            Self::Clsact => "tc (clsact)",
            Self::XdpNative => "XDP (native)",
            Self::XdpGeneric => "XDP (generic)",
        })
    }
}
