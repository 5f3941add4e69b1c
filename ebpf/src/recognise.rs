//! What a frame is, so that the verifier can follow.

use aya_ebpf::{btf_maps::PerCpuArray, macros::btf_map};
use neighsteer_common::{Recognised, Verdict};

/// A per-CPU slot that hides a number's origin from the verifier.
#[btf_map]
static SCRATCH: PerCpuArray<u64, 1> = PerCpuArray::new();

/// Recognises a frame, for a caller that needs more of it than whether it is ARP or NDP.
///
/// The verifier walks each of some thousand ways through the headers, and knows on each what was
/// found. Without this it would walk all that follows as often, which is more than it is willing to.
#[inline(always)]
pub fn forget_path(recognised: Recognised) -> Option<Recognised> {
    Recognised::unpack(forget(recognised.pack())?)
}

/// The same verdict on a frame that is leaving or not, of which the verifier knows nothing any more.
#[inline(always)]
pub fn forget_reasons(verdict: Verdict, is_leaving: bool) -> Option<(Verdict, bool)> {
    let packed = forget(u64::from(verdict.pack()) | u64::from(is_leaving) << 32)?;
    Some((Verdict::unpack(packed as u32)?, packed >> 32 != 0))
}

#[inline(always)]
fn forget(number: u64) -> Option<u64> {
    let scratch = SCRATCH.get_ptr_mut(0)?;
    // SAFETY: the pointer is this CPU's value, and no other program runs here meanwhile. Volatile,
    // because the compiler would see through it.
    unsafe {
        scratch.write_volatile(number);
        Some(scratch.read_volatile())
    }
}
