//! Implements [`Frame`] for the program contexts of tc and XDP.

use core::{arch::asm, ffi::c_void, hint::cold_path, mem::MaybeUninit, ptr};

use aya_ebpf::{
    EbpfContext as _,
    helpers::{bpf_skb_load_bytes, bpf_xdp_get_buff_len, bpf_xdp_load_bytes},
    programs::{TcContext, XdpContext},
};
use neighsteer_common::{
    frame::{Frame, OuterTag},
    wire::{self, VLAN_TAG},
};

/// Abstracts over the tc and XDP program contexts.
pub trait Context {
    /// Returns the start and end of the linear data, which can be read without a helper call.
    fn linear(&self) -> (usize, usize);

    /// Copies `length` bytes at `offset` of the frame to `to`, even from outside the linear part.
    /// Returns 0 on success.
    ///
    /// # Safety
    /// `to` must have room for `length` bytes.
    unsafe fn load_bytes(&self, offset: u32, to: *mut c_void, length: u32) -> i64;

    /// Returns the frame length in bytes, including the Ethernet header and, on tc, any stripped
    /// VLAN tag.
    fn length(&self) -> u64;

    /// Index of the interface.
    fn interface_index(&self) -> u32;

    /// Returns `true` if the frame is being transmitted on this interface.
    #[inline(always)]
    fn is_outgoing(&self) -> bool {
        false
    }

    /// The VLAN tag that the kernel has stripped from the frame.
    #[inline(always)]
    fn outer_tag(&self) -> Option<OuterTag> {
        None
    }
}

/// Reads a packet pointer from the context again. A pointer that was read earlier carries the
/// bounds checks of its path, which keeps the verifier from merging paths.
///
/// # Safety
/// `field` must be valid.
#[inline(always)]
unsafe fn reread(field: *const u32) -> usize {
    // SAFETY: the caller guarantees that `field` is valid.
    unsafe { field.read_volatile() as usize }
}

/// Reads `N` bytes of a packet with few instructions. The compiler would read each byte by itself,
/// although the kernel allows unaligned loads from a packet on x86-64 and arm64.
///
/// # Safety
/// The bytes must be in the linear data.
#[inline(always)]
unsafe fn read_wide<const N: usize>(mut from: usize) -> [u8; N] {
    let mut bytes = [0; N];
    let rest = bytes.as_mut_slice();
    macro_rules! fill {
        ($bytes:expr, $number:ident) => {{
            let (chunks, rest) = $bytes.as_chunks_mut();
            for chunk in chunks {
                let value: u64;
                // SAFETY: the caller has checked the range. The block is not `pure`, so that it
                // stays behind that check.
                unsafe {
                    asm!(
                        concat!("{} = *(", stringify!($number), " *)({} + 0)"),
                        lateout(reg) value,
                        in(reg) from,
                        options(readonly, nostack),
                    );
                }
                *chunk = (value as $number).to_ne_bytes();
                from += size_of::<$number>();
            }
            rest
        }};
    }
    let rest = fill!(rest, u64);
    let rest = fill!(rest, u32);
    let rest = fill!(rest, u16);
    fill!(rest, u8);
    bytes
}

/// On tc, the kernel has already stripped the outer VLAN tag.
impl Context for TcContext {
    #[inline(always)]
    fn linear(&self) -> (usize, usize) {
        let skb = self.skb.skb;
        // SAFETY: the kernel always passes a valid context.
        unsafe {
            (
                reread(&raw const (*skb).data),
                reread(&raw const (*skb).data_end),
            )
        }
    }

    #[inline(always)]
    unsafe fn load_bytes(&self, offset: u32, to: *mut c_void, length: u32) -> i64 {
        // SAFETY: the context is valid, and the caller guarantees that `to` is large enough.
        unsafe { bpf_skb_load_bytes(self.as_ptr(), offset, to, length) }
    }

    #[inline(always)]
    fn length(&self) -> u64 {
        let tag = match self.outer_tag() {
            Some(_) => VLAN_TAG as u64,
            None => 0,
        };
        u64::from(self.len()) + tag
    }

    #[inline(always)]
    fn interface_index(&self) -> u32 {
        // SAFETY: the kernel always passes a valid context.
        unsafe { (*self.skb.skb).ifindex }
    }

    /// Returns `true` unless the frame arrived on this interface. As a result, hairpinned frames
    /// are treated as incoming even at egress.
    #[inline(always)]
    fn is_outgoing(&self) -> bool {
        // SAFETY: the kernel always passes a valid context.
        unsafe { (*self.skb.skb).ingress_ifindex != (*self.skb.skb).ifindex }
    }

    #[inline(always)]
    fn outer_tag(&self) -> Option<OuterTag> {
        let skb = self.skb.skb;
        // SAFETY: the kernel always passes a valid context.
        let (present, tci, protocol) =
            unsafe { ((*skb).vlan_present, (*skb).vlan_tci, (*skb).vlan_proto) };
        (present != 0).then(|| OuterTag {
            // The context holds the protocol in network order and the TCI in host order.
            tpid: u16::from_be(protocol as u16),
            tci: tci as u16,
        })
    }
}

/// All tags are in the frame, unless the NIC stripped one.
impl Context for XdpContext {
    #[inline(always)]
    fn linear(&self) -> (usize, usize) {
        // SAFETY: the kernel always passes a valid context.
        unsafe {
            (
                reread(&raw const (*self.ctx).data),
                reread(&raw const (*self.ctx).data_end),
            )
        }
    }

