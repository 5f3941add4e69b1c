//! Tells from the settings and the topology whether an uplink can give evidence for healing. The
//! answer does not depend on whether the program is attached yet.

use neighsteer_contract::need::NoEvidence;
use neighsteer_datapath::hook::Hook;
use neighsteer_ovn::model::topology::{BridgeGroup, Topology};

/// Returns why a program at `hook` cannot tell whether the traffic of the group's uplink is
/// answered, or `None` if it can.
pub(crate) fn why_no_evidence(
    topology: &Topology,
    group: &BridgeGroup,
    hook: Option<Hook>,
) -> Option<NoEvidence> {
    if group.is_dpdk() {
        Some(NoEvidence::Dpdk)
    } else if topology.hardware_offload {
        Some(NoEvidence::HardwareOffload)
    } else if hook.is_none() || group.counted_interfaces().next().is_none() {
        Some(NoEvidence::NoProgram)
    } else if hook == Some(Hook::Xdp) {
        Some(NoEvidence::Xdp)
    } else {
        None
    }
}
