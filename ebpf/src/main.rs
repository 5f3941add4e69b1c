//! The tc and XDP programs that the agent attaches. They count ARP and NDP frames and never rewrite
//! them. Nothing is dropped unless `--validate drop` is set, and then only invalid frames.
#![no_std]
#![no_main]
#![expect(
    missing_docs,
    reason = "the program macros make undocumented functions"
)]

use aya_ebpf::{
    bindings::{TC_ACT_SHOT, TC_ACT_UNSPEC, xdp_action},
    macros::{classifier, xdp},
    programs::{TcContext, XdpContext},
};
use neighsteer_common::{
    abi::Direction,
    check::Validate,
    classify::ParsedHeaders,
    data,
    frame::Frame as _,
    verdict::{Decision, Kind, Notes, Verdict},
};
use neighsteer_ebpf::{
    account, attempts, clock, events, frames, mac_changes, mac_number,
    packet::{Context, LinearData, Packet, ParsedPacket},
    peers,
    reachability::{self, EgressEnd, PacketRole},
    recent::{self, Flow},
    recognise::Scratch,
    settings::{is_uplink, judge, mac_and_vlan, settings},
};

const SOURCE_MAC_OFFSET: usize = 6;

#[unsafe(no_mangle)]
#[unsafe(link_section = "license")]
static LICENSE: [u8; 13] = neighsteer_ebpf::LICENSE;

/// Entry point for tc ingress and egress, attached through TCX or clsact. Any frame that is not
/// dropped on ingress continues to the next program.
#[classifier]
pub fn tc_ingress(context: TcContext) -> i32 {
    // The fast path calls nothing and writes nothing. All else is out of line, so that the fast
    // path has few registers to save.
    let skb = context.skb.skb;
    let jiffies = recent::jiffies();
    // SAFETY: the kernel always passes a valid context.
    let stripped_tci = || unsafe { (*skb).vlan_tci };
    let frame = LinearData::new(&context);
    // A copy for each case saves the usual one some jumps: the kernel strips the outer tag.
    if let Some(flow) = Flow::of_bulk_packet(&frame, stripped_tci, jiffies) {
        return tc_bulk(context, flow);
    }
    if let Some(flow) = Flow::of_tagged_bulk_packet(&frame, stripped_tci, jiffies) {
        return tc_bulk(context, flow);
    }
    tc_other(context)
}

#[inline(always)]
fn tc_bulk(context: TcContext, flow: Flow) -> i32 {
    if flow.is_recent() || !is_uplink() {
        return TC_ACT_UNSPEC;
    }
    tc_first_of_tick(context, flow)
}

/// Handles a flow's first bulk packet in a tick.
#[inline(never)]
fn tc_first_of_tick(context: TcContext, flow: Flow) -> i32 {
    flow.remember();
    count_data_packet(&context);
    // If this load is shared with the count, Linux 5.10 loses the bounds of the index made from it.
    let source_mac = LinearData::new(&context).load(SOURCE_MAC_OFFSET);
    if source_mac.is_some_and(attempts::is_sampled) {
        tc_note_attempt(copy(&context));
    }
    tc_note_path_and_peer(context, PacketRole::Data);
    TC_ACT_UNSPEC
}

/// Handles a frame that is not bulk traffic. Each step is a function, because together they would
/// use too much stack, and because the verifier merges its paths where a function returns.
#[inline(always)]
fn tc_other(context: TcContext) -> i32 {
    let action = tc_inspect(copy(&context));
    if action != NOT_NEIGHBOUR {
        return action;
    }
    if is_uplink() {
        tc_note_other(context);
    }
    TC_ACT_UNSPEC
}

/// Counts a data packet on the slow path.
#[inline(always)]
fn count_data_packet(context: &TcContext) {
    let source_mac = LinearData::new(context).load(SOURCE_MAC_OFFSET);
    let has_own_source = is_bridge_mac(source_mac.map_or(0, mac_number));
    account::count_slow_packet(false, context.is_outgoing(), has_own_source);
}

/// Passing a context by reference would put it on the stack.
#[inline(always)]
fn copy(context: &TcContext) -> TcContext {
    TcContext::new(context.skb.skb)
}

/// Tracks a packet that is neither bulk traffic, ARP nor NDP.
#[inline(never)]
fn tc_note_other(context: TcContext) {
    count_data_packet(&context);
    let is_attempt = tc_note_attempt(copy(&context));
    let role = if data::is_refusal(&Packet(&context)) {
        PacketRole::Refusal
    } else if is_attempt {
        PacketRole::Attempt
    } else {
        PacketRole::Data
    };
    tc_note_path_and_peer(context, role.hide_from_verifier());
}

