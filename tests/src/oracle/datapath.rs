//! Open vSwitch's datapaths, which read some frames differently.

/// A datapath that reads frames. The two differ on few frames, see `neighsteer_common::classify`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Datapath {
    /// The `openvswitch` module, whose reading the classifier follows.
    Kernel,
    /// ovs-vswitchd's own, which `ofproto/trace` uses.
    Userspace,
}
