//! The classifier's access to a frame: bounds-checked loads, and the stripped VLAN tag.

/// A VLAN tag that is not in the frame any more: the kernel (or the NIC) took it off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OuterTag {
    /// Tag protocol identifier, host order: `0x8100` or `0x88a8`.
    pub tpid: u16,
    /// Tag control information, host order: priority (3 bits), DEI (1), VLAN ID (12).
    pub tci: u16,
}

/// One Ethernet frame, from the destination address on, without preamble and FCS.
pub trait Frame {
    /// `N` bytes from `offset`, or `None` if the frame ends before.
    ///
    /// On each path `offset` must be one of a few constants. Then any verifier accepts the load, and the load is cheap.
    fn load<const N: usize>(&self, offset: usize) -> Option<[u8; N]>;

    /// Like [`Self::load`], for an offset that was computed from the frame. In the kernel this may be a helper call,
    /// which leaves the verifier nothing to prove about the offset.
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
    /// The frame as it is on the wire, less `outer_tag`.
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
