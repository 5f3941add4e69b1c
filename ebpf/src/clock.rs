//! The clock of the programs' timestamps, which the loader chooses.

use aya_ebpf::helpers::{bpf_ktime_get_coarse_ns, bpf_ktime_get_ns};

/// The loader clears this if the kernel lacks `bpf_ktime_get_coarse_ns`, of Linux 5.11. The
/// verifier knows the value, so it removes the branch and never sees the other helper.
#[unsafe(no_mangle)]
static HAS_COARSE_CLOCK: u64 = 1;

/// Reads the cheapest monotonic clock that the kernel has.
#[inline(always)]
#[must_use]
pub fn now_ns() -> u64 {
    // SAFETY: this points to a static, and the helpers take no arguments. The read is volatile
    // because the loader replaces the compile-time value.
    unsafe {
        if (&raw const HAS_COARSE_CLOCK).read_volatile() != 0 {
            let now = bpf_ktime_get_coarse_ns();
            // Without this barrier, the compiler may merge both calls into an indirect one.
            core::arch::asm!("", options(nostack, preserves_flags));
            now
        } else {
            bpf_ktime_get_ns()
        }
    }
}
