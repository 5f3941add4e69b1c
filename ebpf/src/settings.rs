//! The read-only settings, written by the loader before the program is loaded.

use neighsteer_common::{NodeAddresses, abi::Settings};

/// The settings that the loader overwrites; the name is [`neighsteer_common::abi::SETTINGS`]. Plain bpftool or tc
/// leaves them zero: no policy, no `skb->mark`, ingress, failed checks counted.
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

/// The settings as the loader left them.
#[inline(always)]
pub fn settings() -> Settings {
    // SAFETY: a reference is valid; volatile, because the loader changes what the compiler sees.
    unsafe { core::ptr::read_volatile(&raw const SETTINGS_V5) }
}
