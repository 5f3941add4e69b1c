//! Copies for the neighbours that followers keep using.

use super::*;

const IPS: [&str; 2] = ["10.0.0.1", "10.0.0.2"];

fn with_source_rows(cap: Option<usize>) -> Bench {
    let mut bench = Bench::auto(members("src", &["a", "b"]), cap);
    for ip in IPS {
        bench.learn("src", ip, MAC_A);
    }
    assert_eq!(bench.settle(), []);
    bench
}

fn report(bench: &mut Bench, pairs: &[(&str, &str)]) -> Vec<(Reason, usize)> {
    let pairs = pairs
        .iter()
        .map(|(port, ip)| ((*port).into(), ip.parse().unwrap()));
    bench
        .mirror
        .set_shared_lookup(Some(&pairs.collect::<Vec<_>>()), bench.now);
    bench.settle()
}

#[test]
fn only_a_used_pair_gets_a_copy_and_it_expires_with_the_sources_row() {
    let mut bench = with_source_rows(None);
    bench.pass(100_000);
    assert_eq!(
        report(&mut bench, &[("b", IPS[0])]),
        [(Reason::Backfill, 1)]
    );
    assert_eq!(bench.row("b", IPS[0]).unwrap().timestamp, WALL);
}

#[test]
fn a_follower_at_its_cap_takes_no_row_from_another() {
    let mut bench = with_source_rows(Some(1));
    let pairs = [("a", IPS[0]), ("a", IPS[1]), ("b", IPS[1])];
    assert_eq!(report(&mut bench, &pairs), [(Reason::Backfill, 2)]);
    assert_eq!(report(&mut bench, &pairs), []);
    assert!(bench.row("b", IPS[1]).is_some());
}

#[test]
fn a_follower_gets_no_copy_while_ovn_makes_its_row() {
    let mut bench = with_source_rows(None);
    bench
        .mirror
        .request("a", IPS[0].parse().unwrap(), false, bench.now);
    bench.pass(1_000);
    assert_eq!(report(&mut bench, &[("a", IPS[0])]), []);
}
