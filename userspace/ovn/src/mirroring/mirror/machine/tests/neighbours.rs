//! Tests how the mirror copes with untrusted input from the network: off-link addresses, invalid
//! MACs, floods and flapping MACs.

use super::*;
use crate::{
    mirroring::mirror::{FlappingNeighbour, NextHopMoved},
    model::topology::OnLink,
};

const NEXT_HOP: &str = "198.51.100.1";

/// A group on 192.0.2.0/24 and fd00::/64, with a next hop that is on neither.
fn group_with_subnets(followers: &[&str]) -> GroupMembers {
    let networks = ["192.0.2.9/24", "fd00::9/64", "169.254.0.11/32"];
    let networks = networks.map(|text| text.parse().unwrap());
    GroupMembers {
        on_link: Arc::new(OnLink::new(networks, [NEXT_HOP.parse().unwrap()])),
        ..members("src", followers)
    }
}

#[test]
fn only_on_link_neighbours_are_mirrored() {
    let mut harness = Harness::synced(group_with_subnets(&["a", "b"]));
    for ip in [
        "8.8.8.8",
        "192.0.3.1",
        "192.0.2.255",
        "169.254.0.11",
        "fd01::1",
        "0.0.0.0",
    ] {
        harness.learn("src", ip, MAC_A);
        assert_eq!(harness.commit_all(), [], "{ip}");
    }
    // Six addresses on two followers.
    assert_eq!(harness.mirror.counters.skips.get(&Skip::OffLink), 12);
    for ip in ["192.0.2.1", "fd00::1", "fe80::1", NEXT_HOP] {
        harness.learn("src", ip, MAC_A);
        assert_eq!(harness.commit_all(), [(Reason::NewBinding, 2)], "{ip}");
    }
}

#[test]
fn zero_and_broadcast_macs_are_never_copied() {
    let mut harness = Harness::synced(group_with_subnets(&["a"]));
    for mac in [Mac::BROADCAST, Mac([0; 6])] {
        harness.learn("src", "192.0.2.1", mac);
        assert_eq!(harness.commit_all(), []);
    }
    harness.learn("src", "192.0.2.1", MAC_A);
    harness.commit_all();
    harness.learn("src", "192.0.2.1", Mac::BROADCAST);
    assert_eq!(harness.commit_all(), []);
    assert_eq!(harness.row("a", "192.0.2.1").unwrap().mac, Some(MAC_A));
}

#[test]
fn multicast_mac_is_mirrored() {
    let mut harness = Harness::synced(group_with_subnets(&["a"]));
    for mac in [MAC_A, Mac([3, 0xbf, 192, 0, 2, 1])] {
        harness.learn("src", "192.0.2.1", mac);
        harness.commit_all();
        harness.assert_mirrored("192.0.2.1", "src", &["a"]);
    }
}

#[test]
fn rows_are_corrected_even_beyond_neighbour_limit() {
    let mut harness = flooded_harness();
    harness.learn("f7", "10.0.9.10", MAC_A);
    assert!(harness.mirror.is_left_out("10.0.9.10".parse().unwrap()));
    let mut transactions = 0;
    while harness.row("f7", "10.0.9.10").unwrap().mac != Some(MAC_B) {
        let batch = harness.take_batch().unwrap();
        harness.commit(&batch);
        transactions += 1;
        assert!(transactions < 50);
    }
    assert_eq!(harness.row("f8", "10.0.9.10"), None);
}

#[test]
fn final_mac_is_written_soon_after_flapping_stops() {
    // An even and an odd count, so that the flapping ends on either MAC.
    for flap_count in [30, 31] {
        let mut harness = Harness::synced(members("src", &["a"]));
        harness.learn("src", "192.0.2.1", MAC_A);
        harness.commit_all();
        flap_mac(&mut harness, "192.0.2.1", flap_count);
        harness.advance_ms(500);
        harness.commit_all();
        assert_eq!(
            harness.row("a", "192.0.2.1").unwrap().mac,
            harness.row("src", "192.0.2.1").unwrap().mac
        );
    }
}

#[test]
fn adding_network_mirrors_its_neighbours() {
    let mut harness = Harness::synced(group_with_subnets(&["a"]));
    harness.learn("src", "10.0.0.1", MAC_A);
    assert_eq!(harness.commit_all(), []);
    let group_on_all_subnets = members("src", &["a"]);
    harness.mirror.set_group(group_on_all_subnets, harness.now);
    assert_eq!(harness.commit_all(), [(Reason::Fill, 1)]);
}

/// Creates 500 followers and a source that has learnt 15,000 bogus neighbours.
fn flooded_harness() -> Harness {
    let mut group = group_with_followers(500);
    group.on_link = Arc::new(OnLink::new(
        ["0.0.0.0/0".parse().unwrap()],
        [NEXT_HOP.parse().unwrap()],
    ));
    let mut harness = Harness::synced(group);
    harness.learn("src", "192.0.2.1", MAC_A);
    harness.commit_all();
    for number in 0..15_000_u32 {
        let ip = IpAddr::V4(std::net::Ipv4Addr::from_bits(0x0a00_0001 + number));
        let row = BindingRow {
            uuid: uuid((1 << 32) + u128::from(number)),
            port: "src".into(),
            datapath: datapath("src"),
            ip,
            ip_text: ip.to_string().into(),
            mac: Some(MAC_B),
            timestamp: harness.now.wall_ms,
        };
        harness.mirror.upsert(&row, harness.now);
    }
    harness
}

#[test]
fn queue_is_bounded_during_neighbour_flood() {
    let harness = flooded_harness();
    let status = harness.mirror.status(harness.now);
    assert_eq!(status.neighbour_limit, 500);

    // A quarter of the limit is reserved for MACs with few addresses. That leaves 375 slots, one of
    // which was taken before the flood.
    assert_eq!(status.queued.urgent, 374);
    let not_admitted = status.left_out;
    assert_eq!(not_admitted, 15_000 - 374);
}

