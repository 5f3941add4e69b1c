//! The read-only settings, written by the loader before the program is loaded.

use neighsteer_common::{NodeAddresses, abi::Settings};

/// Patched by the loader, which looks it up as [`neighsteer_common::abi::SETTINGS`]. Loading with
/// bpftool or tc leaves it zeroed, which means no policy, no `skb->mark`, ingress direction, and
/// failed checks are counted.
#[unsafe(no_mangle)]
static SETTINGS_V5: Settings = Settings {
    bridge_mac: [0; 6],
    gateway_vlan: 0,
    policy_set: 0,
    tag_set: 0,
    direction: 0,
    validate: 0,
    tag: 0,
    node_addresses: NodeAddresses::NONE,
};

/// Returns the settings written by the loader.
#[inline(always)]
pub fn settings() -> Settings {
    // SAFETY: this points to a static. The read is volatile because the loader replaces the
    // compile-time value.
    unsafe { core::ptr::read_volatile(&raw const SETTINGS_V5) }
}

/// The bridge's MAC as a number, and the gateway VLAN. [`settings`] copies all fields, which is too
/// slow for data packets.
#[inline(always)]
pub fn mac_and_vlan() -> (u64, u16) {
    let words = (&raw const SETTINGS_V5).cast::<u32>();
    // SAFETY: the settings begin with these eight bytes, and are aligned like `u32`.
    let [low, high] = unsafe { [words.read_volatile(), words.add(1).read_volatile()] };
    let mac = u64::from(low) | u64::from(high & 0xffff) << 32;
    (mac, (high >> 16) as u16)
}
