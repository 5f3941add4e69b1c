//! Tests how the resolver merges requests, and caches and relays replies.
//!
//! A claim is a sender's MAC that the resolver reports to the mirror. A doubtful reply is one that
//! OVN may discard. The lease is the flow that diverts requests to the agent; without it, the agent
//! only receives copies.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use neighsteer_common::ids::{Mac, OfPort};

use super::{
    Frame,
    PacketOut::{self, Reply, Request},
    RETRY_MS, Resolver, RowEvent,
    pending_requests::MAX_PER_PORT,
    report_to_mirror::MAX_WITHHELD_REPLIES,
    row_writers::{CHOICE_MS, TOKEN_MS},
    transitions::{CACHE_TTL_MS, MAX_CACHED_REPLIES, REPEAT_MS},
};
use crate::{
    base::time::Millis,
    fixtures::{Network, Node},
    model::{
        constants::BUFFER_TIMEOUT_MS,
        frames::{Message, NeighbourMessage},
        topology::BridgeGroup,
    },
};

const START: Millis = Millis(100_000);
const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 18, 0, 9));
const MAC_A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

// OpenFlow port numbers.
const UPLINK: u16 = 1;
const ROUTER_1: u16 = 3;
const ROUTER_2: u16 = 4;
const ROUTER_3: u16 = 5;
const ROUTER_4: u16 = 6;
const LOCALNET: u16 = 7;

fn group() -> BridgeGroup {
    let keep_defaults = |_: &mut Network| {};
    Node::with_two_followers(keep_defaults, [i64::from(LOCALNET)])
        .topology()
        .groups[0]
        .clone()
}

struct Rig {
    group: BridgeGroup,
    resolver: Resolver,
}

fn rig() -> Rig {
    let resolver = Resolver::new(Arc::new(group()));
    let group = group();
    Rig { group, resolver }
}

/// The instant `ms` milliseconds into the test.
fn at_ms(ms: u64) -> Millis {
    START.after(ms)
}

fn port(number: u16) -> OfPort {
    OfPort::from_column(Some(number.into())).unwrap()
}

fn scan_target(number: u32) -> IpAddr {
    Ipv4Addr::from_bits(Ipv4Addr::new(172, 18, 1, 0).to_bits() + number).into()
}

impl Rig {
    /// Builds a request for `target` from the host at `ip` and `mac`.
    fn request_frame(&self, ip: IpAddr, mac: Mac, target: IpAddr) -> Frame {
        let message = match target {
            IpAddr::V4(_) => Message::ArpRequest,
            IpAddr::V6(_) => Message::NeighborSolicitation,
        };
        let request = NeighbourMessage {
            message,
            to: target,
            ..NeighbourMessage::answer(&self.group, ip, mac)
        };
        request.to_frame().unwrap().into()
    }

    fn router_request(&self, ip: IpAddr) -> Frame {
        let own_ip = self
            .group
            .node_addresses
            .iter()
            .copied()
            .find(|address| address.is_ipv4() == ip.is_ipv4());
        self.request_frame(own_ip.unwrap(), self.group.bridge_mac, ip)
    }

    fn reply_frame(&self, ip: IpAddr, mac: Mac) -> Frame {
        let reply = NeighbourMessage::answer(&self.group, ip, mac);
        reply.to_frame().unwrap().into()
    }

    /// Injects a request for `ip` from the router on `router_port`.
    fn request(&mut self, router_port: u16, ip: IpAddr, now: Millis) -> Option<PacketOut> {
        let frame = self.router_request(ip);
        self.resolver.on_request(port(router_port), frame, now)
    }

    /// Injects a request and returns whether the resolver sends it on to the wire.
    fn forwards_request(&mut self, router_port: u16, ip: IpAddr, now: Millis) -> bool {
        self.request(router_port, ip, now)
            == Some(Request(port(router_port), self.router_request(ip)))
    }

    /// Injects a reply on the uplink and returns the ports it is relayed to.
    fn reply(&mut self, ip: IpAddr, mac: Mac, now: Millis) -> Vec<u16> {
        let frame = self.reply_frame(ip, mac);
        reply_ports(self.resolver.on_ingress(port(UPLINK).into(), frame, now))
    }

    /// Injects a request and its reply, and returns whether the reply is relayed.
    fn relays(&mut self, ip: IpAddr, now: Millis) -> bool {
        assert!(self.forwards_request(ROUTER_1, ip, now));
        self.reply(ip, MAC_A, now) == [ROUTER_1]
    }

