//! Code shared by the eBPF programs, including packet access for tc and XDP, settings and counters.
#![no_std]
#![feature(asm_experimental_arch)]

pub mod account;
pub mod attempts;
pub mod clock;
pub mod events;
pub mod frames;
#[cfg(feature = "log")]
pub mod log;
pub mod mac_changes;
pub mod packet;
pub mod peers;
pub mod reachability;
pub mod recent;
pub mod recognise;
pub mod settings;

/// The licence declared to the kernel, which restricts some helpers to GPL-compatible programs.
///
/// Each object file places this in its `license` section.
pub const LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";

/// Packs a MAC into an integer so that comparing it takes a single branch, leaving fewer paths for
/// the verifier to explore.
#[inline(always)]
#[must_use]
pub const fn mac_number([a, b, c, d, e, f]: [u8; 6]) -> u64 {
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}
