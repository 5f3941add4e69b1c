//! MACs that frames claim.

use super::*;

const IP: &str = "10.0.0.1";
const MAC_C: Mac = Mac([2, 0, 0, 0, 0, 0xc]);

impl Bench {
    fn event(&mut self, event: MacEvent) {
        self.mirror.mac_event(IP.parse().unwrap(), event, self.now);
    }

    fn claim(&mut self, mac: Mac) {
        self.event(MacEvent::Claim(mac));
    }

    fn fail_probe(&mut self, mac: Mac) {
        self.mirror
            .probe_result(IP.parse().unwrap(), mac, false, self.now);
    }

    fn macs(&self) -> [Option<Mac>; 3] {
        ["source", "one", "two"].map(|port| self.row(port, IP)?.mac)
    }
}

fn mirrored() -> Bench {
    let mut bench = Bench::synced(members("source", &["one", "two"]));
    bench.learn("source", IP, MAC_A);
    bench.settle();
    bench
}

#[test]
fn a_claim_is_written_into_all_rows_without_waiting_for_the_source() {
    let mut bench = mirrored();
    bench.claim(MAC_A);
    assert_eq!(bench.settle(), []);
    bench.claim(MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 3)]);
    assert_eq!(bench.macs(), [Some(MAC_B); 3]);
}

#[test]
fn a_claim_makes_no_row_and_takes_no_memory_without_one() {
    let mut bench = Bench::synced(members("source", &["one", "two"]));
    bench.claim(MAC_B);
    assert!(bench.mirror.macs.claimed().next().is_none());
    bench.learn("two", IP, MAC_A);
    bench.claim(MAC_B);
    bench.settle();
    assert_eq!(bench.macs(), [None, None, Some(MAC_B)]);
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
    assert!(bench.mirror.macs.claimed().next().is_none());
}

#[test]
fn a_claim_during_a_transaction_is_written_after_it() {
    let mut bench = mirrored();
    bench.claim(MAC_B);
    let batch = bench.take().unwrap();
    bench.claim(MAC_C);
    assert_eq!(bench.settle(), []);
    bench.commit(&batch);
    bench.settle();
    assert_eq!(bench.macs(), [Some(MAC_C); 3]);
}

#[test]
fn a_late_write_of_ovn_is_corrected_and_a_later_mac_of_the_source_is_followed() {
    let mut bench = mirrored();
    bench.claim(MAC_B);
    bench.settle();
    for (ms, last) in [(50, MAC_B), (1_000, MAC_C)] {
        bench.pass(ms);
        bench.learn("source", IP, MAC_C);
        bench.settle();
        assert_eq!(bench.macs(), [Some(last); 3]);
    }
}

#[test]
fn a_counted_frame_does_not_undo_a_later_claim() {
    let mut bench = Bench::synced(members("source", &["one", "two"]));
    bench.learn("one", IP, MAC_A);
    bench.pass(100);
    let counted_at = bench.now.at;
    bench.pass(100);
    bench.claim(MAC_C);
    let counted = |_| [(MAC_B, counted_at)].into_iter();
    bench.mirror.claim_counted(counted, bench.now);
    bench.settle();
    assert_eq!(bench.macs(), [None, Some(MAC_C), None]);
}

#[test]
fn each_move_of_a_slow_dispute_is_written_at_once_and_a_forger_causes_few_writes() {
    let mut bench = mirrored();
    for mac in [MAC_B, MAC_A, MAC_C].repeat(20) {
        bench.pass(500);
        bench.claim(mac);
        bench.settle();
        assert_eq!(bench.macs(), [Some(mac); 3]);
    }
    let mut rows = 0;
    for number in 0..5_000_u16 {
        let [high, low] = number.to_be_bytes();
        bench.pass(2);
        bench.claim(Mac([2, 1, 0, 0, high, low]));
        rows += bench.settle().iter().map(|(_, rows)| rows).sum::<usize>();
    }
    assert!(rows <= 3 * 30, "{rows}");
}

#[test]
fn the_source_may_learn_from_an_ns_right_after_a_claim() {
    let mut bench = mirrored();
    bench.claim(MAC_B);
    bench.settle();
    bench.event(MacEvent::Solicitation(MAC_C));
    assert_eq!(bench.settle(), []);
    bench.learn("source", IP, MAC_C);
    bench.settle();
    assert_eq!(bench.macs(), [Some(MAC_C); 3]);
}

/// Rows with `MAC_A`, and a frame with `MAC_B` that only the source would have seen.
fn after_stray_frame(frame: Stray) -> Bench {
    let mut bench = Bench::auto(members("source", &["one", "two"]), None);
    let ip = IP.parse().unwrap();
    bench.learn("source", IP, MAC_A);
    bench.learn("one", IP, MAC_A);
    bench.learn("two", IP, MAC_A);
    bench.mirror.set_shared_lookup(Some(&[]), bench.now);
    bench.event(MacEvent::Stray(MAC_B, frame));
    assert_eq!(bench.mirror.take_probes(bench.now), [(ip, MAC_A)]);
    bench
}

