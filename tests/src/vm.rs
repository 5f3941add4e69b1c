//! Helpers for tests that run inside a VM started by `cargo xtask vm run`.

use std::{env, time::Duration};

/// Environment variable holding the VM's kernel version, in the format used by `--kernel`.
const KERNEL_ENV: &str = "NEIGHSTEER_VM";
/// Timeout multiplier for VMs, whose CPUs execute a combined one instruction per nanosecond.
const SLOWDOWN: u32 = 6;

/// Returns the VM's kernel version, or `None` outside a VM.
#[must_use]
pub fn kernel() -> Option<String> {
    env::var(KERNEL_ENV).ok()
}

/// Reports the calling test as skipped and returns `true` unless it is running in a VM.
#[must_use]
pub fn skip_outside_vm() -> bool {
    let outside_vm = kernel().is_none();
    if outside_vm {
        crate::skip::skip("it needs a kernel with Open vSwitch: cargo xtask vm run");
    }
    outside_vm
}

/// Multiplies `deadline` by `SLOWDOWN` when running in a VM.
#[must_use]
pub fn scaled(deadline: Duration) -> Duration {
    match kernel() {
        Some(_) => deadline * SLOWDOWN,
        None => deadline,
    }
}

/// Reduces the number of test cases in a VM. The full set already runs on the host, and a few cases
/// are enough to check kernel compatibility.
#[must_use]
pub fn cases(default: u32) -> u32 {
    match kernel() {
        Some(_) => default.div_ceil(20),
        None => default,
    }
}

/// Returns the pause between frames in a VM. Elsewhere, frames are sent at full speed.
#[must_use]
pub fn frame_interval() -> Option<Duration> {
    kernel().map(|_| Duration::from_millis(1))
}