/// Returns whether [`attempts`] has recorded the packet as an attempt or an answer.
#[inline(never)]
fn tc_note_attempt(context: TcContext) -> bool {
    track_attempts(&context).is_some()
}

#[inline(always)]
fn tc_note_path_and_peer(context: TcContext, role: PacketRole) {
    let end = tc_note_path(copy(&context), role);
    if end != EgressEnd::None {
        tc_note_peer(context, role, end == EgressEnd::Source);
    }
}

#[inline(never)]
fn tc_note_peer(context: TcContext, role: PacketRole, is_sent: bool) {
    peers::note_packet(context, role, is_sent);
}

/// Passes a packet to [`reachability`], and makes sure that an answer to the packet is seen.
#[inline(never)]
fn tc_note_path(context: TcContext, role: PacketRole) -> EgressEnd {
    let frame = Packet(&context);
    let (is_new_path, end) =
        reachability::note_packet(&frame, role).unwrap_or((false, EgressEnd::None));
    if is_new_path || (role == PacketRole::Attempt && context.is_outgoing()) {
        recent::forget_replies(&frame);
    }
    end
}

/// Returned by [`tc_inspect`] instead of a tc action when the frame is neither ARP nor NDP.
const NOT_NEIGHBOUR: i32 = -2;

/// Handles ARP and NDP, and returns the tc action.
#[inline(never)]
fn tc_inspect(context: TcContext) -> i32 {
    if let Some(Classified {
        verdict,
        is_dropped,
    }) = process_neighbour_frame(&context)
    {
        let settings = settings();
        // If marking is enabled, store the decision in `skb->mark`. `tag` is the base value.
        if settings.tag_set != 0
            && !context.is_outgoing()
            && !matches!(verdict.kind, Kind::NotNeighbour)
        {
            context.set_mark(settings.tag.wrapping_add(verdict.decision as u32));
        }
        if is_dropped {
            return TC_ACT_SHOT;
        }
    } else {
        return NOT_NEIGHBOUR;
    }
    TC_ACT_UNSPEC
}

/// XDP entry point, for datapaths that consume frames before they reach tc.
#[xdp(frags)]
pub fn xdp_ingress(context: XdpContext) -> u32 {
    let frame = LinearData::new(&context);
    if data::is_bulk(&frame) || frame.after_tag().as_ref().is_some_and(data::is_bulk) {
        return xdp_action::XDP_PASS;
    }
    xdp_inspect(context)
}

/// The slow path of `xdp_ingress`, which is out of line for the same reason as that of tc.
#[inline(never)]
fn xdp_inspect(context: XdpContext) -> u32 {
    if process_neighbour_frame(&context).is_some_and(|classified| classified.is_dropped) {
        return xdp_action::XDP_DROP;
    }
    xdp_action::XDP_PASS
}

/// The result for a frame that is ARP or NDP.
#[derive(Clone, Copy)]
struct Classified {
    verdict: Verdict,
    /// Whether to drop the frame: it is invalid, the interface has received it, and
    /// `--validate drop` is set.
    is_dropped: bool,
}

/// Classifies, counts and reports an ARP or NDP frame, including fragmented NDP. Returns `None` for
/// other traffic.
#[inline(always)]
fn process_neighbour_frame<C: Context>(context: &C) -> Option<Classified> {
    let headers = ParsedHeaders::parse(&Packet(context));
    if !headers.is_neighbour() && !headers.is_fragmented_ndp() {
        return None;
    }
    let scratch = Scratch::new(headers)?;
    let mut verdict = judge(scratch.headers()?, &ParsedPacket(context));
    if context.is_outgoing() {
        // The steering flows apply only to incoming frames.
        verdict.decision = Decision::Undecided;
    }
    scratch.set_verdict(verdict);
    let frame = ParsedPacket(context);
    scratch.set_sender(scratch.headers()?.sender(&frame), || source_mac(context));
    scratch.set_vlan(scratch.headers()?.vlan(&frame));

    let now = clock::now_ns();
    count_frame(context, scratch, now);
    frames::record(context, scratch, direction(context)?, now);
    // A frame that leaves by a port other than the uplink was already seen at its ingress port.
    if is_uplink() || !context.is_outgoing() {
        let is_new_sender = note_sender(context, scratch, now) == Some(true);
        let verdict = scratch.verdict()?;
        if is_new_sender || has_failed_check(verdict) {
            events::report(context, direction(context)?, verdict, is_new_sender, now);
        }
    }

    let verdict = scratch.verdict()?;
    let validate = settings().validate;
    let is_dropped =
        validate == Validate::Drop as u8 && verdict.is_invalid() && !context.is_outgoing();
    if validate != Validate::Off as u8 && has_failed_check(verdict) {
        account::count_failed_checks(
            context.interface_index(),
            direction(context)?,
            verdict.notes,
            is_dropped,
        );
    }
    Some(Classified {
        verdict,
        is_dropped,
    })
}

