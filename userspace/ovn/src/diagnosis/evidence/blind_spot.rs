//! Uplinks on which the eBPF program does not see all traffic. There, a missing answer is no evidence of a fault.

use std::fmt;

use crate::model::topology::{BridgeGroup, Topology};

/// Why the eBPF program on an uplink may miss the answers to this node's TCP SYNs, pings, ARP requests or NS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlindSpot {
    /// Open vSwitch has hardware offload on, so packets can bypass the eBPF program.
    Offload,
    /// The uplink is an Open vSwitch bond: a TCP SYN or ping and its answer may use different members.
    Bond,
    /// No tc program runs on the uplink: by the settings, or since the kernel has refused it.
    NoProgram,
}

impl BlindSpot {
    /// The blind spot of a group's uplink, if the Open vSwitch database shows one.
    #[must_use]
    pub fn of(topology: &Topology, group: &BridgeGroup) -> Option<Self> {
        match group.counted_interfaces().count() {
            0 => Some(Self::NoProgram),
            _ if topology.hardware_offload => Some(Self::Offload),
            1 => None,
            _ => Some(Self::Bond),
        }
    }

    /// Whether the blind spot also hides ARP replies and NAs, and not only the answers to TCP SYNs and pings.
    #[must_use]
    pub const fn hides_replies(self) -> bool {
        !matches!(self, Self::Bond)
    }
}

impl fmt::Display for BlindSpot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offload => "with hardware offload, answers pass the eBPF program unseen",
            Self::Bond => {
                "on an Open vSwitch bond, no eBPF program sees both a packet and its answer"
            }
            Self::NoProgram => "no tc program runs on the uplink",
        })?;
        f.write_str(", so `silent-host` is not found")?;
        if self.hides_replies() {
            f.write_str(", and `no-answer` only for steered networks")?;
        }
        Ok(())
    }
}
