//! Hides from the verifier how a result was computed, so that it can merge code paths.

use aya_ebpf::{btf_maps::PerCpuArray, macros::btf_map};
use neighsteer_common::{ParsedHeaders, Verdict};

/// Per-CPU scratch space. The verifier loses track of values that pass through it.
#[btf_map]
static SCRATCH: PerCpuArray<u64, 1> = PerCpuArray::new();

/// Returns `headers` unchanged, but opaque to the verifier.
///
/// The verifier explores on the order of a thousand paths through the header parser and tracks the
/// result of each. Without this barrier it would check the rest of the program once per path and
/// exceed its complexity limit.
#[inline(always)]
pub fn opaque_headers(headers: ParsedHeaders) -> Option<ParsedHeaders> {
    ParsedHeaders::unpack(hide_from_verifier(headers.pack())?)
}

/// Returns `verdict` and `is_outgoing` unchanged, but opaque to the verifier.
#[inline(always)]
pub fn opaque_verdict(verdict: Verdict, is_outgoing: bool) -> Option<(Verdict, bool)> {
    let packed = hide_from_verifier(u64::from(verdict.pack()) | u64::from(is_outgoing) << 32)?;
    Some((Verdict::unpack(packed as u32)?, packed >> 32 != 0))
}

#[inline(always)]
fn hide_from_verifier(number: u64) -> Option<u64> {
    let scratch = SCRATCH.get_ptr_mut(0)?;
    // SAFETY: the value is per-CPU, and no other program runs on this CPU while we use it. The
    // accesses are volatile so that they are not optimised away.
    unsafe {
        scratch.write_volatile(number);
        Some(scratch.read_volatile())
    }
}