    #[inline(always)]
    unsafe fn load_bytes(&self, offset: u32, to: *mut c_void, length: u32) -> i64 {
        // SAFETY: the context is valid, and the caller guarantees that `to` is large enough.
        unsafe { bpf_xdp_load_bytes(self.ctx, offset, to, length) }
    }

    #[inline(always)]
    fn length(&self) -> u64 {
        // SAFETY: the kernel always passes a valid context.
        unsafe { bpf_xdp_get_buff_len(self.ctx) }
    }

    #[inline(always)]
    fn interface_index(&self) -> u32 {
        self.ingress_ifindex() as u32
    }
}

/// The part of a frame that can be read without a helper.
pub struct LinearData {
    start: usize,
    end: usize,
}

impl LinearData {
    /// The linear part of the frame in `context`.
    #[inline(always)]
    pub fn new(context: &impl Context) -> Self {
        let (start, end) = context.linear();
        Self { start, end }
    }

    /// Whether the outermost EtherType in the frame is `ethertype`.
    #[inline(always)]
    #[must_use]
    pub fn has_ethertype(&self, ethertype: u16) -> bool {
        // Compare in the frame's byte order, to avoid a swap at run time.
        self.load::<{ wire::ETHERNET_HEADER }>(0)
            .is_some_and(|[.., high, low]| {
                u16::from_le_bytes([high, low]) == ethertype.swap_bytes()
            })
    }

    /// If the frame has a VLAN tag, returns a view in which all that follows the tag has the
    /// offsets of an untagged frame. The view's MACs are meaningless.
    #[inline(always)]
    #[must_use]
    pub fn after_tag(&self) -> Option<Self> {
        let ethertype = u16::from_be_bytes(self.load(wire::ETHERNET_TYPE_OFFSET)?);
        if !wire::is_tag(ethertype) {
            return None;
        }
        Some(Self {
            start: self.start + VLAN_TAG,
            end: self.end,
        })
    }

    /// Loads `N` big-endian words at `OFFSET`. Unlike `read_wide`, this puts the offset into the
    /// instruction.
    #[inline(always)]
    #[must_use]
    pub fn words<const OFFSET: usize, const N: usize>(&self) -> Option<[u64; N]> {
        if self.start + OFFSET + 8 * N > self.end {
            cold_path();
            return None;
        }
        Some(core::array::from_fn(|index| {
            let word: u64;
            // SAFETY: the range is checked against `end`. The block is not `pure`, so that it stays
            // behind that check.
            unsafe {
                asm!(
                    "{word} = *(u64 *)({base} + {OFFSET})",
                    word = lateout(reg) word,
                    base = in(reg) self.start + 8 * index,
                    OFFSET = const OFFSET,
                    options(readonly, nostack),
                );
            }
            u64::from_be(word)
        }))
    }
}

impl Frame for LinearData {
    #[inline(always)]
    fn load<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        let from = self.start + offset;
        // SAFETY: the range is checked against `end`, and the read does not assume alignment.
        (from + N <= self.end).then(|| unsafe { ptr::read_unaligned(from as *const [u8; N]) })
    }
}

/// Provides access to the whole frame, using a helper for non-linear data and computed offsets.
pub struct Packet<'a, C>(pub &'a C);

impl<C: Context> Frame for Packet<'_, C> {
    #[inline(always)]
    fn load<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        let (start, end) = self.0.linear();
        let from = start + offset;
        if from + N > end {
            // The range is either in non-linear data or past the end of the frame.
            cold_path();
            return self.load_computed(offset);
        }
        // SAFETY: the range is checked against `end`, and the read does not assume alignment.
        Some(unsafe { read_wide(from) })
    }

    #[inline(always)]
    fn load_computed<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        let mut bytes = MaybeUninit::<[u8; N]>::uninit();
        // SAFETY: `bytes` has room for `N`.
        let status = unsafe {
            self.0
                .load_bytes(offset as u32, bytes.as_mut_ptr().cast(), N as u32)
        };
        // SAFETY: the helper wrote all `N` bytes if it returned 0.
        (status == 0).then(|| unsafe { bytes.assume_init() })
    }

    #[inline(always)]
    fn outer_tag(&self) -> Option<OuterTag> {
        self.0.outer_tag()
    }
}

/// Like [`Packet`], but also reads computed offsets directly. Use this once the headers have been
/// parsed.
///
/// The verifier separately explores each known value of an offset that is added to a pointer, so
/// only use offsets that are [hidden](crate::recognise::Scratch) from it.
pub struct ParsedPacket<'a, C>(pub &'a C);

impl<C: Context> Frame for ParsedPacket<'_, C> {
    #[inline(always)]
    fn load<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        Packet(self.0).load(offset)
    }

    #[inline(always)]
    fn load_computed<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        // SAFETY: this points to a local. The volatile read stops the compiler from optimising away
        // the mask, which the verifier needs.
        let bounded_offset = unsafe { ptr::read_volatile(&raw const offset) } & 0xff;
        let (start, end) = self.0.linear();
        let from = start + bounded_offset;
        // Check at least two bytes. A one-byte check compiles to `from >= end`, from which the
        // Linux 6.1 verifier cannot derive a bound.
        if bounded_offset != offset || from + N.max(2) > end {
            return Packet(self.0).load_computed(offset);
        }
        // SAFETY: the range is checked against `end`, and the read does not assume alignment.
        Some(unsafe { read_wide(from) })
    }

    #[inline(always)]
    fn outer_tag(&self) -> Option<OuterTag> {
        self.0.outer_tag()
    }
}