    fn take_withheld_count(&mut self) -> usize {
        self.resolver.take_report().withheld_replies.len()
    }

    fn take_claimed_macs(&mut self) -> Vec<Mac> {
        self.resolver
            .take_report()
            .senders()
            .map(|(_, mac)| mac)
            .collect()
    }
}

fn reply_ports(replies: Vec<PacketOut>) -> Vec<u16> {
    replies
        .into_iter()
        .map(|reply| match reply {
            Reply(port, _) => port.get(),
            Request(..) => panic!("expected a reply, but got {reply:?}"),
        })
        .collect()
}

#[test]
fn requests_are_merged_and_reply_is_relayed_once_per_router() {
    for ip in [IPV4, "fd00::9".parse().unwrap()] {
        let mut rig = rig();
        assert!(rig.forwards_request(ROUTER_1, ip, START));
        for router_port in [ROUTER_1, ROUTER_2, ROUTER_2, ROUTER_3] {
            assert_eq!(rig.request(router_port, ip, at_ms(1)), None);
        }
        assert_eq!(
            rig.reply(ip, MAC_A, at_ms(2)),
            [ROUTER_1, ROUTER_2, ROUTER_3]
        );
        // A second reply arrives in response to the source's own request.
        assert_eq!(rig.reply(ip, MAC_A, at_ms(3)), Vec::<u16>::new());
        assert_eq!(rig.request(ROUTER_3, ip, at_ms(4)), None);
        let reply = rig.reply_frame(ip, MAC_A);
        assert_eq!(
            rig.request(ROUTER_4, ip, at_ms(4)),
            Some(Reply(port(ROUTER_4), reply))
        );
        assert_eq!(rig.request(ROUTER_4, ip, at_ms(5)), None);
        assert_eq!(rig.resolver.resend(at_ms(RETRY_MS + 1)), []);
        let counters = rig.resolver.counters();
        assert_eq!(counters.sent, 1);
        assert_eq!(counters.merged, 4);
        assert_eq!(counters.answered, 1);
        assert_eq!(counters.repeated, 2);
    }
}

#[test]
fn merged_request_is_resent_if_unanswered() {
    let mut rig = rig();
    assert!(rig.forwards_request(ROUTER_1, IPV4, START));
    assert_eq!(rig.resolver.next_deadline(), None);
    assert_eq!(rig.request(ROUTER_2, IPV4, at_ms(10)), None);
    let due = at_ms(RETRY_MS);
    assert_eq!(rig.resolver.next_deadline(), Some(due));
    let request = Request(port(ROUTER_2), rig.router_request(IPV4));
    assert_eq!(rig.resolver.resend(due), [request]);
    assert_eq!(rig.resolver.next_deadline(), None);
    assert!(rig.forwards_request(ROUTER_1, IPV4, at_ms(1_000)));
}

#[test]
fn cached_reply_is_not_used_for_late_repeat_or_after_expiry() {
    let mut rig = rig();
    rig.request(ROUTER_1, IPV4, START);
    rig.reply(IPV4, MAC_A, START);
    assert!(rig.forwards_request(ROUTER_1, IPV4, at_ms(REPEAT_MS)));
    assert_eq!(rig.reply(IPV4, MAC_A, at_ms(600)), [ROUTER_1]);
    assert!(rig.forwards_request(ROUTER_2, IPV4, at_ms(600 + CACHE_TTL_MS)));
}

#[test]
fn stale_mac_probe_skips_cache_and_is_not_merged_with_broadcast() {
    let mut rig = rig();
    rig.reply(IPV4, MAC_B, START);
    // Replace the broadcast destination with the stale MAC.
    let probe: Frame = [&MAC_A.0, &rig.router_request(IPV4)[6..]].concat().into();
    let sent = rig
        .resolver
        .on_request(port(ROUTER_1), probe.clone(), START);
    assert_eq!(sent, Some(Request(port(ROUTER_1), probe.clone())));
    assert_eq!(rig.resolver.on_request(port(ROUTER_2), probe, START), None);
    assert!(rig.forwards_request(ROUTER_3, IPV4, at_ms(1)));
}

#[test]
fn mac_change_or_row_deletion_invalidates_cached_reply() {
    let mut rig = rig();
    rig.reply(IPV4, MAC_A, START);
    let announcement = rig.request_frame(IPV4, MAC_B, IPV4);
    rig.resolver.on_mac_change(&announcement, at_ms(20));
    assert!(rig.forwards_request(ROUTER_1, IPV4, at_ms(40)));
    assert_eq!(rig.reply(IPV4, MAC_B, at_ms(41)), [ROUTER_1]);
    rig.resolver
        .on_row_event(RowEvent::Deleted(IPV4), at_ms(42));
    assert!(rig.forwards_request(ROUTER_1, IPV4, at_ms(43)));
}

