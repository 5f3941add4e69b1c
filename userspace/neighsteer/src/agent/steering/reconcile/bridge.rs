//! Defines [`Bridge`], the context shared by the steps of a reconciliation pass.

use neighsteer_openflow::switch::Switch;

use crate::agent::{model::DesiredBridge, state::StateFile};

/// The inputs for reconciling one bridge's flows, no-flood flags and static FDB entry with its
/// plan.
pub(crate) struct Bridge<'a> {
    /// The bridge's name.
    pub(crate) name: &'a str,
    /// The bridge's desired state.
    pub(crate) desired: &'a DesiredBridge,
    /// The OpenFlow client. Its run directory also locates ovs-vswitchd's control socket.
    pub(crate) switch: &'a Switch,
    /// The record of the port flags and FDB entries that we changed.
    pub(crate) state: &'a StateFile,
}
