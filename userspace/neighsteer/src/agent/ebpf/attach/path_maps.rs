//! Locates the eBPF maps that healing uses to detect unanswered traffic on an uplink, or explains
//! why they cannot be used.

use std::path::PathBuf;

use neighsteer_datapath::{
    attach::Warning, error::DatapathError, hook::Hook, mac_changes::MacChangeMaps, paths::Paths,
};
use neighsteer_ovn::model::topology::BridgeGroup;

use super::Attachments;

/// Identifies the maps that an uplink's programs share. The value changes with each attachment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathMaps {
    interface: String,
    bpffs: PathBuf,
    ids: MacChangeMaps,
}

impl PathMaps {
    pub(crate) fn open(&self) -> Result<Paths, DatapathError> {
        Paths::open(&self.interface, &self.bpffs)
    }
}

impl Attachments {
    /// Returns the maps for a group's uplink.
    ///
    /// # Errors
    /// Returns the reason if any uplink interface lacks a program that uses the shared maps.
    pub(crate) fn path_maps(&self, group: &BridgeGroup) -> Result<PathMaps, String> {
        if self.hook.is_none() {
            return Err("--datapath none is set".to_owned());
        }
        let mut maps = None;
        let uplink_interfaces = group.counted_interfaces();
        for interface in uplink_interfaces {
            let not_attached = || format!("the eBPF program is not attached to {interface}");
            let ids = self
                .attempts
                .get(&**interface)
                .and_then(|attempt| attempt.maps)
                .ok_or_else(not_attached)?;
            let first = maps.get_or_insert_with(|| PathMaps {
                interface: interface.to_string(),
                bpffs: self.bpffs.clone(),
                ids,
            });
            // A bond member with maps of its own counts as not attached.
            if first.ids != ids {
                return Err(not_attached());
            }
        }
        // `maps` is still `None` if the uplink has no interface that supports the program.
        let unsupported_reason = group
            .uplink_path
            .as_ref()
            .and_then(|path| path.not_counted.as_deref());
        maps.ok_or_else(|| {
            unsupported_reason
                .unwrap_or("the uplink has no interface")
                .to_owned()
        })
    }

    /// Returns the reason if the uplink's programs cannot see all IP traffic in both directions.
    pub(crate) fn path_blind_spot(&self, group: &BridgeGroup) -> Option<String> {
        let attached = group
            .counted_interfaces()
            .filter_map(|name| self.attempts.get(&**name)?.result.as_ref().ok());
        let mut warnings = attached.flat_map(|attached| &attached.warnings);
        let lacks_egress_hook =
            |warning: &Warning| matches!(warning, Warning::LeavingNotCounted { .. });
        let reason = if self.has_hardware_offload {
            "with hardware offload, packets bypass the eBPF program"
        } else if self.hook == Some(Hook::Xdp) {
            "--datapath xdp sees no outgoing packets"
        } else if warnings.any(lacks_egress_hook) {
            "the eBPF program is not attached to the uplink's egress hook"
        } else {
            return self.visibility(group).into_reason();
        };
        Some(reason.to_owned())
    }
}
