//! Tests how the relay turns packet-ins and mirror rows into replies and corrections.
//!
//! A claim is the MAC that a frame's sender reports for its IP address. An offer is a frame that
//! the relay may send to routers. Hosts are numbered by the end of their IP address.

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
        frames::{Message, NeighbourMessage},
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
const OLD_MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);
const NEW_MAC: Mac = Mac([2, 0, 0, 0, 0, 2]);

const NODE: u16 = 3;
/// The host that the routers resolve.
const NEIGHBOUR: u16 = 9;
const UNKNOWN_HOST: u16 = 10;
const FLOODING_HOST: u16 = 77;
const UPLINK_PORT: i64 = 1;
const FOLLOWER_PORT: i64 = 5;
// Values for `NeighborRequest::is_probe`.
const PROBE: bool = true;
const BROADCAST: bool = false;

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

/// Builds a mirror in which each given router has a one-second-old row for `NEIGHBOUR`.
fn mirror(group: &BridgeGroup, rows: &[(&GatewayRouter, Mac)]) -> Mirror {
    let mut mirror = Mirror::new(Settings::default());
    for (number, (router, mac)) in (1..).zip(rows) {
        let row = BindingRow {
            uuid: Uuid(uuid::Uuid::from_u128(number)),
            port: Arc::clone(&router.external_port),
            datapath: router.datapath.unwrap(),
            ip: ip(NEIGHBOUR),
            ip_text: ip(NEIGHBOUR).to_string().into(),
            mac: Some(*mac),
            timestamp: NOW.wall_ms - 1_000,
        };
        mirror.upsert(&row, NOW);
    }
    mirror.set_group(GroupMembers::for_group(group, Arc::default()), NOW);
    mirror.on_synced(NOW);
    mirror
}

