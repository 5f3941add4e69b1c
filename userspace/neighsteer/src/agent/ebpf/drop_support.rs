//! Detects bridges where `--validate drop` has no effect because frames bypass the eBPF program.

use neighsteer_common::check::Validate;
use neighsteer_datapath::hook::Hook;
use neighsteer_ovn::model::topology::{BridgeGroup, UplinkPath};

use crate::agent::{config::Config, model::Model};

/// Explains why invalid frames still reach a group's bridge despite `--validate drop`. Returns
/// `None` if dropping works or is disabled.
#[must_use]
pub(crate) fn why_cannot_drop(group: &BridgeGroup, config: &Config) -> Option<&'static str> {
    if config.validate == Validate::Drop && group.is_dpdk() {
        return Some(
            "no eBPF program can drop frames on a port of type dpdk; use --validate count",
        );
    }
    let drops_in_tc = config.validate == Validate::Drop && config.hook == Some(Hook::Tc);
    let not_counted = group
        .uplink_path
        .as_ref()
        .and_then(|path| path.not_counted.as_deref());
    if drops_in_tc && not_counted == Some(UplinkPath::SHARED_BLOCK) {
        return Some(
            "without TCX, no tc program can drop frames in a shared block; use --validate count",
        );
    }
    let is_netdev = !group.has_kernel_datapath();
    if drops_in_tc && is_netdev {
        Some(
            "its datapath (netdev) takes frames before tc, so invalid frames are counted as dropped but still \
         reach the bridge; use --datapath xdp",
        )
    } else {
        None
    }
}

/// Warns about each bridge where tc cannot drop invalid frames. Only called at startup; after that,
/// `status` reports the problem.
pub(crate) fn warn_if_cannot_drop(model: &Model, config: &Config) {
    for group in &model.topology().groups {
        if let Some(reason) = why_cannot_drop(group, config) {
            tracing::warn!(bridge = %group.bridge, reason, "tc cannot drop invalid frames before they reach a bridge");
        }
    }
}