#[test]
fn a_stray_frame_moves_no_row_if_the_old_mac_answers_however_late_the_source_learns() {
    for (frame, late_ms) in [
        (Stray::UnicastNs, 0),
        (Stray::Reply, 0),
        (Stray::UnicastNs, 20_000),
    ] {
        let mut bench = after_stray_frame(frame);
        bench.event(MacEvent::Reply(MAC_A));
        bench.pass(late_ms);
        bench.learn("source", IP, MAC_B);
        assert_eq!(bench.mirror.take_probes(bench.now).is_empty(), late_ms == 0);
        bench.claim(MAC_A);
        assert_eq!(bench.settle(), [(Reason::MacChange, 1)]);
        bench.pass(1_000);
        assert_eq!(bench.mirror.take_probes(bench.now), []);
        assert_eq!(bench.macs(), [Some(MAC_A); 3]);
    }
}

#[test]
fn repeated_replies_move_the_rows_although_the_old_mac_answers_each_probe() {
    for interval_ms in [500, 1_250, 1_900] {
        let mut bench = after_stray_frame(Stray::Reply);
        bench.event(MacEvent::Reply(MAC_A));
        for _ in 0..4_000 / interval_ms {
            bench.pass(interval_ms);
            bench.event(MacEvent::Reply(MAC_B));
            bench.learn("source", IP, MAC_B);
            for (_, probed) in bench.mirror.take_probes(bench.now) {
                bench.event(MacEvent::Reply(probed));
            }
            bench.settle();
        }
        assert_eq!(bench.macs(), [Some(MAC_B); 3], "every {interval_ms} ms");
    }
}

#[test]
fn the_followers_move_once_the_old_mac_is_unreachable_and_the_source_does_not_wait() {
    let mut bench = after_stray_frame(Stray::UnicastNs);
    bench.learn("source", IP, MAC_B);
    assert_eq!(bench.settle(), []);
    bench.fail_probe(MAC_C);
    assert_eq!(bench.settle(), []);
    bench.fail_probe(MAC_A);
    bench.settle();
    assert_eq!(bench.macs(), [Some(MAC_B); 3]);
}

#[test]
fn a_probe_without_a_result_is_requested_again_and_moves_no_row() {
    let mut bench = after_stray_frame(Stray::UnicastNs);
    for _ in 0..20 {
        bench.pass(1_000);
        assert_eq!(bench.mirror.take_probes(bench.now).len(), 1);
        assert_eq!(bench.settle(), []);
    }
}

#[test]
fn an_announcement_waits_for_no_probe() {
    for has_old_mac_answered in [false, true] {
        let mut bench = after_stray_frame(Stray::UnicastNs);
        if has_old_mac_answered {
            bench.claim(MAC_A);
        }
        bench.claim(MAC_B);
        bench.settle();
        assert_eq!(bench.macs(), [Some(MAC_B); 3]);
    }
}

#[test]
fn the_former_owners_reply_to_a_probe_does_not_undo_an_announcement() {
    let mut bench = after_stray_frame(Stray::UnicastNs);
    bench.claim(MAC_B);
    bench.event(MacEvent::Reply(MAC_A));
    bench.settle();
    assert_eq!(bench.macs(), [Some(MAC_B); 3]);
}

#[test]
fn the_source_keeps_a_mac_that_it_learns_without_steering_too() {
    for frame in [Stray::ForSource, Stray::NsForOtherHost] {
        let mut bench = after_stray_frame(frame);
        bench.learn("source", IP, MAC_B);
        bench.event(MacEvent::Reply(MAC_A));
        // OVN learns from the reply to the probe.
        bench.learn("source", IP, MAC_A);
        bench.settle();
        bench.pass(100_000);
        bench.settle();
        assert_eq!(bench.macs(), [MAC_B, MAC_A, MAC_A].map(Some));
        assert_eq!(bench.mirror.shared_mac(IP.parse().unwrap()), Some(MAC_A));

        // The old MAC has left.
        bench.pass(50_000);
        assert_eq!(bench.mirror.take_probes(bench.now).len(), 1);
        bench.fail_probe(MAC_A);
        bench.settle();
        assert_eq!(bench.macs(), [Some(MAC_B); 3]);
        assert_eq!(bench.mirror.kept_macs().count(), 0);
    }
}

#[test]
fn on_a_busy_node_a_late_reply_of_the_old_mac_wins_against_a_second_responder() {
    let mut bench = after_stray_frame(Stray::Reply);
    bench.fail_probe(MAC_A);
    bench.settle();
    bench.event(MacEvent::Stray(MAC_A, Stray::Reply));
    bench.event(MacEvent::Stray(MAC_B, Stray::Reply));
    bench.settle();
    assert_eq!(bench.macs(), [Some(MAC_A); 3]);
}
