//! The parameters of an attachment.

use std::path::PathBuf;

use neighsteer_common::{Policy, Validate, abi::Direction};

use crate::hook::Hook;

/// What to attach, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachOptions {
    /// The interface, in this network namespace.
    pub interface: String,
    /// The kernel hook: tc for ingress and egress, or XDP for ingress only.
    pub hook: Hook,
    /// The direction that the interface's received frames count for. Frames that a DPU's representor of the host
    /// receives are leaving the node.
    pub direction: Direction,
    /// The bridge's MAC, VLAN and addresses, for an uplink. With `None` every frame counts as `Undecided`, and the
    /// program tracks no ARP or NS targets, TCP SYNs, echo requests or MAC changes.
    pub policy: Option<Policy>,
    /// Sets `skb->mark` of received ARP and NDP to this number plus the decision's (tc only); `None` sets no mark.
    pub tag: Option<u32>,
    /// What the program does with frames that every receiver must discard.
    pub validate: Validate,
    /// Where bpffs is, or is to be mounted: [`crate::DEFAULT_BPFFS`].
    pub bpffs: PathBuf,
    /// Whether to use clsact even if the kernel has TCX.
    pub clsact: bool,
}
