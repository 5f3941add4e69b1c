//! Checks the layout of the ABI types at compile time, and implements `aya::Pod` for those that
//! userspace reads or writes through aya.
#![cfg_attr(
    feature = "user",
    expect(unsafe_code, reason = "`aya::Pod` is an unsafe trait")
)]

use core::mem::{align_of, offset_of, size_of};

use super::{
    AddressKey, AnsweredService, Attempts, COUNTERS_MAX_ENTRIES, CheckCounts, CheckKey, CounterKey,
    CounterValue, EVENT_BYTES, EVENTS_BYTES, ExpectedAnswers, FrameEvent, KEYS_PER_INTERFACE,
    MAC_CHANGES_BYTES, NeighbourCounts, NeighbourKey, ObservedVerdict, RequestCounts, RequestKey,
    Settings,
};
use crate::{check::Check, node_addresses::NodeAddresses};

// Check that there is no implicit padding.
const _: () = {
    assert!(size_of::<CounterKey>() == 8 && align_of::<CounterKey>() == 4);
    assert!(offset_of!(CounterKey, direction) == 4);
    assert!(offset_of!(CounterKey, kind) == 5);
    assert!(offset_of!(CounterKey, decision) == 6);
    assert!(offset_of!(CounterKey, reserved) == 7);
    assert!(size_of::<CounterValue>() == 24 && align_of::<CounterValue>() == 8);
    assert!(offset_of!(CounterValue, bytes) == 8);
    assert!(offset_of!(CounterValue, last_seen_ns) == 16);
    assert!(size_of::<ObservedVerdict>() == 16 && align_of::<ObservedVerdict>() == 8);
    assert!(size_of::<Settings>() == 52 && align_of::<Settings>() == 4);
    assert!(offset_of!(Settings, gateway_vlan) == 6);
    assert!(offset_of!(Settings, policy_set) == 8);
    assert!(offset_of!(Settings, tag_set) == 9);
    assert!(offset_of!(Settings, direction) == 10);
    assert!(offset_of!(Settings, validate) == 11);
    assert!(offset_of!(Settings, tag) == 12);
    assert!(offset_of!(Settings, node_addresses) == 16);
    assert!(size_of::<NodeAddresses>() == 4 + 16 * NodeAddresses::IPV6);
    assert!(size_of::<CheckKey>() == 8 && align_of::<CheckKey>() == 4);
    assert!(size_of::<CheckCounts>() == 8 * (Check::ALL.len() + 1));
    assert!(size_of::<NeighbourKey>() == 32 && align_of::<NeighbourKey>() == 4);
    assert!(offset_of!(NeighbourKey, direction) == 28);
    assert!(size_of::<NeighbourCounts>() == 48);
    assert!(size_of::<RequestKey>() == 24 && size_of::<RequestCounts>() == 16);
    assert!(size_of::<Attempts>() == 48);
    assert!(size_of::<ExpectedAnswers>() == 40 && size_of::<AnsweredService>() == 16);
    assert!(size_of::<AddressKey>() == 18 && MAC_CHANGES_BYTES.is_power_of_two());
    assert!(size_of::<FrameEvent>() == 32 + EVENT_BYTES && align_of::<FrameEvent>() == 8);
    assert!(EVENTS_BYTES.is_power_of_two() && EVENT_BYTES.is_power_of_two());
    assert!(KEYS_PER_INTERFACE <= COUNTERS_MAX_ENTRIES);
};

#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for CounterKey {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for CounterValue {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for CheckKey {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for CheckCounts {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for NeighbourKey {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for NeighbourCounts {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for Settings {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for ObservedVerdict {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for RequestKey {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for RequestCounts {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for Attempts {}
#[cfg(feature = "user")]
// SAFETY: `repr(C)`, integers only, no padding (asserted above).
unsafe impl aya::Pod for ExpectedAnswers {}
