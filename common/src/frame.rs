//! The [`Frame`] trait, which provides the classifier with bounds-checked access to packet data and
//! to any stripped VLAN tag.

/// A VLAN tag that the kernel or NIC has stripped from the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OuterTag {
    /// Tag protocol identifier, host order: `0x8100` or `0x88a8`.
    pub tpid: u16,
    /// Tag control information, host order: priority (3 bits), DEI (1), VLAN ID (12).
    pub tci: u16,
}

/// An Ethernet frame, excluding the preamble and FCS.
pub trait Frame {
    /// Loads `N` bytes at `offset`, or returns `None` if the frame is too short.
    ///
    /// On every code path, `offset` must be one of a few constants. This keeps the load cheap and
    /// acceptable to all verifier versions.
    fn load<const N: usize>(&self, offset: usize) -> Option<[u8; N]>;

    /// Like [`Self::load`], but for offsets computed from packet data. In the kernel this may call
    /// a helper so that the verifier does not have to bound the offset.
    fn load_computed<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        self.load(offset)
    }

    /// The VLAN tag that the kernel has stripped from the frame (`vlan_present` on tc).
    fn outer_tag(&self) -> Option<OuterTag> {
        None
    }
}

/// A frame in a byte slice, for userspace.
#[derive(Clone, Copy, Debug)]
pub struct Bytes<'a> {
    /// The raw frame, excluding `outer_tag`.
    pub frame: &'a [u8],
    /// The stripped VLAN tag, if any.
    pub outer_tag: Option<OuterTag>,
}

impl<'a> From<&'a [u8]> for Bytes<'a> {
    fn from(frame: &'a [u8]) -> Self {
        Self {
            frame,
            outer_tag: None,
        }
    }
}

impl Frame for Bytes<'_> {
    #[inline(always)]
    fn load<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        self.frame
            .get(offset..offset.checked_add(N)?)?
            .try_into()
            .ok()
    }

    #[inline(always)]
    fn outer_tag(&self) -> Option<OuterTag> {
        self.outer_tag
    }
}
