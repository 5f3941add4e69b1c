//! eBPF programs used only by benchmarks and tests. The no-op programs provide a baseline, and the
//! others expose the full verdict.
#![no_std]
#![no_main]
#![expect(
    missing_docs,
    reason = "the program macros make undocumented functions"
)]

use aya_ebpf::{
    bindings::{TC_ACT_OK, TC_ACT_UNSPEC, xdp_action},
    btf_maps::Array,
    macros::{btf_map, classifier, xdp},
    programs::{TcContext, XdpContext},
};
use neighsteer_common::{abi::ObservedVerdict, classify::ParsedHeaders};
use neighsteer_ebpf::{
    packet::{Context, Packet, ParsedPacket},
    recognise::Scratch,
    settings::judge,
};

#[unsafe(no_mangle)]
#[unsafe(link_section = "license")]
static LICENSE: [u8; 13] = neighsteer_ebpf::LICENSE;

/// The last frame that `tc_observe` has classified.
#[btf_map]
static OBSERVED: Array<ObservedVerdict, 1> = Array::new();

/// A no-op baseline for `tc_ingress`.
#[classifier]
pub fn tc_empty(_context: TcContext) -> i32 {
    TC_ACT_UNSPEC
}

/// Stands for another vendor's program, which passes each packet and ends the chain.
#[classifier]
pub fn tc_pass(_context: TcContext) -> i32 {
    TC_ACT_OK
}

/// A no-op baseline for `xdp_ingress`.
#[xdp(frags)]
pub fn xdp_empty(_context: XdpContext) -> u32 {
    xdp_action::XDP_PASS
}

/// Stands for a firewall.
#[xdp(frags)]
pub fn xdp_drop(_context: XdpContext) -> u32 {
    xdp_action::XDP_DROP
}

/// Returns the packed verdict, for use with TEST_RUN.
#[classifier]
pub fn tc_verdict(context: TcContext) -> i32 {
    verdict(&context) as i32
}

/// Returns the packed verdict, for use with TEST_RUN.
#[xdp(frags)]
pub fn xdp_verdict(context: XdpContext) -> u32 {
    verdict(&context)
}

/// Stores each packed verdict in a map, for tests that use a real interface.
#[classifier]
pub fn tc_observe(context: TcContext) -> i32 {
    let verdict = verdict(&context);
    if let Some(observed) = OBSERVED.get_ptr_mut(0) {
        // SAFETY: this points to the array's only entry, and tests send one frame at a time.
        unsafe {
            (*observed).verdict = verdict;
            (*observed).length = context.length() as u32;
            (*observed).frames += 1;
        }
    }
    TC_ACT_UNSPEC
}

/// Classifies a frame by the same code path as the shipped programs, and packs the verdict.
#[inline(always)]
fn verdict<C: Context>(context: &C) -> u32 {
    let frame = Packet(context);
    match Scratch::new(ParsedHeaders::parse(&frame)).and_then(Scratch::headers) {
        Some(headers) => judge(headers, &ParsedPacket(context)).pack(),
        None => u32::MAX,
    }
}

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}
