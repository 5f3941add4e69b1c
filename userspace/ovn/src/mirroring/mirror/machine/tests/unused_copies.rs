//! The timestamps of copies that no packet has used.

use super::*;

const IP: &str = "10.0.0.1";

fn copied() -> Bench {
    let mut bench = Bench::auto(members("source", &["one", "two"]), None);
    bench.learn("source", IP, MAC_A);
    bench.settle();
    bench
}

impl Bench {
    /// OVN's rule, for a row that is unused or in constant use.
    fn is_probed(&self, port: &str) -> bool {
        self.row(port, IP).is_some_and(|row| {
            let flow = self.flows[&row.uuid];
            (flow.seconds <= 300 || flow.packets > 0) && self.now.wall_ms - row.timestamp >= 56_250
        })
    }

    /// Lets minutes pass in which OVN refreshes the source's row. Returns the writes and the seconds open to probes.
    fn live(&mut self, minutes: usize) -> (usize, usize) {
        let (mut writes, mut probed) = (0, 0);
        for second in 0..minutes * 60 {
            if second % 60 == 0 {
                self.learn("source", IP, MAC_A);
            }
            writes += self.second();
            probed += usize::from(self.is_probed("one"));
        }
        (writes, probed)
    }
}

#[test]
fn an_unused_copy_is_never_probed_and_needs_renewals_only_in_its_first_threshold() {
    let mut bench = copied();
    assert_eq!(bench.live(5), (2 * 6, 0));
    assert_eq!(bench.live(10), (2 * 4, 0));
}

#[test]
fn copies_are_renewed_again_after_a_restart_has_replaced_their_flows() {
    let mut bench = copied();
    bench.live(8);
    bench.flows.clear();
    bench.seconds(20);
    assert_eq!(bench.live(6).1, 0);
}

#[test]
fn a_dead_neighbours_copies_expire_with_the_sources_row() {
    let mut bench = copied();
    for second in 1..=321 {
        bench.second();
        assert!(!bench.is_probed("one"), "{second}");
        assert!(second >= 300 || bench.rows.len() == 3, "{second}");
    }
    assert_eq!(bench.rows, []);
}

#[test]
fn copies_outlive_a_row_that_was_deleted_from_the_source() {
    let mut bench = copied();
    bench.seconds(30);
    bench.delete("source", IP);
    bench.seconds(260);
    assert!(bench.rows.len() == 2 && !bench.is_probed("one"));
    bench.seconds(31);
    assert_eq!(bench.rows, []);
}

#[test]
fn ovn_probes_a_copy_once_a_packet_has_used_it_and_has_time_for_the_reply() {
    let mut bench = copied();
    bench.seconds(260);
    bench.send("one", IP, 1);
    bench.seconds(20);
    assert!(bench.is_probed("one") && !bench.is_probed("two"));
    bench.seconds(115);
    assert!(bench.row("one", IP).is_some());
    bench.seconds(40);
    assert_eq!(bench.rows, []);
}

#[test]
fn a_copy_that_another_client_has_written_since_is_not_deleted() {
    let mut bench = copied();
    bench.seconds(299);
    bench.learn("two", IP, MAC_B);
    bench.seconds(30);
    assert!(bench.row("one", IP).is_none() && bench.row("two", IP).is_some());
}
