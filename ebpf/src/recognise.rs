//! Hides from the verifier how a result was computed, so that it can merge code paths.

use aya_ebpf::{btf_maps::PerCpuArray, macros::btf_map};
use neighsteer_common::{Recognised, Verdict};

/// A per-CPU slot that hides a number's origin from the verifier.
#[btf_map]
static SCRATCH: PerCpuArray<u64, 1> = PerCpuArray::new();

/// Returns `recognised` unchanged, but with values that the verifier no longer knows.
///
/// The verifier walks some thousand paths through the headers, and tracks each path's result. Without this function it
/// would check the rest of the program once for each path, and exceed its limit.
#[inline(always)]
pub fn forget_path(recognised: Recognised) -> Option<Recognised> {
    Recognised::unpack(forget(recognised.pack())?)
}

/// Returns `verdict` and `is_leaving` unchanged, but with values that the verifier no longer knows.
#[inline(always)]
pub fn forget_reasons(verdict: Verdict, is_leaving: bool) -> Option<(Verdict, bool)> {
    let packed = forget(u64::from(verdict.pack()) | u64::from(is_leaving) << 32)?;
    Some((Verdict::unpack(packed as u32)?, packed >> 32 != 0))
}

#[inline(always)]
fn forget(number: u64) -> Option<u64> {
    let scratch = SCRATCH.get_ptr_mut(0)?;
    // SAFETY: the pointer is this CPU's value, and no other program runs here meanwhile. Volatile,
    // because the compiler would otherwise remove the write and the read.
    unsafe {
        scratch.write_volatile(number);
        Some(scratch.read_volatile())
    }
}
