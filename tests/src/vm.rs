//! Helpers for tests that run in the virtual machines of `cargo xtask vm run`.

use std::{env, time::Duration};

pub use crate::kernel_switch::KernelSwitch;

/// The variable that holds a VM's kernel version, in the form that `--kernel` takes.
const VARIABLE: &str = "NEIGHSTEER_VM";
/// Factor for deadlines in a virtual machine, whose processors share one instruction per nanosecond.
const SLOWER: u32 = 6;

/// Returns the VM's kernel version, or `None` outside a VM.
#[must_use]
pub fn kernel() -> Option<String> {
    env::var(VARIABLE).ok()
}

/// Returns `true` outside a VM, and then reports the calling test as skipped.
#[must_use]
pub fn skip_outside_vm() -> bool {
    let elsewhere = kernel().is_none();
    if elsewhere {
        crate::skip("it takes a kernel with Open vSwitch: cargo xtask vm run");
    }
    elsewhere
}

/// The deadline, multiplied by `SLOWER` in a virtual machine.
#[must_use]
pub fn scaled(deadline: Duration) -> Duration {
    match kernel() {
        Some(_) => deadline * SLOWER,
        None => deadline,
    }
}

/// Scales down a test's number of cases in a VM. The full number checks the program outside the VM,
/// and a few are enough to check the kernel.
#[must_use]
pub fn cases(default: u32) -> u32 {
    match kernel() {
        Some(_) => default.div_ceil(20),
        None => default,
    }
}

/// Returns the pause between frames in a VM. Elsewhere, frames are sent at full speed.
#[must_use]
pub fn pause() -> Option<Duration> {
    kernel().map(|_| Duration::from_millis(1))
}