#[test]
fn flood_does_not_delay_other_hosts_or_next_hops() {
    let mut harness = flooded_harness();
    let in_flight = [harness.take_batch().unwrap(), harness.take_batch().unwrap()];
    harness.learn("src", "192.0.2.2", MAC_A);
    harness.learn("src", NEXT_HOP, MAC_B);
    for batch in &in_flight {
        harness.commit(batch);
    }
    // The newest neighbours get half of all writes, so 50 transactions are enough to copy these
    // two to all 500 followers.
    for _ in 0..50 {
        let batch = harness.take_batch().unwrap();
        harness.commit(&batch);
    }
    for ip in ["192.0.2.2", NEXT_HOP] {
        harness.assert_mirrored(ip, "src", &["f0", "f499"]);
    }
}

#[test]
fn waiting_neighbours_are_admitted_when_others_expire() {
    let group = members("src", &["a"]);
    let mut harness = Harness::new(group);
    let neighbour_limit = 4;
    harness.mirror.settings.neighbours = Some(neighbour_limit);
    let group = members("src", &["a", "b"]);
    harness.mirror.set_group(group, harness.now);
    harness.mirror.on_synced(harness.now);
    for number in 1..=6 {
        harness.learn("src", &format!("192.0.2.{number}"), MAC_A);
    }
    // The limit admits four of the six neighbours, each on two followers.
    assert_eq!(harness.commit_all(), [(Reason::NewBinding, 8)]);
    for ip in ["192.0.2.1", "192.0.2.2"] {
        for port in ["src", "a", "b"] {
            harness.delete(port, ip);
        }
    }
    let mut written = Vec::new();
    for _ in 0..6 {
        harness.advance_ms(60_000);
        for number in 3..=6 {
            harness.learn("src", &format!("192.0.2.{number}"), MAC_A);
        }
        written.extend(harness.commit_all());
    }
    assert!(written.contains(&(Reason::Fill, 4)), "{written:?}");
}

/// Switches the source's row between two MACs `times` times, 100 ms apart. Returns the number of
/// written rows.
fn flap_mac(harness: &mut Harness, ip: &str, times: usize) -> usize {
    let mut written = 0;
    for mac in [MAC_B, MAC_A].into_iter().cycle().take(times) {
        harness.advance_ms(100);
        harness.learn("src", ip, mac);
        written += harness
            .commit_all()
            .iter()
            .map(|(_, rows)| rows)
            .sum::<usize>();
    }
    written
}

#[test]
fn flapping_mac_backs_off_and_settles_on_last_value() {
    let mut harness = Harness::synced(members("src", &["a"]));
    harness.learn("src", "192.0.2.1", MAC_A);
    harness.commit_all();
    let written = flap_mac(&mut harness, "192.0.2.1", 6_001);
    assert!((4..=20).contains(&written), "{written}");
    let status = harness.mirror.status(harness.now);
    let flapping = status.flapping_neighbours;
    let [FlappingNeighbour { macs, moves, .. }] = flapping[..] else {
        panic!("{flapping:?}");
    };
    assert_eq!(macs, [MAC_A, MAC_B]);
    assert_eq!(moves, 6_001);
    harness.advance_ms(60_000);
    harness.commit_all();
    harness.assert_mirrored("192.0.2.1", "src", &["a"]);
    assert_eq!(harness.mirror.status(harness.now).flapping_neighbours, []);
}

#[test]
fn followers_recover_from_occasional_forged_frames() {
    for every_ms in [3_000, 20_000] {
        let mut harness = Harness::synced(group_with_subnets(&["a"]));
        harness.learn("src", NEXT_HOP, MAC_A);
        harness.commit_all();
        for _ in 0..100 {
            harness.advance_ms(every_ms);
            harness.learn("src", NEXT_HOP, MAC_B);
            harness.commit_all();
            harness.advance_ms(200);
            harness.learn("src", NEXT_HOP, MAC_A);
            harness.commit_all();
            assert_eq!(harness.row("a", NEXT_HOP).unwrap().mac, Some(MAC_A));
        }
    }
}

#[test]
fn new_follower_receives_latest_mac_of_flapping_neighbour() {
    let mut harness = Harness::synced(members("src", &["a"]));
    harness.learn("src", "192.0.2.1", MAC_A);
    flap_mac(&mut harness, "192.0.2.1", 21);
    let group = members("src", &["a", "b"]);
    harness.mirror.set_group(group, harness.now);
    assert_eq!(harness.commit_all(), [(Reason::Backfill, 1)]);
    harness.assert_mirrored("192.0.2.1", "src", &["b"]);
}

#[test]
fn next_hop_moves_are_reported_until_backoff_starts() {
    let mut harness = Harness::synced(group_with_subnets(&["a"]));
    harness.learn("src", NEXT_HOP, MAC_A);
    harness.learn("src", "192.0.2.1", MAC_A);
    harness.commit_all();
    for ip in [NEXT_HOP, "192.0.2.1"] {
        flap_mac(&mut harness, ip, 1);
    }
    let moved = NextHopMoved {
        ip: NEXT_HOP.parse().unwrap(),
        macs: [MAC_A, MAC_B],
    };
    assert_eq!(harness.mirror.take_next_hop_moves(), [moved]);
    flap_mac(&mut harness, NEXT_HOP, 400);
    let moves = harness.mirror.take_next_hop_moves();
    // Three moves a minute are tolerated, and the first was taken above.
    assert_eq!(moves.len(), 2, "{moves:?}");
}
