//! Identifies uplinks where the eBPF program cannot see all traffic, so a missing answer does not
//! imply a fault.

use std::fmt;

use neighsteer_ovn::model::topology::{BridgeGroup, Topology};

/// Why the eBPF program on an uplink may miss the answers to this node's TCP SYNs, pings, ARP
/// requests or NS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlindSpot {
    /// Hardware offload is enabled in Open vSwitch, so packets can bypass the eBPF program.
    Offload,
    /// The uplink is an Open vSwitch bond: a TCP SYN or ping and its answer may use different
    /// members.
    Bond,
    /// No tc program is attached to the uplink, either because it is disabled or because the kernel
    /// rejected it.
    NoProgram,
    /// Another tc program runs first, and does not pass packets on.
    OtherProgram,
}

impl BlindSpot {
    /// Determines from the Open vSwitch database whether the group's uplink has a blind spot.
    #[must_use]
    pub fn detect(topology: &Topology, group: &BridgeGroup) -> Option<Self> {
        match group.counted_interfaces().count() {
            0 => Some(Self::NoProgram),
            _ if topology.hardware_offload => Some(Self::Offload),
            1 => None,
            _ => Some(Self::Bond),
        }
    }

    /// Whether ARP replies and NAs are hidden too, in addition to answers to TCP SYNs and pings.
    #[must_use]
    pub const fn hides_replies(self) -> bool {
        !matches!(self, Self::Bond)
    }
}

impl fmt::Display for BlindSpot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offload => "with hardware offload, answers bypass the eBPF program",
            Self::Bond => {
                "on an Open vSwitch bond, no eBPF program sees both a packet and its answer"
            }
            Self::OtherProgram => "another program hides packets from the eBPF program",
            Self::NoProgram => "no tc program runs on the uplink",
        })?;
        f.write_str(", so `silent-host` is not detected")?;
        if self.hides_replies() {
            f.write_str(", and `no-answer` is detected only for steered networks")?;
        }
        Ok(())
    }
}
