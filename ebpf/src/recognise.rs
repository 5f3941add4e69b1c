//! Hides from the verifier how a result was computed, so that it can merge code paths.

use aya_ebpf::{btf_maps::PerCpuArray, macros::btf_map};
use neighsteer_common::{
    classify::ParsedHeaders,
    neighbour::{MessageRole, Sender},
    reachability::address,
    verdict::Verdict,
};

use crate::mac_number;

/// The words of [`SCRATCH`].
#[derive(Clone, Copy)]
enum Word {
    Headers,
    Verdict,
    AddressHigh,
    AddressLow,
    MacAndRole,
    Vlan,
}

/// A flag in [`Word::MacAndRole`].
const HAS_SENDER: u64 = 1 << 48;

/// Per-CPU scratch space. The verifier loses track of values that pass through it.
#[btf_map]
static SCRATCH: PerCpuArray<[u64; Word::Vlan as usize + 1], 1> = PerCpuArray::new();

/// What the program knows of the current frame.
///
/// The verifier checks the code after a branch once for each outcome, as long as a variable shows
/// which branch was taken. So each step stores its result here, and the next step reads what it
/// needs. The paths of the steps then add up, instead of multiplying.
#[derive(Clone, Copy)]
pub struct Scratch(*mut u64);

impl Scratch {
    /// Begins with a frame's headers.
    #[inline(always)]
    pub fn new(headers: ParsedHeaders) -> Option<Self> {
        let packed = headers.pack();
        let scratch = Self(SCRATCH.get_ptr_mut(0)?.cast());
        scratch.set(Word::Headers, packed);
        Some(scratch)
    }

    /// Reads the headers.
    #[inline(always)]
    #[must_use]
    pub fn headers(self) -> Option<ParsedHeaders> {
        ParsedHeaders::unpack(self.get(Word::Headers))
    }

    /// Stores the verdict.
    #[inline(always)]
    pub fn set_verdict(self, verdict: Verdict) {
        self.set(Word::Verdict, verdict.pack().into());
    }

    /// Reads what [`Self::set_verdict`] has stored.
    #[inline(always)]
    #[must_use]
    pub fn verdict(self) -> Option<Verdict> {
        Verdict::unpack(self.get(Word::Verdict) as u32)
    }

    /// Stores the sender. Without one, [`Self::sender`] has `source_mac` and the address `::`.
    #[inline(always)]
    pub fn set_sender(self, sender: Option<Sender>, source_mac: impl FnOnce() -> u64) {
        let Some(sender) = sender else {
            self.set(Word::AddressHigh, 0);
            self.set(Word::AddressLow, 0);
            self.set(Word::MacAndRole, source_mac());
            return;
        };
        let [high, low] = address(sender.address);
        let role = match sender.role {
            MessageRole::Request => 0,
            MessageRole::Reply => 1,
            MessageRole::Announcement => 2,
        };
        self.set(Word::AddressHigh, high);
        self.set(Word::AddressLow, low);
        self.set(
            Word::MacAndRole,
            mac_number(sender.mac) | HAS_SENDER | role << 56,
        );
    }

    /// Whether [`Self::set_sender`] has stored a sender.
    #[inline(always)]
    #[must_use]
    pub fn has_sender(self) -> bool {
        self.get(Word::MacAndRole) & HAS_SENDER != 0
    }

    /// Reads what [`Self::set_sender`] has stored.
    #[inline(always)]
    #[must_use]
    pub fn sender(self) -> Sender {
        let address =
            u128::from(self.get(Word::AddressHigh)) | u128::from(self.get(Word::AddressLow)) << 64;
        let [mac @ .., _, role] = self.get(Word::MacAndRole).to_le_bytes();
        Sender {
            address: address.to_le_bytes(),
            mac,
            role: match role {
                0 => MessageRole::Request,
                1 => MessageRole::Reply,
                _ => MessageRole::Announcement,
            },
        }
    }

    /// Stores the VLAN ID.
    #[inline(always)]
    pub fn set_vlan(self, vlan: u16) {
        self.set(Word::Vlan, vlan.into());
    }

    /// Reads what [`Self::set_vlan`] has stored.
    #[inline(always)]
    #[must_use]
    pub fn vlan(self) -> u16 {
        self.get(Word::Vlan) as u16
    }

    #[inline(always)]
    fn set(self, word: Word, value: u64) {
        // SAFETY: the value is per-CPU, and no other program runs on this CPU while we use it. The
        // access is volatile so that it is not optimised away.
        unsafe { self.0.add(word as usize).write_volatile(value) }
    }

    #[inline(always)]
    fn get(self, word: Word) -> u64 {
        // SAFETY: as in `set`.
        unsafe { self.0.add(word as usize).read_volatile() }
    }
}
