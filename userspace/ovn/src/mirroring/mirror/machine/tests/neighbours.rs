//! What a host on the wire can make the source learn, and what the mirror does with it.

use super::*;
use crate::{
    mirroring::mirror::{Moving, NextHopMoved},
    model::topology::OnLink,
};

const NEXT_HOP: &str = "198.51.100.1";

/// A group on 192.0.2.0/24 and fd00::/64, with a next hop that is on neither.
fn on_networks(followers: &[&str]) -> GroupMembers {
    let networks = ["192.0.2.9/24", "fd00::9/64", "169.254.0.11/32"];
    let networks = networks.map(|text| text.parse().unwrap());
    GroupMembers {
        on_link: Arc::new(OnLink::new(networks, [NEXT_HOP.parse().unwrap()])),
        ..members("src", followers)
    }
}

#[test]
fn only_neighbours_on_the_external_network_are_mirrored() {
    let mut bench = Bench::synced(on_networks(&["a", "b"]));
    for ip in [
        "8.8.8.8",
        "192.0.3.1",
        "192.0.2.255",
        "169.254.0.11",
        "fd01::1",
        "0.0.0.0",
    ] {
        bench.learn("src", ip, MAC_A);
        assert_eq!(bench.settle(), [], "{ip}");
    }
    assert_eq!(bench.mirror.counters.skips.of(&Skip::OffLink), 12);
    for ip in ["192.0.2.1", "fd00::1", "fe80::1", NEXT_HOP] {
        bench.learn("src", ip, MAC_A);
        assert_eq!(bench.settle(), [(Reason::NewBinding, 2)], "{ip}");
    }
}

#[test]
fn a_mac_of_all_zeros_or_ones_reaches_no_follower_and_takes_no_good_one_away() {
    let mut bench = Bench::synced(on_networks(&["a"]));
    for mac in [Mac::BROADCAST, Mac([0; 6])] {
        bench.learn("src", "192.0.2.1", mac);
        assert_eq!(bench.settle(), []);
    }
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.learn("src", "192.0.2.1", Mac::BROADCAST);
    assert_eq!(bench.settle(), []);
    assert_eq!(bench.row("a", "192.0.2.1").unwrap().mac, Some(MAC_A));
}

#[test]
fn a_neighbour_that_takes_a_multicast_mac_is_followed() {
    let mut bench = Bench::synced(on_networks(&["a"]));
    for mac in [MAC_A, Mac([3, 0xbf, 192, 0, 2, 1])] {
        bench.learn("src", "192.0.2.1", mac);
        bench.settle();
        bench.assert_mirrored("192.0.2.1", "src", &["a"]);
    }
}

#[test]
fn a_row_of_a_neighbour_beyond_the_limit_is_corrected() {
    let mut bench = flooded();
    bench.learn("f7", "10.0.9.10", MAC_A);
    assert!(bench.mirror.is_left_out("10.0.9.10".parse().unwrap()));
    let mut written = 0;
    while bench.row("f7", "10.0.9.10").unwrap().mac != Some(MAC_B) {
        let batch = bench.take().unwrap();
        bench.commit(&batch);
        written += 1;
        assert!(written < 50);
    }
    assert_eq!(bench.row("f8", "10.0.9.10"), None);
}

#[test]
fn the_last_mac_of_a_dispute_is_written_within_a_second_of_its_end() {
    for times in [30, 31] {
        let mut bench = Bench::synced(members("src", &["a"]));
        bench.learn("src", "192.0.2.1", MAC_A);
        bench.settle();
        alternate(&mut bench, "192.0.2.1", 100, times);
        bench.pass(500);
        bench.settle();
        assert_eq!(
            bench.row("a", "192.0.2.1").unwrap().mac,
            bench.row("src", "192.0.2.1").unwrap().mac
        );
    }
}

#[test]
fn other_networks_of_the_port_bring_other_neighbours() {
    let mut bench = Bench::synced(on_networks(&["a"]));
    bench.learn("src", "10.0.0.1", MAC_A);
    assert_eq!(bench.settle(), []);
    bench.mirror.set_group(members("src", &["a"]), bench.now);
    assert_eq!(bench.settle(), [(Reason::Fill, 1)]);
}

/// 500 followers, and a source that has learnt 15,000 neighbours that do not exist.
fn flooded() -> Bench {
    let names: Vec<String> = (0..500).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut group = members("src", &followers);
    group.on_link = Arc::new(OnLink::new(
        ["0.0.0.0/0".parse().unwrap()],
        [NEXT_HOP.parse().unwrap()],
    ));
    let mut bench = Bench::synced(group);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    for number in 0..15_000_u32 {
        let ip = IpAddr::V4(std::net::Ipv4Addr::from_bits(0x0a00_0001 + number));
        let row = BindingRow {
            uuid: uuid((1 << 32) + u128::from(number)),
            port: "src".into(),
            datapath: datapath("src"),
            ip,
            ip_text: ip.to_string().into(),
            mac: Some(MAC_B),
            timestamp: bench.now.wall_ms,
        };
        bench.mirror.upsert(&row, bench.now);
    }
    bench
}

