//! Defines the ARP and NDP validity checks that OpenFlow rules cannot express, and what to do when
//! a frame fails one.

use core::fmt;

use crate::verdict::Notes;

/// What the eBPF program does with invalid frames, which the standards require every receiver to
/// discard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Validate {
    /// Count invalid frames, and pass them on.
    #[default]
    Count = 0,
    /// Pass invalid frames on, and count no failed checks.
    Off = 1,
    /// Count invalid frames, and drop those that the interface receives.
    Drop = 2,
}

impl Validate {
    /// Every setting.
    pub const ALL: [Self; 3] = [Self::Off, Self::Count, Self::Drop];

    /// The name in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Count => "count",
            Self::Drop => "drop",
        }
    }
}

impl fmt::Display for Validate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A validity check on an ARP or NDP frame. A frame may fail more than one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Check {
    /// Fails for a frame with [`Notes::HOP_LIMIT_NOT_255`].
    HopLimit,
    /// Fails for a frame with [`Notes::CODE_NOT_ZERO`].
    Code,
    /// Fails for a frame with [`Notes::TOO_SHORT`].
    Length,
    /// Fails for a frame with [`Notes::MULTICAST_TARGET`].
    Target,
    /// Fails for a frame with [`Notes::FRAGMENTED_NDP`].
    Fragment,
    /// Fails for a frame with [`Notes::SENDER_MAC_DIFFERS`].
    SenderMac,
    /// Fails for a frame with [`Notes::ODD_SENDER`].
    Sender,
    /// Fails for a frame with [`Notes::NODE_ADDRESS_ANNOUNCED`].
    NodeAddress,
}

impl Check {
    /// Every check. The checks that make a frame invalid come first.
    pub const ALL: [Self; 8] = [
        Self::HopLimit,
        Self::Code,
        Self::Length,
        Self::Target,
        Self::Fragment,
        Self::SenderMac,
        Self::Sender,
        Self::NodeAddress,
    ];

    /// Returns the note that is set when this check fails.
    #[must_use]
    pub(crate) const fn note(self) -> Notes {
        match self {
            Self::HopLimit => Notes::HOP_LIMIT_NOT_255,
            Self::Code => Notes::CODE_NOT_ZERO,
            Self::Length => Notes::TOO_SHORT,
            Self::Target => Notes::MULTICAST_TARGET,
            Self::Fragment => Notes::FRAGMENTED_NDP,
            Self::SenderMac => Notes::SENDER_MAC_DIFFERS,
            Self::Sender => Notes::ODD_SENDER,
            Self::NodeAddress => Notes::NODE_ADDRESS_ANNOUNCED,
        }
    }

    /// Returns the name used in text and JSON output, taken from [`Self::note`].
    #[must_use]
    pub fn name(self) -> &'static str {
        self.note().names().next().unwrap_or_default()
    }

    /// Whether every receiver must discard a frame that fails the check (RFC 4861, 6.1, 7.1 and
    /// 8.1; RFC 6980, 5). Failing any other check is merely suspicious.
    #[must_use]
    pub const fn failure_invalidates_frame(self) -> bool {
        Notes::INVALID.contains(self.note())
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
