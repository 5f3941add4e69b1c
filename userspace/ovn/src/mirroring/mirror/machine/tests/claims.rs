//! MACs that frames claim.

use super::*;

const IP: &str = "10.0.0.1";
const MAC_C: Mac = Mac([2, 0, 0, 0, 0, 0xc]);

impl Bench {
    fn claim(&mut self, mac: Mac) {
        (self.mirror).claim(IP.parse().unwrap(), mac, self.now.at, self.now);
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
    assert!(bench.mirror.claims.is_empty());
    bench.learn("two", IP, MAC_A);
    bench.claim(MAC_B);
    bench.settle();
    assert_eq!(bench.macs(), [None, None, Some(MAC_B)]);
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
    assert!(bench.mirror.claims.is_empty());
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
    bench.mirror.let_source_learn(IP.parse().unwrap(), MAC_C);
    assert_eq!(bench.settle(), []);
    bench.learn("source", IP, MAC_C);
    bench.settle();
    assert_eq!(bench.macs(), [Some(MAC_C); 3]);
}
