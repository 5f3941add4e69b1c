//! Options that control where the eBPF program is attached and how it is configured.

use std::path::PathBuf;

use neighsteer_common::{abi::Direction, check::Validate, policy::Policy};

use crate::hook::Hook;

/// What to attach, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachOptions {
    /// The interface, in this network namespace.
    pub interface: String,
    /// The kernel hook: tc for ingress and egress, or XDP for ingress only.
    pub hook: Hook,
    /// The direction to record for frames received on this interface. On a DPU's host representor,
    /// received frames are actually leaving the node.
    pub direction: Direction,
    /// The bridge MAC, VLAN and addresses, set for uplinks. If `None`, all frames are counted as
    /// `Undecided`, and ARP/NS targets, TCP SYNs, echo requests and MAC changes are not tracked.
    pub policy: Option<Policy>,
    /// If set, `skb->mark` on received ARP and NDP frames is set to this value plus the decision
    /// number (tc only).
    pub tag: Option<u32>,
    /// How to handle invalid frames.
    pub validate: Validate,
    /// The bpffs mount point, usually [`crate::pins::DEFAULT_BPFFS`]. Mounted if necessary.
    pub bpffs: PathBuf,
    /// Whether to use clsact even if the kernel has TCX.
    pub clsact: bool,
}
