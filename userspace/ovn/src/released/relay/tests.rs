use std::{net::IpAddr, sync::Arc};

use super::{
    packet_ins::{MAX_CLAIMS, MAX_REQUESTS_PER_PORT},
    *,
};
use crate::{
    base::time::{Millis, Now},
    fixtures::{Network, Node},
    ids::{Mac, OfPort},
    mirroring::mirror::{BindingRow, GroupMembers, Mirror, Settings},
    model::{
        frames::{Message, Neighbour},
        gateway::announcement::Announcement,
        topology::{BridgeGroup, GatewayRouter},
    },
    openflow::{FrameCopy, PACKET_IN_RATE, Port},
    ovsdb::Uuid,
    resolving::scans::Scanners,
};

const NOW: Now = Now {
    at: Millis(100_000),
    wall_ms: 1_700_000_000_000,
};
const OLD: Mac = Mac([2, 0, 0, 0, 0, 1]);
const NEW: Mac = Mac([2, 0, 0, 0, 0, 2]);

fn ip(host: u16) -> IpAddr {
    let [high, low] = host.to_be_bytes();
    [172, 18, high, low].into()
}

fn group() -> BridgeGroup {
    let networks = [
        Network::default_network(),
        Network::user_defined("blue", 5),
        Network::user_defined("coral", 6),
    ];
    Node::new(&networks)
        .topology()
        .group("breth0")
        .unwrap()
        .clone()
}

/// A mirror that knows these routers' rows for host 9, a second old.
fn mirror(group: &BridgeGroup, rows: &[(&GatewayRouter, Mac)]) -> Mirror {
    let mut mirror = Mirror::new(Settings::default());
    for (number, (router, mac)) in (1..).zip(rows) {
        let row = BindingRow {
            uuid: Uuid(uuid::Uuid::from_u128(number)),
            port: Arc::clone(&router.external_port),
            datapath: router.datapath.unwrap(),
            ip: ip(9),
            ip_text: ip(9).to_string().into(),
            mac: Some(*mac),
            timestamp: NOW.wall_ms - 1_000,
        };
        mirror.upsert(&row, NOW);
    }
    mirror.set_group(GroupMembers::of(group, Arc::default()), NOW);
    mirror.synced(NOW);
    mirror
}

fn packet_in(port: OfPort, message: Message, from: IpAddr, to: IpAddr) -> FrameCopy {
    let frame = Neighbour {
        message,
        mac: NEW,
        ip: from,
        node_mac: OLD,
        to,
        vlan: None,
    };
    FrameCopy {
        in_port: Port::Number(port),
        bytes: frame.to_frame().unwrap(),
    }
}

fn port(number: i64) -> OfPort {
    OfPort::from_column(Some(number)).unwrap()
}

fn request(inbox: &mut Inbox, from: i64, host: u16) {
    inbox.request(
        &packet_in(port(from), Message::ArpRequest, ip(3), ip(host)),
        NOW.at,
    );
}

/// The ports that get a frame that a host sends from outside.
fn ingress(inbox: &mut Inbox, message: Message, host: u16) -> Vec<OfPort> {
    inbox
        .ingress(packet_in(port(1), message, ip(host), ip(3)), NOW.at)
        .map(|(ports, _)| ports)
        .unwrap_or_default()
}

fn reply(group: &BridgeGroup, mac: Mac) -> Frame {
    Neighbour::answer(group, ip(9), mac)
        .to_frame()
        .unwrap()
        .into()
}

#[test]
fn a_reply_is_relayed_and_a_request_from_outside_is_only_a_claim() {
    let mut inbox = Inbox::default();
    request(&mut inbox, 5, 9);
    assert_eq!(ingress(&mut inbox, Message::ArpRequest, 9), []);
    assert_eq!(inbox.take_claims()[&ip(9)].0, NEW);
    assert_eq!(ingress(&mut inbox, Message::ArpReply, 9), [port(5)]);
    assert_eq!(inbox.take_announcements().len(), 2);
    assert!(inbox.take_requests().is_some() && inbox.is_empty());
}

#[test]
fn a_port_that_requests_everything_leaves_room_for_the_others() {
    let mut inbox = Inbox::default();
    for host in 0..10_000 {
        request(&mut inbox, 1, host);
    }
    request(&mut inbox, 2, 9);
    let requests = inbox.take_requests().unwrap();
    assert_eq!(requests[&port(1)].len(), MAX_REQUESTS_PER_PORT);
    assert_eq!(
        requests[&port(2)],
        [NeighborRequest {
            ip: ip(9),
            is_probe: false
        }]
        .into()
    );
}

#[test]
fn the_claims_of_a_broadcast_storm_are_bounded() {
    let mut inbox = Inbox::default();
    for host in 10..10_000 {
        ingress(&mut inbox, Message::ArpRequest, host);
    }
    assert_eq!(inbox.take_claims().len(), MAX_CLAIMS);
}

#[test]
fn a_reply_made_from_an_older_row_is_sent_only_during_a_flood() {
    let mut inbox = Inbox::default();
    let frame = reply(&group(), OLD);
    request(&mut inbox, 5, 9);
    let known = Offer::Known(ip(9), Arc::clone(&frame));
    assert_eq!(inbox.offer(known.clone(), NOW.at), None);
    for _ in 0..PACKET_IN_RATE {
        ingress(&mut inbox, Message::ArpReply, 77);
    }
    assert_eq!(inbox.offer(known, NOW.at), Some((vec![port(5)], frame)));
}

