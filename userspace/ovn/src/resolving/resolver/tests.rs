//! Tests how the resolver merges requests, and caches and relays replies.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use super::{
    Frame,
    PacketOut::{self, Reply, Request},
    RETRY_MS, Resolver, RowEvent,
    pending_requests::MAX_PER_PORT,
    transitions::{FRESH_MS, MAX_FRESH, REPEAT_MS},
};
use crate::{
    base::time::Millis,
    fixtures::Node,
    ids::{Mac, OfPort},
    model::{
        constants::BUFFER_TIMEOUT_MS,
        frames::{Message, Neighbour},
        topology::BridgeGroup,
    },
};

const NOW: Millis = Millis(100_000);
const IPV4: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 18, 0, 9));
const A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
const B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

fn group() -> BridgeGroup {
    Node::with_two_followers(|_| {}, [7]).topology().groups[0].clone()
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

fn port(number: i64) -> OfPort {
    OfPort::from_column(Some(number)).unwrap()
}

fn scan_target(number: u32) -> IpAddr {
    Ipv4Addr::from_bits(0xac12_0100 + number).into()
}

impl Rig {
    fn request_frame(&self, (ip, mac): (IpAddr, Mac), to: IpAddr) -> Frame {
        let message = match to {
            IpAddr::V4(_) => Message::ArpRequest,
            IpAddr::V6(_) => Message::NeighborSolicitation,
        };
        let request = Neighbour {
            message,
            to,
            ..Neighbour::answer(&self.group, ip, mac)
        };
        request.to_frame().unwrap().into()
    }

    fn router_request(&self, ip: IpAddr) -> Frame {
        let own = self
            .group
            .node_addresses
            .iter()
            .copied()
            .find(|own| own.is_ipv4() == ip.is_ipv4());
        self.request_frame((own.unwrap(), self.group.bridge_mac), ip)
    }

    fn reply_frame(&self, ip: IpAddr, mac: Mac) -> Frame {
        let reply = Neighbour::answer(&self.group, ip, mac);
        reply.to_frame().unwrap().into()
    }

    fn request(&mut self, number: i64, ip: IpAddr, ms: u64) -> Option<PacketOut> {
        let frame = self.router_request(ip);
        self.resolver.request(port(number), frame, NOW.after(ms))
    }

    fn is_sent(&mut self, number: i64, ip: IpAddr, ms: u64) -> bool {
        self.request(number, ip, ms) == Some(Request(port(number), self.router_request(ip)))
    }

    /// Injects a reply on the uplink and returns the ports it is relayed to.
    fn reply(&mut self, ip: IpAddr, mac: Mac, ms: u64) -> Vec<u16> {
        let frame = self.reply_frame(ip, mac);
        ports(self.resolver.ingress(port(1).into(), frame, NOW.after(ms)))
    }

    fn take_claimed_macs(&mut self) -> Vec<Mac> {
        self.resolver
            .take_report()
            .announcements()
            .iter()
            .map(|claim| claim.sender())
            .map(|(_, mac)| mac)
            .collect()
    }
}

fn ports(replies: Vec<PacketOut>) -> Vec<u16> {
    replies
        .into_iter()
        .map(|reply| match reply {
            Reply(port, _) => port.get(),
            Request(..) => panic!("{reply:?}"),
        })
        .collect()
}

#[test]
fn requests_are_merged_and_reply_is_relayed_once_per_router() {
    for ip in [IPV4, "fd00::9".parse().unwrap()] {
        let mut rig = rig();
        assert!(rig.is_sent(3, ip, 0));
        for number in [3, 4, 4, 5] {
            assert_eq!(rig.request(number, ip, 1), None);
        }
        assert_eq!(rig.reply(ip, A, 2), [3, 4, 5]);
        // A second reply arrives in response to the source's own request.
        assert_eq!(rig.reply(ip, A, 3), Vec::<u16>::new());
        assert_eq!(rig.request(5, ip, 4), None);
        let reply = rig.reply_frame(ip, A);
        assert_eq!(rig.request(6, ip, 4), Some(Reply(port(6), reply)));
        assert_eq!(rig.request(6, ip, 5), None);
        assert_eq!(rig.resolver.resend(NOW.after(RETRY_MS + 1)), []);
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
    assert!(rig.is_sent(3, IPV4, 0));
    assert_eq!(rig.resolver.next_deadline(), None);
    assert_eq!(rig.request(4, IPV4, 10), None);
    let due = NOW.after(RETRY_MS);
    assert_eq!(rig.resolver.next_deadline(), Some(due));
    let request = Request(port(4), rig.router_request(IPV4));
    assert_eq!(rig.resolver.resend(due), [request]);
    assert_eq!(rig.resolver.next_deadline(), None);
    assert!(rig.is_sent(3, IPV4, 1_000));
}

#[test]
fn cached_reply_refreshes_row_once_and_expires() {
    let mut rig = rig();
    rig.request(3, IPV4, 0);
    rig.reply(IPV4, A, 0);
    assert!(rig.is_sent(3, IPV4, REPEAT_MS));
    assert_eq!(rig.reply(IPV4, A, 600), [3]);
    assert!(rig.is_sent(4, IPV4, 600 + FRESH_MS));
}

#[test]
fn stale_mac_probe_skips_cache_and_is_not_merged_with_broadcast() {
    let mut rig = rig();
    rig.reply(IPV4, B, 0);
    let probe: Frame = [&A.0, &rig.router_request(IPV4)[6..]].concat().into();
    let sent = rig.resolver.request(port(3), probe.clone(), NOW);
    assert_eq!(sent, Some(Request(port(3), probe.clone())));
    assert_eq!(rig.resolver.request(port(4), probe, NOW), None);
    assert!(rig.is_sent(5, IPV4, 1));
}

#[test]
fn mac_change_or_row_deletion_invalidates_cached_reply() {
    let mut rig = rig();
    rig.reply(IPV4, A, 0);
    let announcement = rig.request_frame((IPV4, B), IPV4);
    rig.resolver.mac_change(&announcement, NOW.after(20));
    assert!(rig.is_sent(3, IPV4, 40));
    assert_eq!(rig.reply(IPV4, B, 41), [3]);
    rig.resolver
        .row_event(RowEvent::Deleted(IPV4), NOW.after(42));
    assert!(rig.is_sent(3, IPV4, 43));
}

#[test]
fn announcements_and_malformed_frames_are_forwarded_unchanged() {
    let mut rig = rig();
    let own = rig.group.own_address(IPV4).unwrap();
    for frame in [rig.router_request(own), Frame::from([0xff; 20])] {
        for _ in 0..2 {
            let sent = rig.resolver.request(port(3), frame.clone(), NOW);
            assert_eq!(sent, Some(Request(port(3), frame.clone())));
        }
    }
}

#[test]
fn resolver_only_relays_replies_without_lease() {
    let mut rig = rig();
    let request = rig.router_request(IPV4);
    for number in [3, 4] {
        assert_eq!(rig.resolver.request_copy(port(number), &request, NOW), None);
    }
    assert_eq!(rig.resolver.next_deadline(), None);
    assert_eq!(rig.reply(IPV4, A, 1), [3, 4]);
}

#[test]
fn doubtful_replies_are_capped_and_do_not_block_valid_reply() {
    let mut rig = rig();
    rig.request(3, IPV4, 0);
    let other_vlan = Neighbour {
        vlan: Some(7),
        ..Neighbour::answer(&rig.group, IPV4, B)
    };
    let other_vlan: Frame = other_vlan.to_frame().unwrap().into();
    let relayed = (0..100).flat_map(|_| {
        rig.resolver
            .ingress(port(1).into(), other_vlan.clone(), NOW)
    });
    assert_eq!(relayed.count(), 3);
    assert_eq!(rig.take_claimed_macs(), []);
    assert_eq!(rig.reply(IPV4, A, 1), [3]);
}

#[test]
fn requests_expire_after_ovn_buffer_timeout() {
    let mut rig = rig();
    rig.request(3, IPV4, 0);
    assert_eq!(rig.reply(IPV4, A, BUFFER_TIMEOUT_MS), Vec::<u16>::new());
}

#[test]
fn scan_only_evicts_own_requests_and_reply_cache_is_bounded() {
    let mut rig = rig();
    rig.request(3, IPV4, 0);
    for number in 0..10_000 {
        assert!(rig.is_sent(4, scan_target(number), 0));
        rig.reply(scan_target(20_000 + number), B, 0);
    }
    assert_eq!(rig.resolver.sizes(), (MAX_PER_PORT + 1, MAX_FRESH));
    let displaced = rig.resolver.counters().displaced;
    assert_eq!(displaced, 10_000 - MAX_PER_PORT as u64);
    assert_eq!(rig.reply(IPV4, A, 1), [3]);
    assert_eq!(rig.reply(scan_target(9_999), A, 1), [4]);
    rig.request(3, IPV4, 1 + BUFFER_TIMEOUT_MS);
    assert_eq!(rig.resolver.sizes(), (1, 0));
}

#[test]
fn existing_source_row_answers_requests_only_during_flood() {
    let mut rig = rig();
    let known = RowEvent::Known(IPV4, A);
    rig.request(3, IPV4, 0);
    assert_eq!(rig.resolver.row_event(known, NOW), []);
    for _ in 0..300 {
        rig.reply(scan_target(1), B, 0);
    }
    assert_eq!(ports(rig.resolver.row_event(known, NOW)), [3]);
    rig.request(3, IPV4, 3_000);
    assert_eq!(rig.resolver.row_event(known, NOW.after(3_000)), []);
    let learnt = rig
        .resolver
        .row_event(RowEvent::Learnt(IPV4, A), NOW.after(3_000));
    assert_eq!(ports(learnt), [3]);
}

#[test]
fn racing_packet_ins_prefer_announcement_then_reply_then_request() {
    let mut rig = rig();
    rig.reply(IPV4, B, 0);
    let request = rig.request_frame((IPV4, A), scan_target(1));
    rig.resolver.ingress(port(1).into(), request, NOW.after(1));
    assert_eq!(rig.take_claimed_macs(), [B]);
    let announcement = rig.request_frame((IPV4, A), IPV4);
    rig.resolver
        .ingress(port(1).into(), announcement, NOW.after(2));
    rig.reply(IPV4, B, 3);
    assert_eq!(rig.take_claimed_macs(), [A]);
    rig.reply(IPV4, B, 20);
    assert_eq!(rig.take_claimed_macs(), [B]);
}

#[test]
fn late_uplink_packet_in_does_not_override_ebpf_report() {
    let mut rig = rig();
    rig.resolver
        .mac_change(&rig.request_frame((IPV4, B), IPV4), NOW);
    rig.reply(IPV4, A, 2_000);
    assert_eq!(rig.take_claimed_macs(), [B]);
    assert!(rig.is_sent(3, IPV4, 2_001));
    let from_localnet = rig.reply_frame(IPV4, A);
    rig.resolver
        .ingress(port(7).into(), from_localnet, NOW.after(2_002));
    assert_eq!(rig.take_claimed_macs(), [A]);
}

#[test]
fn multicast_ns_for_other_host_creates_claim_only_via_packet_in() {
    let mut rig = rig();
    let sender = "fd00::9".parse().unwrap();
    let target = "fd00::1".parse().unwrap();
    let solicitation = rig.request_frame((sender, B), target);
    rig.resolver.mac_change(&solicitation, NOW);
    assert_eq!(rig.take_claimed_macs(), []);
    rig.resolver.ingress(port(1).into(), solicitation, NOW);
    assert_eq!(rig.take_claimed_macs(), [B]);
}

#[test]
fn reply_is_repeated_when_router_retries() {
    let mut rig = rig();
    rig.request(3, IPV4, 0);
    rig.reply(IPV4, A, 0);
    assert_eq!(rig.request(3, IPV4, RETRY_MS - 1), None);
    let reply = Reply(port(3), rig.reply_frame(IPV4, A));
    assert_eq!(rig.request(3, IPV4, RETRY_MS), Some(reply));
}

#[test]
fn port_exceeding_ns_rate_is_flagged_for_five_seconds() {
    let mut rig = rig();
    let ip = "fd00:18::9".parse().unwrap();
    for number in 0..2_000 {
        rig.request(3 + number % 2, ip, number.cast_unsigned());
    }
    assert_eq!(rig.resolver.flooding_port(NOW.after(2_000)), None);
    for _ in 0..=300 {
        rig.request(4, ip, 2_000);
    }
    assert_eq!(rig.resolver.flooding_port(NOW.after(6_999)), Some(port(4)));
    assert_eq!(rig.resolver.flooding_port(NOW.after(7_000)), None);
}

#[test]
fn row_learnt_before_reply_does_not_trigger_second_request() {
    let mut rig = rig();
    assert!(rig.is_sent(3, IPV4, 0));
    let learnt = rig.resolver.row_event(RowEvent::Learnt(IPV4, A), NOW);
    assert_eq!(ports(learnt), [3]);
    assert_eq!(rig.request(3, IPV4, 1), None);
    let reply = Reply(port(4), rig.reply_frame(IPV4, A));
    assert_eq!(rig.request(4, IPV4, 1), Some(reply));
}
