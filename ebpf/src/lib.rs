//! What the programs share: frames over the kernel's contexts, settings and counters.
#![no_std]

pub mod account;
pub mod attempts;
pub mod events;
#[cfg(feature = "log")]
pub mod log;
pub mod mac_changes;
pub mod packet;
pub mod reachability;
pub mod recognise;
pub mod settings;

/// The licence that the kernel reads; some helpers are for GPL-compatible programs only.
///
/// Each object places the licence in its section `license`.
pub const LICENSE: [u8; 13] = *b"Dual MIT/GPL\0";

/// A MAC as a number, so that a comparison takes one branch. The verifier walks every branch.
#[inline(always)]
#[must_use]
pub const fn mac_number([a, b, c, d, e, f]: [u8; 6]) -> u64 {
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}