#[test]
fn only_the_first_request_for_a_neighbour_that_the_source_knows_gets_an_offer() {
    let group = group();
    let mut mirror = mirror(&group, &[(&group.source, OLD)]);
    let mut serve = |router: &GatewayRouter, host, is_probe| {
        let requests = [(
            router.ofport,
            [NeighborRequest {
                ip: ip(host),
                is_probe,
            }]
            .into(),
        )]
        .into();
        serve_requests(&group, &requests, Some(&mut mirror), None, NOW)
    };
    let follower = &group.followers[0];
    assert_eq!(serve(follower, 9, true), []);
    assert_eq!(serve(follower, 10, false), []);
    assert_eq!(serve(&group.source, 9, false), []);
    assert_eq!(
        serve(follower, 9, false),
        [Offer::Known(ip(9), reply(&group, OLD))]
    );
    assert_eq!(serve(follower, 9, false), []);
}

#[test]
fn broadcast_requests_count_as_a_scan_and_probes_do_not() {
    let group = group();
    for (is_probe, limited) in [(false, 1), (true, 0)] {
        let scan = (100..130).map(|host| NeighborRequest {
            ip: ip(host),
            is_probe,
        });
        let requests = [(group.followers[0].ofport, scan.collect())].into();
        let mut scanners = Scanners::default();
        for _ in 0..10 {
            serve_requests(&group, &requests, None, Some(&mut scanners), NOW);
            scanners.tick(|_| false);
        }
        assert_eq!(scanners.tick(|_| false).len(), limited);
    }
}

#[test]
fn an_announcement_goes_to_followers_with_another_mac_unless_the_source_has_a_row() {
    let group = group();
    let wrong = &group.followers[0];
    let right = &group.followers[1];
    let frame = reply(&group, NEW);
    let offers = |rows: &[_]| {
        let claims = [(ip(9), (NEW, Arc::clone(&frame)))].into();
        corrections(&group, &mirror(&group, rows), claims).collect::<Vec<_>>()
    };
    assert_eq!(
        offers(&[(wrong, OLD), (right, NEW)]),
        [Offer::Forward(vec![wrong.ofport], Arc::clone(&frame))]
    );
    assert_eq!(offers(&[(right, NEW)]), []);
    assert_eq!(offers(&[(wrong, OLD), (&group.source, OLD)]), []);
}

#[test]
fn the_last_counted_mac_is_a_claim_only_if_it_is_newer_than_the_followers_rows() {
    let group = group();
    let mirror = mirror(&group, &[(&group.followers[0], OLD)]);
    let claims = |ago: u64| {
        let counted = |_| [(NEW, Millis(NOW.at.0 - ago)), (OLD, Millis(1))].into_iter();
        missed_claims(&group, &mirror, counted, NOW)
    };
    assert_eq!(claims(500), [(ip(9), (NEW, reply(&group, NEW)))].into());
    assert_eq!(claims(1_500), Claims::new());
}

#[test]
fn a_request_that_bypasses_the_source_corrects_its_row_and_a_later_frame_goes_before_it() {
    let group = group();
    let service = ip(50);
    let other = ip(51);
    let request = |mac, to| {
        let request = Neighbour {
            message: Message::ArpRequest,
            to,
            ..Neighbour::answer(&group, ip(9), mac)
        };
        Announcement::parse(&request.to_frame().unwrap()).unwrap()
    };
    let offers = |rows: &[_], requests: &[_]| {
        SourceCorrections::default().offers(
            (&group, &mirror(&group, rows)),
            &[service].into(),
            requests,
            NOW.at,
        )
    };
    let stale = [(&group.source, OLD)];
    assert_eq!(
        offers(&stale, &[request(NEW, service)]),
        [Offer::Forward(
            vec![group.source.ofport],
            reply(&group, NEW)
        )]
    );
    assert_eq!(offers(&stale, &[request(OLD, service)]), []);
    assert_eq!(offers(&stale, &[request(NEW, other)]), []);
    assert_eq!(
        offers(&stale, &[request(NEW, service), request(OLD, other)]),
        []
    );
    assert_eq!(offers(&[], &[request(NEW, service)]), []);

    let mut corrections = SourceCorrections::default();
    let expected = |mac| Offer::Forward(vec![group.source.ofport], reply(&group, mac));
    let before = mirror(&group, &stale);
    let after = mirror(&group, &[(&group.source, NEW)]);
    for (mac, target, is_sent) in [
        (NEW, service, true),
        (NEW, service, false),
        (OLD, other, true),
    ] {
        let frames = [request(mac, target)];
        let offers = corrections.offers((&group, &before), &[service].into(), &frames, Millis(0));
        if is_sent {
            assert_eq!(offers, [expected(mac)]);
        } else {
            assert_eq!(offers, []);
        }
    }
    let mut settle = |ms| corrections.settle(|_| Some((&group, &after)), Millis(ms));
    assert_eq!(settle(100), []);
    assert_eq!(settle(1_000), [(Arc::clone(&group.bridge), expected(OLD))]);
    assert_eq!(settle(2_000), []);
}