#[test]
fn announcements_and_malformed_frames_are_forwarded_unchanged() {
    let mut rig = rig();
    // A request for the router's own address is an announcement.
    let own_ip = rig.group.own_address(IPV4).unwrap();
    for frame in [rig.router_request(own_ip), Frame::from([0xff; 20])] {
        for _ in 0..2 {
            let sent = rig
                .resolver
                .on_request(port(ROUTER_1), frame.clone(), START);
            assert_eq!(sent, Some(Request(port(ROUTER_1), frame.clone())));
        }
    }
}

#[test]
fn without_lease_resolver_relays_replies_but_sends_no_requests() {
    let mut rig = rig();
    let request = rig.router_request(IPV4);
    for router_port in [ROUTER_1, ROUTER_2] {
        assert_eq!(
            rig.resolver
                .on_request_copy(port(router_port), &request, START),
            None
        );
    }
    assert_eq!(rig.resolver.next_deadline(), None);
    assert_eq!(rig.reply(IPV4, MAC_A, at_ms(1)), [ROUTER_1, ROUTER_2]);
}

#[test]
fn doubtful_replies_are_capped_and_do_not_block_valid_reply() {
    let mut rig = rig();
    rig.request(ROUTER_1, IPV4, START);
    let other_vlan = NeighbourMessage {
        vlan: Some(7),
        ..NeighbourMessage::answer(&rig.group, IPV4, MAC_B)
    };
    let other_vlan: Frame = other_vlan.to_frame().unwrap().into();
    let relayed = (0..100).flat_map(|_| {
        rig.resolver
            .on_ingress(port(UPLINK).into(), other_vlan.clone(), START)
    });
    let max_doubtful_replies = 3;
    assert_eq!(relayed.count(), max_doubtful_replies);
    assert_eq!(rig.take_claimed_macs(), []);
    assert_eq!(rig.reply(IPV4, MAC_A, at_ms(1)), [ROUTER_1]);
}

#[test]
fn requests_expire_after_ovn_buffer_timeout() {
    let mut rig = rig();
    rig.request(ROUTER_1, IPV4, START);
    assert_eq!(
        rig.reply(IPV4, MAC_A, at_ms(BUFFER_TIMEOUT_MS)),
        Vec::<u16>::new()
    );
}

#[test]
fn scan_only_evicts_own_requests_and_reply_cache_is_bounded() {
    let mut rig = rig();
    rig.request(ROUTER_1, IPV4, START);
    for number in 0..10_000 {
        assert!(rig.forwards_request(ROUTER_2, scan_target(number), START));
        rig.reply(scan_target(20_000 + number), MAC_B, START);
    }
    assert_eq!(rig.resolver.pending_count(), MAX_PER_PORT + 1);
    assert_eq!(rig.resolver.cached_reply_count(), MAX_CACHED_REPLIES);
    let displaced = rig.resolver.counters().displaced;
    assert_eq!(displaced, 10_000 - MAX_PER_PORT as u64);
    assert_eq!(rig.reply(IPV4, MAC_A, at_ms(1)), [ROUTER_1]);
    let refilled = at_ms(1 + 2 * TOKEN_MS);
    assert_eq!(rig.reply(scan_target(9_999), MAC_A, refilled), [ROUTER_2]);
    rig.request(ROUTER_1, IPV4, at_ms(1 + BUFFER_TIMEOUT_MS));
    assert_eq!(rig.resolver.pending_count(), 1);
    assert_eq!(rig.resolver.cached_reply_count(), 0);
}

#[test]
fn existing_source_row_answers_requests_only_during_flood() {
    let mut rig = rig();
    let known = RowEvent::Known(IPV4, MAC_A);
    rig.request(ROUTER_1, IPV4, START);
    assert_eq!(rig.resolver.on_row_event(known, START), []);
    // Flood the agent with replies, so that its meter may be dropping some.
    for _ in 0..300 {
        rig.reply(scan_target(1), MAC_B, START);
    }
    assert_eq!(
        reply_ports(rig.resolver.on_row_event(known, START)),
        [ROUTER_1]
    );
    rig.request(ROUTER_1, IPV4, at_ms(3_000));
    assert_eq!(rig.resolver.on_row_event(known, at_ms(3_000)), []);
    let learnt = rig
        .resolver
        .on_row_event(RowEvent::Learnt(IPV4, MAC_A), at_ms(3_000));
    assert_eq!(reply_ports(learnt), [ROUTER_1]);
}

