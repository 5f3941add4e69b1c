//! The read-only settings, written by the loader before the program is loaded.

use neighsteer_common::{
    abi::Settings, classify::ParsedHeaders, frame::Frame, node_addresses::NodeAddresses,
    verdict::Verdict,
};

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
pub fn settings() -> &'static Settings {
    let settings = &SETTINGS_V5;
    // SAFETY: this points to a local. The volatile read hides the compile-time value, which the
    // loader replaces, without copying the settings.
    unsafe { core::ptr::read_volatile(&raw const settings) }
}

/// Returns a frame's verdict under the policy of these settings.
#[inline(always)]
pub fn judge<F: Frame>(headers: ParsedHeaders, frame: &F) -> Verdict {
    // With one call for both cases, the compiler may spill the uninitialised payload of `None`,
    // which the verifier rejects.
    match settings().policy() {
        Some(policy) => headers.verdict(frame, Some(&policy)),
        None => headers.verdict(frame, None),
    }
}

/// Whether the interface is an uplink. Only an uplink has a policy.
#[inline(always)]
pub fn is_uplink() -> bool {
    // SAFETY: this points to a static.
    unsafe { (&raw const SETTINGS_V5.policy_set).read_volatile() != 0 }
}

/// The bridge's MAC as a number, and the gateway VLAN. Through [`settings`], each byte of the MAC
/// would be a load.
#[inline(always)]
pub fn mac_and_vlan() -> (u64, u16) {
    let words = (&raw const SETTINGS_V5).cast::<u32>();
    // SAFETY: the settings begin with these eight bytes, and are aligned like `u32`.
    let [low, high] = unsafe { [words.read_volatile(), words.add(1).read_volatile()] };
    let mac = u64::from(low) | u64::from(high & 0xffff) << 32;
    (mac, (high >> 16) as u16)
}