/// Builds a packet-in for a frame sent by `NEW_MAC`.
fn packet_in(port: OfPort, message: Message, from: IpAddr, to: IpAddr) -> FrameCopy {
    let frame = NeighbourMessage {
        message,
        mac: NEW_MAC,
        ip: from,
        node_mac: OLD_MAC,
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

fn inject_request(inbox: &mut Inbox, in_port: i64, host: u16) {
    inbox.request(
        &packet_in(port(in_port), Message::ArpRequest, ip(NODE), ip(host)),
        NOW.at,
    );
}

/// Injects a frame from an external host and returns the ports it is relayed to.
fn inject_from_uplink(inbox: &mut Inbox, message: Message, host: u16) -> Vec<OfPort> {
    inbox
        .ingress(
            packet_in(port(UPLINK_PORT), message, ip(host), ip(NODE)),
            NOW.at,
        )
        .map(|(ports, _)| ports)
        .unwrap_or_default()
}

fn reply_frame(group: &BridgeGroup, mac: Mac) -> Frame {
    NeighbourMessage::answer(group, ip(NEIGHBOUR), mac)
        .to_frame()
        .unwrap()
        .into()
}

#[test]
fn external_replies_are_relayed_but_requests_only_recorded() {
    let mut inbox = Inbox::default();
    inject_request(&mut inbox, FOLLOWER_PORT, NEIGHBOUR);
    assert_eq!(
        inject_from_uplink(&mut inbox, Message::ArpRequest, NEIGHBOUR),
        []
    );
    let (claimed_mac, _) = inbox.take_claims()[&ip(NEIGHBOUR)];
    assert_eq!(claimed_mac, NEW_MAC);
    assert_eq!(
        inject_from_uplink(&mut inbox, Message::ArpReply, NEIGHBOUR),
        [port(FOLLOWER_PORT)]
    );
    assert_eq!(inbox.take_announcements().len(), 2);
    assert!(inbox.take_requests().is_some());
    assert!(inbox.is_empty());
}

#[test]
fn scanning_port_does_not_starve_other_ports() {
    let mut inbox = Inbox::default();
    let scanning_port = 1;
    let quiet_port = 2;
    for host in 0..10_000 {
        inject_request(&mut inbox, scanning_port, host);
    }
    inject_request(&mut inbox, quiet_port, NEIGHBOUR);
    let requests = inbox.take_requests().unwrap();
    assert_eq!(requests[&port(scanning_port)].len(), MAX_REQUESTS_PER_PORT);
    assert_eq!(
        requests[&port(quiet_port)],
        [NeighborRequest {
            ip: ip(NEIGHBOUR),
            is_probe: false
        }]
        .into()
    );
}

#[test]
fn claims_are_bounded_during_broadcast_storm() {
    let mut inbox = Inbox::default();
    for host in 10..10_000 {
        inject_from_uplink(&mut inbox, Message::ArpRequest, host);
    }
    assert_eq!(inbox.take_claims().len(), MAX_CLAIMS);
}

#[test]
fn reply_from_existing_row_is_only_sent_during_flood() {
    let mut inbox = Inbox::default();
    let frame = reply_frame(&group(), OLD_MAC);
    inject_request(&mut inbox, FOLLOWER_PORT, NEIGHBOUR);
    let known = Offer::Known(ip(NEIGHBOUR), Arc::clone(&frame));
    assert_eq!(inbox.offer(known.clone(), NOW.at), None);
    for _ in 0..PACKET_IN_RATE {
        inject_from_uplink(&mut inbox, Message::ArpReply, FLOODING_HOST);
    }
    assert_eq!(
        inbox.offer(known, NOW.at),
        Some((vec![port(FOLLOWER_PORT)], frame))
    );
}

#[test]
fn known_neighbour_is_offered_only_on_first_request() {
    let group = group();
    let mut mirror = mirror(&group, &[(&group.source, OLD_MAC)]);
    let mut serve = |router: &GatewayRouter, host, is_probe| {
        let request = NeighborRequest {
            ip: ip(host),
            is_probe,
        };
        let requests = [(router.ofport, [request].into())].into();
        let scanners = None;
        serve_requests(&group, &requests, Some(&mut mirror), scanners, NOW)
    };
    let follower = &group.followers[0];
    assert_eq!(serve(follower, NEIGHBOUR, PROBE), []);
    assert_eq!(serve(follower, UNKNOWN_HOST, BROADCAST), []);
    assert_eq!(serve(&group.source, NEIGHBOUR, BROADCAST), []);
    assert_eq!(
        serve(follower, NEIGHBOUR, BROADCAST),
        [Offer::Known(ip(NEIGHBOUR), reply_frame(&group, OLD_MAC))]
    );
    assert_eq!(serve(follower, NEIGHBOUR, BROADCAST), []);
}

#[test]
fn scan_detection_counts_broadcasts_but_not_probes() {
    let group = group();
    let never_resolved = |_| false;
    for (is_probe, limited_routers) in [(false, 1), (true, 0)] {
        let scan = (100..130).map(|host| NeighborRequest {
            ip: ip(host),
            is_probe,
        });
        let requests = [(group.followers[0].ofport, scan.collect())].into();
        let mut scanners = Scanners::default();
        for _ in 0..10 {
            serve_requests(&group, &requests, None, Some(&mut scanners), NOW);
            scanners.tick(never_resolved);
        }
        assert_eq!(scanners.tick(never_resolved).len(), limited_routers);
    }
}

#[test]
fn announcement_corrects_stale_followers_unless_source_has_row() {
    let group = group();
    let stale_router = &group.followers[0];
    let current_router = &group.followers[1];
    let frame = reply_frame(&group, NEW_MAC);
    let offers = |rows: &[_]| {
        let claims = [(ip(NEIGHBOUR), (NEW_MAC, Arc::clone(&frame)))].into();
        corrections(&group, &mirror(&group, rows), claims).collect::<Vec<_>>()
    };
    assert_eq!(
        offers(&[(stale_router, OLD_MAC), (current_router, NEW_MAC)]),
        [Offer::Forward(
            vec![stale_router.ofport],
            Arc::clone(&frame)
        )]
    );
    assert_eq!(offers(&[(current_router, NEW_MAC)]), []);
    assert_eq!(
        offers(&[(stale_router, OLD_MAC), (&group.source, OLD_MAC)]),
        []
    );
}

#[test]
fn observed_mac_is_claimed_only_if_newer_than_rows() {
    let group = group();
    let mirror = mirror(&group, &[(&group.followers[0], OLD_MAC)]);
    let claims = |age_ms: u64| {
        let observed_macs =
            |_| [(NEW_MAC, Millis(NOW.at.0 - age_ms)), (OLD_MAC, Millis(1))].into_iter();
        missed_claims(&group, &mirror, observed_macs, NOW)
    };
    // The row is 1,000 ms old.
    assert_eq!(
        claims(500),
        [(ip(NEIGHBOUR), (NEW_MAC, reply_frame(&group, NEW_MAC)))].into()
    );
    assert_eq!(claims(1_500), Claims::new());
}

#[test]
fn request_for_service_corrects_source_unless_superseded() {
    let group = group();
    let service = ip(50);
    let other = ip(51);
    let request = |mac, to| {
        let request = NeighbourMessage {
            message: Message::ArpRequest,
            to,
            ..NeighbourMessage::answer(&group, ip(NEIGHBOUR), mac)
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

    // Only the latest request counts, and only if it is for a service and contradicts a row.
    let stale = [(&group.source, OLD_MAC)];
    assert_eq!(
        offers(&stale, &[request(NEW_MAC, service)]),
        [Offer::Forward(
            vec![group.source.ofport],
            reply_frame(&group, NEW_MAC)
        )]
    );
    assert_eq!(offers(&stale, &[request(OLD_MAC, service)]), []);
    assert_eq!(offers(&stale, &[request(NEW_MAC, other)]), []);
    assert_eq!(
        offers(
            &stale,
            &[request(NEW_MAC, service), request(OLD_MAC, other)]
        ),
        []
    );
    assert_eq!(offers(&[], &[request(NEW_MAC, service)]), []);

    // A correction is sent once, and is reversed if the neighbour returns to its old MAC.
    let mut corrections = SourceCorrections::default();
    let correction_to = |mac| Offer::Forward(vec![group.source.ofport], reply_frame(&group, mac));
    let stale_mirror = mirror(&group, &stale);
    let updated_mirror = mirror(&group, &[(&group.source, NEW_MAC)]);
    for (mac, target, is_sent) in [
        (NEW_MAC, service, true),
        (NEW_MAC, service, false),
        (OLD_MAC, other, true),
    ] {
        let frames = [request(mac, target)];
        let offers = corrections.offers(
            (&group, &stale_mirror),
            &[service].into(),
            &frames,
            Millis(0),
        );
        if is_sent {
            assert_eq!(offers, [correction_to(mac)]);
        } else {
            assert_eq!(offers, []);
        }
    }

    // The source's row ended up with `NEW_MAC`, although the neighbour is back at `OLD_MAC`. When
    // the last correction times out, it is sent one more time.
    let mut resent_at_ms = |ms| corrections.settle(|_| Some((&group, &updated_mirror)), Millis(ms));
    assert_eq!(resent_at_ms(100), []);
    assert_eq!(
        resent_at_ms(1_000),
        [(Arc::clone(&group.bridge), correction_to(OLD_MAC))]
    );
    assert_eq!(resent_at_ms(2_000), []);
}
