//! Warnings for attachments that succeeded but have limitations.

use serde::Serialize;

/// A non-fatal attach problem that should be shown to the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case", tag = "warning")]
pub enum Warning {
    /// VLAN offload strips tags before XDP can see them.
    #[error(
        "rx-vlan-offload is on: XDP sees tagged frames without their tag, and classifies them as \
         untagged; disable it with `ethtool -K {interface} rxvlan off`"
    )]
    RxVlanOffload {
        /// The interface.
        interface: String,
    },
    /// The state of rx-vlan-offload could not be read.
    #[error("cannot read whether rx-vlan-offload is on: {reason}")]
    RxVlanOffloadUnknown {
        /// The error message.
        reason: String,
    },
    /// The previous program is still running alongside the new one, because another process holds
    /// its BPF link open.
    #[error(
        "another process holds the link of the program that ran on {interface} before: every frame \
         is counted twice until that process exits (find it with `bpftool link`)"
    )]
    FormerLinkHeld {
        /// The interface.
        interface: String,
    },
    /// The program could not be attached to tc egress.
    #[error("outgoing frames are not counted: {reason}")]
    LeavingNotCounted {
        /// The error message.
        reason: String,
    },
    /// The driver refused native XDP, so the program runs as generic XDP.
    #[error(
        "native XDP was refused ({reason}): the program runs in the network stack, more slowly"
    )]
    GenericXdp {
        /// The driver's error message.
        reason: String,
    },
}