#[test]
fn a_flood_of_neighbours_waits_by_neighbour_up_to_a_bound() {
    let bench = flooded();
    let status = bench.mirror.status(bench.now);
    assert_eq!(status.most_neighbours, 500);
    // A quarter is left to other hosts.
    assert_eq!(status.queued.urgent, 374);
    assert_eq!(status.left_out, 15_000 - 374);
}

#[test]
fn behind_a_flood_other_hosts_and_next_hops_are_mirrored_at_once() {
    let mut bench = flooded();
    let under_way = [bench.take().unwrap(), bench.take().unwrap()];
    bench.learn("src", "192.0.2.2", MAC_A);
    bench.learn("src", NEXT_HOP, MAC_B);
    for batch in &under_way {
        bench.commit(batch);
    }
    // Half of what is written is the newest: 1,000 rows of 2,000.
    for _ in 0..50 {
        let batch = bench.take().unwrap();
        bench.commit(&batch);
    }
    for ip in ["192.0.2.2", NEXT_HOP] {
        bench.assert_mirrored(ip, "src", &["f0", "f499"]);
    }
}

#[test]
fn neighbours_beyond_the_limit_are_admitted_when_others_have_gone() {
    let mut group = members("src", &["a"]);
    group.on_link = everywhere();
    let mut bench = Bench::new(group);
    bench.mirror.settings.neighbours = Some(4);
    let group = members("src", &["a", "b"]);
    bench.mirror.set_group(group, bench.now);
    bench.mirror.synced(bench.now);
    for number in 1..=6 {
        bench.learn("src", &format!("192.0.2.{number}"), MAC_A);
    }
    assert_eq!(bench.settle(), [(Reason::NewBinding, 8)]);
    for ip in ["192.0.2.1", "192.0.2.2"] {
        for port in ["src", "a", "b"] {
            bench.delete(port, ip);
        }
    }
    let mut written = Vec::new();
    for _ in 0..6 {
        bench.pass(60_000);
        for number in 3..=6 {
            bench.learn("src", &format!("192.0.2.{number}"), MAC_A);
        }
        written.extend(bench.settle());
    }
    assert!(written.contains(&(Reason::Fill, 4)), "{written:?}");
}

/// Switches the source's row between two MACs every `every_ms`. Returns the number of written rows.
fn alternate(bench: &mut Bench, ip: &str, every_ms: u64, times: usize) -> usize {
    let mut written = 0;
    for mac in [MAC_B, MAC_A].into_iter().cycle().take(times) {
        bench.pass(every_ms);
        bench.learn("src", ip, mac);
        written += bench.settle().iter().map(|(_, rows)| rows).sum::<usize>();
    }
    written
}

#[test]
fn two_macs_that_alternate_are_written_ever_more_rarely_and_the_last_one_stays() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    let written = alternate(&mut bench, "192.0.2.1", 100, 6_001);
    assert!((4..=20).contains(&written), "{written}");
    let moving = bench.mirror.status(bench.now).moving;
    let [Moving { macs, moves, .. }] = moving[..] else {
        panic!("{moving:?}");
    };
    assert_eq!((macs, moves), ([MAC_A, MAC_B], 6_001));
    bench.pass(60_000);
    bench.settle();
    bench.assert_mirrored("192.0.2.1", "src", &["a"]);
    assert_eq!(bench.mirror.status(bench.now).moving, []);
}

#[test]
fn a_frame_forged_now_and_then_does_not_leave_followers_with_its_mac() {
    for every_ms in [3_000, 20_000] {
        let mut bench = Bench::synced(on_networks(&["a"]));
        bench.learn("src", NEXT_HOP, MAC_A);
        bench.settle();
        for _ in 0..100 {
            bench.pass(every_ms);
            bench.learn("src", NEXT_HOP, MAC_B);
            bench.settle();
            bench.pass(200);
            bench.learn("src", NEXT_HOP, MAC_A);
            bench.settle();
            assert_eq!(bench.row("a", NEXT_HOP).unwrap().mac, Some(MAC_A));
        }
    }
}

#[test]
fn a_new_follower_gets_the_last_mac_of_a_neighbour_that_moves() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    alternate(&mut bench, "192.0.2.1", 100, 21);
    let group = members("src", &["a", "b"]);
    bench.mirror.set_group(group, bench.now);
    assert_eq!(bench.settle(), [(Reason::Backfill, 1)]);
    bench.assert_mirrored("192.0.2.1", "src", &["b"]);
}

#[test]
fn a_next_hop_that_moves_is_reported_each_time_until_followers_wait_for_it() {
    let mut bench = Bench::synced(on_networks(&["a"]));
    bench.learn("src", NEXT_HOP, MAC_A);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    for ip in [NEXT_HOP, "192.0.2.1"] {
        alternate(&mut bench, ip, 100, 1);
    }
    let moved = NextHopMoved {
        ip: NEXT_HOP.parse().unwrap(),
        macs: [MAC_A, MAC_B],
    };
    assert_eq!(bench.mirror.take_next_hop_moves(), [moved]);
    alternate(&mut bench, NEXT_HOP, 100, 400);
    let moves = bench.mirror.take_next_hop_moves();
    assert_eq!(moves.len(), 2, "{moves:?}");
}