#[test]
fn racing_packet_ins_prefer_announcement_then_reply_then_request() {
    let mut rig = rig();
    rig.reply(IPV4, MAC_B, START);
    let request = rig.request_frame(IPV4, MAC_A, scan_target(1));
    rig.resolver
        .on_ingress(port(UPLINK).into(), request, at_ms(1));
    assert_eq!(rig.take_claimed_macs(), [MAC_B]);
    let announcement = rig.request_frame(IPV4, MAC_A, IPV4);
    rig.resolver
        .on_ingress(port(UPLINK).into(), announcement, at_ms(2));
    rig.reply(IPV4, MAC_B, at_ms(3));
    assert_eq!(rig.take_claimed_macs(), [MAC_A]);
    rig.reply(IPV4, MAC_B, at_ms(20));
    assert_eq!(rig.take_claimed_macs(), [MAC_B]);
}

#[test]
fn late_uplink_packet_in_does_not_override_ebpf_report() {
    let mut rig = rig();
    rig.resolver
        .on_mac_change(&rig.request_frame(IPV4, MAC_B, IPV4), START);
    rig.reply(IPV4, MAC_A, at_ms(2_000));
    assert_eq!(rig.take_claimed_macs(), [MAC_B]);
    assert!(rig.forwards_request(ROUTER_1, IPV4, at_ms(2_001)));
    let from_localnet = rig.reply_frame(IPV4, MAC_A);
    rig.resolver
        .on_ingress(port(LOCALNET).into(), from_localnet, at_ms(2_002));
    assert_eq!(rig.take_claimed_macs(), [MAC_A]);
}

#[test]
fn multicast_ns_for_other_host_creates_claim_only_via_packet_in() {
    let mut rig = rig();
    let sender = "fd00::9".parse().unwrap();
    let target = "fd00::1".parse().unwrap();
    let solicitation = rig.request_frame(sender, MAC_B, target);
    rig.resolver.on_mac_change(&solicitation, START);
    assert_eq!(rig.take_claimed_macs(), []);
    rig.resolver
        .on_ingress(port(UPLINK).into(), solicitation, START);
    assert_eq!(rig.take_claimed_macs(), [MAC_B]);
}

#[test]
fn reply_is_repeated_when_router_retries() {
    let mut rig = rig();
    rig.request(ROUTER_1, IPV4, START);
    rig.reply(IPV4, MAC_A, START);
    assert_eq!(rig.request(ROUTER_1, IPV4, at_ms(RETRY_MS - 1)), None);
    let reply = Reply(port(ROUTER_1), rig.reply_frame(IPV4, MAC_A));
    assert_eq!(rig.request(ROUTER_1, IPV4, at_ms(RETRY_MS)), Some(reply));
}

#[test]
fn port_exceeding_ns_rate_is_flagged_for_five_seconds() {
    let mut rig = rig();
    let ip = "fd00:18::9".parse().unwrap();
    // Two routers take turns, so each stays at the limit of one NS every 2 ms.
    for ms in 0..2_000 {
        let router = if ms % 2 == 0 { ROUTER_1 } else { ROUTER_2 };
        rig.request(router, ip, at_ms(ms));
    }
    assert_eq!(rig.resolver.flooding_port(at_ms(2_000)), None);

    // A burst from one router exceeds the limit.
    for _ in 0..=300 {
        rig.request(ROUTER_2, ip, at_ms(2_000));
    }
    assert_eq!(
        rig.resolver.flooding_port(at_ms(6_999)),
        Some(port(ROUTER_2))
    );
    assert_eq!(rig.resolver.flooding_port(at_ms(7_000)), None);
}

#[test]
fn row_learnt_before_reply_does_not_trigger_second_request() {
    let mut rig = rig();
    assert!(rig.forwards_request(ROUTER_1, IPV4, START));
    let learnt = rig
        .resolver
        .on_row_event(RowEvent::Learnt(IPV4, MAC_A), START);
    assert_eq!(reply_ports(learnt), [ROUTER_1]);
    assert_eq!(rig.request(ROUTER_1, IPV4, at_ms(1)), None);
    let reply = Reply(port(ROUTER_2), rig.reply_frame(IPV4, MAC_A));
    assert_eq!(rig.request(ROUTER_2, IPV4, at_ms(1)), Some(reply));
}