#[inline(always)]
fn has_failed_check(verdict: Verdict) -> bool {
    verdict.notes.intersects(Notes::INVALID | Notes::SUSPICIOUS)
}

/// The direction in the settings applies to received frames. Transmitted ones go the opposite way.
#[inline(always)]
fn direction<C: Context>(context: &C) -> Option<Direction> {
    Direction::from_number(settings().direction ^ u8::from(context.is_outgoing()))
}

#[inline(always)]
fn source_mac<C: Context>(context: &C) -> u64 {
    Packet(context)
        .load(SOURCE_MAC_OFFSET)
        .map_or(0, mac_number)
}

#[inline(always)]
fn is_bridge_mac(mac: u64) -> bool {
    let (bridge_mac, _) = mac_and_vlan();
    mac == bridge_mac
}

/// Counts a frame by its verdict, and for healing's rate limit if it leaves by the uplink.
#[inline(always)]
fn count_frame<C: Context>(context: &C, scratch: Scratch, now: u64) -> Option<()> {
    let verdict = scratch.verdict()?;
    if !matches!(verdict.kind, Kind::NotNeighbour) {
        account::count_frame(
            context.interface_index(),
            direction(context)?,
            verdict,
            context.length(),
            now,
        );
    }
    if is_uplink() {
        let has_own_source = is_bridge_mac(source_mac(context));
        account::count_slow_packet(true, context.is_outgoing(), has_own_source);
        // A reply that OVN's flows make from a request is hairpinned, and so looks like an incoming
        // frame. Its source MAC shows that it leaves.
        if context.is_outgoing() || has_own_source {
            reachability::count_sent_frame(scratch.verdict()?.kind, now);
        }
    }
    Some(())
}

/// Records the frame's sender. Returns whether the sender is new, or `None` if the frame has none
/// that a router would learn.
#[inline(always)]
fn note_sender<C: Context>(context: &C, scratch: Scratch, now: u64) -> Option<bool> {
    // Routers don't learn from frames that are invalid or addressed to other hosts (`Normal`).
    let verdict = scratch.verdict()?;
    if verdict.is_invalid() || matches!(verdict.decision, Decision::Normal) || !scratch.has_sender()
    {
        return None;
    }
    let frame = ParsedPacket(context);
    let is_proxied = source_mac(context) != mac_number(scratch.sender().mac);
    let is_new = account::count_sender(
        context.interface_index(),
        direction(context)?,
        scratch.vlan(),
        &scratch.sender(),
        is_proxied,
        now,
    );
    let (bridge_mac, gateway_vlan) = mac_and_vlan();
    if context.is_outgoing() {
        // Count the node's own requests, but not those of localnet pods, which use their own MACs.
        // Nobody needs to answer at a replaced MAC, which healing goes on probing.
        if mac_number(scratch.sender().mac) == bridge_mac
            && let Some(target) = scratch.headers()?.target_bytes(&frame)
            && let Some(destination_mac) = frame.load(0)
            && !reachability::is_replaced(target, destination_mac)
        {
            account::count_request(context.interface_index(), scratch.vlan(), target, now);
        }
    } else if is_uplink() {
        if scratch.vlan() == gateway_vlan {
            reachability::note_reply(scratch, &frame);
        }
        mac_changes::note_sender(
            context,
            scratch.verdict()?,
            scratch.vlan(),
            &scratch.sender(),
        );
    }
    Some(is_new)
}

/// Passes uplink traffic other than ARP and NDP to [`attempts`]. Outgoing frames are only included
/// if they are sent from the bridge MAC on the gateway VLAN.
///
/// Returns `Some` if the frame was recorded as an attempt or an answer.
#[inline(always)]
fn track_attempts(context: &TcContext) -> Option<()> {
    let settings = settings();
    let frame = Packet(context);
    if settings.direction != Direction::Ingress as u8 {
        return None;
    }
    if !context.is_outgoing() {
        return attempts::note_received_packet(&frame);
    }
    if mac_number(frame.load(SOURCE_MAC_OFFSET)?) != mac_number(settings.bridge_mac) {
        return None;
    }
    // The host's VLAN interfaces on the uplink have that MAC too, and their packets bypass the
    // bridge.
    if !data::is_on_vlan(&frame, settings.gateway_vlan) {
        return None;
    }
    attempts::note_sent_packet(&frame)
}

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}
