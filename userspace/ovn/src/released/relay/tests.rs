//! Tests how the relay turns packet-ins and mirror rows into replies and corrections.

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

/// Builds a mirror in which each given router has a one-second-old row for host 9.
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

/// Injects a frame from an external host and returns the ports it is relayed to.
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
fn external_replies_are_relayed_but_requests_only_recorded() {
    let mut inbox = Inbox::default();
    request(&mut inbox, 5, 9);
    assert_eq!(ingress(&mut inbox, Message::ArpRequest, 9), []);
    let (claimed_mac, _) = inbox.take_claims()[&ip(9)];
    assert_eq!(claimed_mac, NEW);
    assert_eq!(ingress(&mut inbox, Message::ArpReply, 9), [port(5)]);
    assert_eq!(inbox.take_announcements().len(), 2);
    assert!(inbox.take_requests().is_some() && inbox.is_empty());
}

#[test]
fn scanning_port_does_not_starve_other_ports() {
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
fn claims_are_bounded_during_broadcast_storm() {
    let mut inbox = Inbox::default();
    for host in 10..10_000 {
        ingress(&mut inbox, Message::ArpRequest, host);
    }
    assert_eq!(inbox.take_claims().len(), MAX_CLAIMS);
}

#[test]
fn reply_from_existing_row_is_only_sent_during_flood() {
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
fn known_neighbour_is_offered_only_on_first_request() {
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
fn scan_detection_counts_broadcasts_but_not_probes() {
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
fn announcement_corrects_stale_followers_unless_source_has_row() {
    let group = group();
    let stale_router = &group.followers[0];
    let current_router = &group.followers[1];
    let frame = reply(&group, NEW);
    let offers = |rows: &[_]| {
        let claims = [(ip(9), (NEW, Arc::clone(&frame)))].into();
        corrections(&group, &mirror(&group, rows), claims).collect::<Vec<_>>()
    };
    assert_eq!(
        offers(&[(stale_router, OLD), (current_router, NEW)]),
        [Offer::Forward(
            vec![stale_router.ofport],
            Arc::clone(&frame)
        )]
    );
    assert_eq!(offers(&[(current_router, NEW)]), []);
    assert_eq!(offers(&[(stale_router, OLD), (&group.source, OLD)]), []);
}

#[test]
fn observed_mac_is_claimed_only_if_newer_than_rows() {
    let group = group();
    let mirror = mirror(&group, &[(&group.followers[0], OLD)]);
    let claims = |ago: u64| {
        let observed_macs = |_| [(NEW, Millis(NOW.at.0 - ago)), (OLD, Millis(1))].into_iter();
        missed_claims(&group, &mirror, observed_macs, NOW)
    };
    assert_eq!(claims(500), [(ip(9), (NEW, reply(&group, NEW)))].into());
    assert_eq!(claims(1_500), Claims::new());
}

#[test]
fn bypassed_request_corrects_source_unless_superseded() {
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