#[test]
fn new_hosts_at_any_pace_need_one_token_more_than_on_the_source() {
    for interval_ms in [0, 5, 20, TOKEN_MS, 60, 2 * TOKEN_MS] {
        let mut rig = rig();
        let mut relayed = 0;
        for host in 0..24 {
            let now = at_ms(u64::from(host) * interval_ms);
            relayed += u64::from(rig.relays(scan_target(host), now));
        }
        let spare_tokens = 23 * interval_ms.saturating_sub(TOKEN_MS) / TOKEN_MS;
        assert_eq!(relayed, 1 + spare_tokens, "every {interval_ms} ms");
        assert_eq!(rig.take_withheld_count() as u64, 24 - relayed);
    }
}

/// A resolver that has withheld the reply for [`IPV4`] from [`ROUTER_1`].
fn rig_in_burst() -> Rig {
    let mut rig = rig();
    assert!(rig.relays(scan_target(0), START));
    assert!(!rig.relays(IPV4, START));
    assert_eq!(rig.take_withheld_count(), 1);
    rig
}

#[test]
fn retries_get_no_reply_while_the_mirror_may_write_the_row() {
    let mut rig = rig_in_burst();
    assert!(!rig.relays(IPV4, at_ms(RETRY_MS)));
    assert!(rig.forwards_request(ROUTER_1, IPV4, at_ms(1_000)));
    let learnt = RowEvent::Learnt(IPV4, MAC_A);
    assert_eq!(rig.resolver.on_row_event(learnt, at_ms(1_000)), []);
    assert_eq!(rig.take_withheld_count(), 0);
    assert!(rig.relays(IPV4, at_ms(CHOICE_MS)));
}

#[test]
fn mirror_is_not_asked_while_ovn_may_write_the_row() {
    let mut rig = rig();
    assert!(rig.relays(IPV4, START));
    assert!(rig.relays(scan_target(0), at_ms(1_000)));
    assert!(rig.relays(IPV4, at_ms(1_000)));
    assert_eq!(rig.take_withheld_count(), 0);
}

#[test]
fn withheld_reply_is_relayed_once_if_the_mirror_declines() {
    let mut rig = rig_in_burst();
    let declined = RowEvent::Declined(IPV4, port(ROUTER_1));
    let reply = Reply(port(ROUTER_1), rig.reply_frame(IPV4, MAC_A));
    assert_eq!(rig.resolver.on_row_event(declined, at_ms(1)), [reply]);
    assert_eq!(rig.resolver.on_row_event(declined, at_ms(2)), []);
}

#[test]
fn follower_resolves_again_after_its_copy_is_deleted() {
    let mut rig = rig_in_burst();
    rig.resolver
        .on_row_event(RowEvent::Deleted(IPV4), at_ms(500));
    assert!(rig.relays(IPV4, at_ms(500)));
}

#[test]
fn burst_withholds_no_reply_to_an_ns_a_probe_or_a_request_without_lease() {
    let mut rig = rig_in_burst();
    assert!(rig.relays("fd00::9".parse().unwrap(), START));
    let ip = scan_target(1);
    let request = rig.router_request(ip);
    let probe: Frame = [&MAC_A.0, &request[6..]].concat().into();
    rig.resolver.on_request(port(ROUTER_1), probe, START);
    rig.resolver
        .on_request_copy(port(ROUTER_2), &request, START);
    assert_eq!(rig.reply(ip, MAC_A, START), [ROUTER_1, ROUTER_2]);
}

#[test]
fn replies_are_relayed_when_the_report_is_full() {
    let mut rig = rig_in_burst();
    let withheld = (1..2_000).filter(|host| !rig.relays(scan_target(*host), START));
    assert_eq!(withheld.count(), MAX_WITHHELD_REPLIES);
}

#[test]
fn cached_reply_waits_for_the_mirror_while_it_copies_the_neighbour() {
    for ip in [IPV4, "fd00::9".parse().unwrap()] {
        let mut rig = rig();
        rig.reply(ip, MAC_A, START);
        rig.resolver.on_row_event(RowEvent::Copying(ip), START);
        assert_eq!(rig.request(ROUTER_1, ip, START), None);
        assert_eq!(rig.take_withheld_count(), 1);
        let declined = RowEvent::Declined(ip, port(ROUTER_1));
        assert_eq!(
            reply_ports(rig.resolver.on_row_event(declined, START)),
            [ROUTER_1]
        );

        let reply = Reply(port(ROUTER_2), rig.reply_frame(ip, MAC_A));
        assert_eq!(rig.request(ROUTER_2, ip, at_ms(CHOICE_MS)), Some(reply));
    }
}
