//! Determines whether an uplink's eBPF programs report every MAC change. If they do, broadcast
//! requests don't need to trigger packet-ins.

use std::path::PathBuf;

use neighsteer_datapath::{
    attach::Warning,
    error::DatapathError,
    mac_changes::{MacChangeMaps, MacChanges},
};
use neighsteer_ovn::model::topology::BridgeGroup;

use super::Attachments;

/// Identifies the ring buffer through which an uplink's programs report changed MACs. The value
/// changes when the buffer is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MacChangeRing {
    /// One of the uplink's interfaces, which all share the same maps.
    interface: String,
    bpffs: PathBuf,
    /// The kernel's ID for the ring buffer map.
    map_id: u32,
}

impl MacChangeRing {
    /// Opens the ring buffer. Drop any previous reader first, or after a rename both would consume
    /// the same buffer.
    pub(crate) fn open(&self) -> Result<MacChanges, DatapathError> {
        MacChanges::open(&self.interface, &self.bpffs)
    }
}

impl Attachments {
    /// Returns the MAC change ring buffer for a group's uplink, or `None` if changes could be
    /// missed. Every uplink interface must have an up-to-date program that sees all broadcast
    /// frames, including their VLAN tags.
    pub(crate) fn mac_change_ring_buffer(&self, group: &BridgeGroup) -> Option<MacChangeRing> {
        let ebpf_interfaces = group.counted_interfaces().map(|name| &**name);
        self.shared_ring(ebpf_interfaces)
    }

    /// Returns the ring buffer if all `interfaces` report every MAC change through the same one.
    pub(super) fn shared_ring<'a>(
        &self,
        mut interfaces: impl Iterator<Item = &'a str>,
    ) -> Option<MacChangeRing> {
        if self.has_hardware_offload {
            return None;
        }
        let first = interfaces.next()?;
        let maps = self.reporting_maps(first)?;
        let is_shared = interfaces.all(|interface| self.reporting_maps(interface) == Some(maps));
        is_shared.then(|| MacChangeRing {
            interface: first.to_owned(),
            bpffs: self.bpffs.clone(),
            map_id: maps.ring,
        })
    }

    /// An interface's maps for MAC changes; `None` if its program may miss a change.
    fn reporting_maps(&self, interface: &str) -> Option<MacChangeMaps> {
        let attach_attempt = self.attempts.get(interface)?;
        let hides_tags = |warning: &Warning| {
            matches!(
                warning,
                Warning::RxVlanOffload { .. } | Warning::RxVlanOffloadUnknown { .. }
            )
        };
        let attached = attach_attempt.result.as_ref().ok()?;
        let sees_tags = !attached.warnings.iter().any(hides_tags);
        let is_up_to_date = self.wanted.get(interface) == Some(&attach_attempt.options)
            && attach_attempt.bond == self.bond_members(interface);
        let is_uplink = attach_attempt.options.policy.is_some();
        let is_hidden = self.order.visibility(interface).into_reason().is_some();
        if sees_tags && is_up_to_date && is_uplink && !is_hidden {
            attach_attempt.maps
        } else {
            None
        }
    }
}
