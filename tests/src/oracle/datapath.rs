//! Selects which Open vSwitch datapath the oracle emulates.

/// An Open vSwitch datapath. The two parse a few edge cases differently; see
/// `neighsteer_common::classify`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Datapath {
    /// The `openvswitch` kernel module. The classifier matches its behaviour.
    Kernel,
    /// The userspace datapath in ovs-vswitchd, which `ofproto/trace` uses.
    Userspace,
}
