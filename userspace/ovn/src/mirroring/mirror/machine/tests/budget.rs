//! The budget and the pace of `--mirror auto`.

use super::*;
use crate::model::topology::OnLink;

fn ip(host: u8) -> String {
    format!("10.0.0.{host}")
}

impl Bench {
    fn speak(&mut self, hosts: impl IntoIterator<Item = u8>) {
        for host in hosts {
            self.learn("source", &ip(host), Mac([2, 0, 0, 0, 1, host]));
        }
    }

    fn resolve(&mut self, port: &str, host: u8) {
        self.mirror
            .request(port, ip(host).parse().unwrap(), false, self.now);
        self.speak([host]);
        self.learn(port, &ip(host), Mac([2, 0, 0, 0, 1, host]));
    }

    fn copied(&self) -> Vec<u8> {
        (0..=255)
            .filter(|host| self.row("idle", &ip(*host)).is_some())
            .collect()
    }
}

/// A budget of four, which hosts 1 to 4 fill.
fn full() -> Bench {
    let mut bench = Bench::auto(members("source", &["a", "b", "c", "idle"]), Some(4));
    bench.speak(1..=10);
    bench.seconds(2);
    assert_eq!(bench.copied(), [1, 2, 3, 4]);
    bench
}

#[test]
fn a_requested_neighbour_displaces_an_unused_one_whose_copies_then_expire() {
    let mut bench = full();
    bench.send("a", &ip(4), 1);
    bench.seconds(20);
    bench.resolve("a", 9);
    bench.second();
    assert_eq!(bench.copied(), [1, 2, 3, 4, 9]);
    for _ in 0..12 {
        bench.speak(1..=10);
        bench.seconds(60);
    }
    assert_eq!(bench.copied(), [1, 2, 4, 9]);
    let writes = &bench.mirror.counters.writes;
    assert_eq!(writes.total() - writes.of(&Reason::Refresh), 5 * 4 - 1);
}

#[test]
fn a_scan_and_a_flood_displace_nothing_in_use_and_leave_places_for_real_use() {
    let mut bench = full();
    (1..=4).for_each(|host| bench.send("a", &ip(host), 1));
    bench.seconds(20);
    bench.speak(100..200);
    (20..60).for_each(|host| bench.resolve("b", host));
    bench.seconds(3);
    assert_eq!(bench.copied(), [1, 2, 3, 4]);
    (20..60).for_each(|host| bench.send("b", &ip(host), 50));
    bench.seconds(3);
    assert_eq!(bench.copied().len(), 7);
    for port in ["a", "b", "c"] {
        bench.resolve(port, 9);
        bench.second();
        bench.send(port, &ip(9), 5);
    }
    bench.seconds(120);
    assert!(bench.copied().contains(&9));
    assert!((1..=4).all(|host| bench.mirror.is_for_all(ip(host).parse().unwrap())));
}

#[test]
fn copies_are_paced_and_begin_with_next_hops_and_requested_neighbours() {
    let names = Vec::from_iter((0..100).map(|number| format!("r{number}")));
    let mut names = Vec::from_iter(names.iter().map(String::as_str));
    names.push("idle");
    let members = GroupMembers {
        on_link: Arc::new(OnLink::new(
            ["10.0.0.0/24".parse().unwrap()],
            [ip(40).parse().unwrap()],
        )),
        ..members("source", &names)
    };
    let mut bench = Bench::auto(members, None);
    bench.speak(1..=40);
    bench.resolve("r0", 30);
    assert_eq!(bench.second(), 520);
    assert_eq!(bench.copied(), [1, 2, 3, 30, 40]);
    assert_eq!(bench.seconds(2), 800);
    assert!(bench.mirror.next_deadline().unwrap() > bench.now.at);
    bench.learn("source", &ip(40), MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 101)]);
}

#[test]
fn twenty_four_networks_with_500_dual_stack_neighbours_fit_the_default_budget() {
    assert!(Settings::default().budget(24) >= 1_000);
}

#[test]
fn a_scan_from_several_networks_leaves_a_place_for_steady_use() {
    let mut bench = full();
    for port in ["a", "b", "c"] {
        (20..40).for_each(|host| bench.resolve(port, host));
    }
    bench.resolve("a", 9);
    bench.second();
    bench.send("a", &ip(9), 5);
    bench.seconds(3);
    assert!(bench.copied().contains(&9));
}
