//! Tests refused transactions, lost connections and changes by other clients.

use super::{Bench, MAC_A, MAC_B, binding, known, target, uuid};
use crate::{
    mirroring::{
        mirror::RowSkip,
        statics::{COLUMNS, Mode, Owner, RowWrite, Settings, StaticRow, Treatment},
        writer::FailureKind,
    },
    ovsdb::{Atom, Datum, Row},
};

const NODE_IP: &str = "172.18.0.4";
const OTHER_IP: &str = "172.18.0.5";
const BLUE: &str = "rtoe-GR_blue";
const GREEN: &str = "rtoe-GR_green";

#[test]
fn a_row_that_was_there_unknown_holds_back_nothing_but_itself() {
    for reports_faulty_rows in [true, false] {
        let mut bench = Bench::settled(known([]));
        bench.server.reports_faulty_rows = reports_faulty_rows;
        let row = bench.server.put(BLUE, NODE_IP, Some(MAC_B), true);
        let notification = bench.server.outbox.pop_back().unwrap();
        bench.want(Some(known([
            binding(NODE_IP, MAC_A),
            binding(OTHER_IP, MAC_A),
        ])));
        bench.run(1_000);
        assert_eq!(bench.mac(GREEN, NODE_IP), Some(MAC_A));
        assert_eq!(bench.mac(BLUE, OTHER_IP), Some(MAC_A));
        assert_eq!(bench.mac(BLUE, NODE_IP), Some(MAC_B));
        assert_eq!(bench.machine.status(bench.now).held, 1);
        // The monitor reports it, and it is corrected like any other.
        bench.server.outbox.push_back(notification);
        bench.run(1_000);
        assert!(!bench.server.rows.contains_key(&row));
        assert_eq!(bench.mac(BLUE, NODE_IP), Some(MAC_A));
    }
}

#[test]
fn a_row_that_is_refused_again_and_again_is_tried_less_and_less_often() {
    let mut bench = Bench::settled(known([]));
    bench.server.put(BLUE, NODE_IP, Some(MAC_B), true);
    bench.server.outbox.clear();
    bench.want(Some(known([binding(NODE_IP, MAC_A)])));
    bench.run(600_000);
    let refused = bench.machine.counters.errors.duplicate_index;
    assert!((8..=12).contains(&refused), "{refused}");
    assert_eq!(bench.mac(GREEN, NODE_IP), Some(MAC_A));
}

#[test]
fn a_port_that_went_meanwhile_is_left_out_until_it_is_reported_again() {
    for reports_faulty_rows in [true, false] {
        let mut bench = Bench::settled(known([]));
        bench.server.reports_faulty_rows = reports_faulty_rows;
        bench.server.ports.remove(BLUE);
        bench.want(Some(known([
            binding(NODE_IP, MAC_A),
            binding(OTHER_IP, MAC_A),
        ])));
        bench.run(1_500);
        assert_eq!(bench.mac(GREEN, NODE_IP), Some(MAC_A));
        assert_eq!(bench.mac(GREEN, OTHER_IP), Some(MAC_A));
        assert_eq!(bench.mac(BLUE, NODE_IP), None);
        assert_eq!(bench.machine.status(bench.now).barred_ports, 1);
        // The port was recreated: another row of the same name.
        let mut targets = bench.targets.clone();
        targets[0].port_row = Some(uuid(77));
        bench.retarget(targets);
        bench.run(1_000);
        assert_eq!(bench.mac(BLUE, NODE_IP), Some(MAC_A));
        assert_eq!(bench.machine.status(bench.now).barred_ports, 0);
    }
}

#[test]
fn a_server_that_is_not_available_is_retried_later_with_all_of_it() {
    let mut bench = Bench::settled(known([]));
    bench.server.refuse = Some(FailureKind::Unavailable);
    bench.want(Some(known([binding(NODE_IP, MAC_A)])));
    bench.run(1_999);
    assert_eq!((bench.server.transactions, bench.server.written), (1, 0));
    bench.run(1);
    assert_eq!((bench.server.transactions, bench.server.written), (2, 2));
    assert_eq!(bench.machine.counters.errors.unavailable, 1);
}

#[test]
fn a_row_that_went_before_it_was_updated_is_inserted() {
    let mut bench = Bench::settled(known([binding(NODE_IP, MAC_A)]));
    bench.want(Some(known([binding(NODE_IP, MAC_B)])));
    let row = bench.server.find(BLUE, NODE_IP).unwrap();
    bench.server.rows.remove(&row);
    bench.run(3_000);
    assert_eq!(bench.mac(BLUE, NODE_IP), Some(MAC_B));
    assert_eq!(bench.mac(GREEN, NODE_IP), Some(MAC_B));
    assert_eq!(bench.machine.counters.errors.rows_missed, 1);
}

#[test]
fn an_outcome_that_overtakes_its_changes_causes_no_second_write() {
    let mut bench = Bench::settled(known([]));
    bench.want(Some(known([binding(NODE_IP, MAC_A)])));
    bench.now = bench.now.after(1_000);
    let batch = bench.take().unwrap();
    bench.server.transact(&batch);
    let outcome = bench.server.outbox.pop_back().unwrap();
    bench.server.outbox.push_front(outcome);
    assert!(bench.read());
    bench.want(Some(known([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_A),
    ])));
    bench.now = bench.now.after(2_000);
    assert!(
        bench.take().is_none(),
        "the rows of the former one are not seen yet"
    );
    bench.run(0);
    assert_eq!((bench.server.transactions, bench.server.written), (2, 4));
}

#[test]
fn our_own_change_that_is_seen_after_its_outcome_is_taken_for_nobody_elses() {
    let mut bench = Bench::settled(known([binding(NODE_IP, MAC_A)]));
    for mac in [MAC_B, MAC_A, MAC_B, MAC_A] {
        bench.want(Some(known([binding(NODE_IP, mac)])));
        bench.now = bench.now.after(1_000);
        let batch = bench.take().unwrap();
        bench.server.transact(&batch);
        let outcome = bench.server.outbox.pop_back().unwrap();
        bench.server.outbox.push_front(outcome);
        // The node flaps on before its rows are seen.
        let other = if mac == MAC_A { MAC_B } else { MAC_A };
        bench.want(Some(known([binding(NODE_IP, other)])));
        while bench.read() {}
        assert_eq!(bench.machine.counters.contested, 0);
        assert_eq!(bench.machine.status(bench.now).held, 0);
    }
    bench.run(1_000);
    assert_eq!(bench.server.transactions, 5, "one transaction per window");
}

#[test]
fn changes_that_are_never_seen_are_waited_for_no_longer_than_a_while() {
    let mut bench = Bench::settled(known([]));
    bench.want(Some(known([binding(NODE_IP, MAC_A)])));
    bench.now = bench.now.after(1_000);
    let batch = bench.take().unwrap();
    bench.server.transact(&batch);
    let outcome = bench.server.outbox.pop_back().unwrap();
    // Written and deleted again before the monitor could report it.
    bench.server.outbox.clear();
    bench.server.rows.clear();
    bench.server.outbox.push_back(outcome);
    bench.run(10_019);
    assert_eq!(bench.server.transactions, 1);
    bench.run(1);
    assert_eq!(bench.mac(BLUE, NODE_IP), Some(MAC_A));
    assert_eq!(bench.machine.counters.errors.unseen, 2);
}

#[test]
fn a_connection_that_is_lost_mid_write_leaves_only_what_is_missing_to_do() {
    let mut bench = Bench::settled(known([]));
    bench.want(Some(known([binding(NODE_IP, MAC_A)])));
    bench.now = bench.now.after(1_000);
    let batch = bench.take().unwrap();
    bench.server.transact(&batch);
    bench.server.outbox.pop_back();
    bench.machine.disconnected();
    assert!(bench.take().is_none());
    assert_eq!(bench.machine.next_deadline(), None);
    bench.want(Some(known([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_A),
    ])));
    while bench.read() {}
    bench.machine.synced(bench.now);
    bench.run(1_000);
    assert_eq!((bench.server.transactions, bench.server.written), (2, 4));
    assert_eq!(bench.machine.counters.errors.unknown_outcome, 1);
}

#[test]
fn of_two_spellings_of_an_address_a_right_one_stays() {
    let mut bench = Bench::settled(known([binding("fd00::4", MAC_A)]));
    bench.server.put(BLUE, "FD00:0::4", Some(MAC_B), true);
    let right = bench.server.find(BLUE, "fd00::4").unwrap();
    bench.run(2_000);
    assert_eq!(bench.server.find(BLUE, "FD00:0::4"), None);
    assert_eq!(bench.server.find(BLUE, "fd00::4"), Some(right));
    // If the odd one is right and the other is not, the odd one stays, and nothing is inserted.
    let mut bench = Bench::new(Settings::default());
    bench.retarget(vec![target(BLUE, Treatment::Follower)]);
    bench.server.put(BLUE, "fd00::4", Some(MAC_B), true);
    let right = bench.server.put(BLUE, "FD00:0::4", Some(MAC_A), true);
    bench.want(Some(known([binding("fd00::4", MAC_A)])));
    while bench.read() {}
    bench.machine.synced(bench.now);
    bench.run(2_000);
    assert_eq!(
        bench.server.rows.keys().copied().collect::<Vec<_>>(),
        [right]
    );
}

#[test]
fn a_row_that_another_program_takes_over_stays_and_is_in_the_way_with_another_mac() {
    let mut bench = Bench::settled(known([binding(NODE_IP, MAC_A)]));
    let server = &mut bench.server;
    server.put_as(Owner::Foreign, BLUE, NODE_IP, Some(MAC_A), true);
    let wrong = server.put_as(Owner::Foreign, GREEN, NODE_IP, Some(MAC_B), true);
    bench.run(2_000);
    let in_the_way = bench.machine.in_the_way().map(|foreign| foreign.row);
    assert_eq!(in_the_way.collect::<Vec<_>>(), [wrong]);
    assert_eq!(bench.machine.status(bench.now).ours, 0);
    bench.set_mode(Mode::Withdraw);
    bench.run(2_000);
    assert_eq!((bench.server.rows.len(), bench.server.transactions), (2, 0));
    assert!(!bench.machine.may_transact());
}

#[test]
fn a_row_that_is_taken_over_while_its_deletion_is_under_way_stays_known() {
    let mut bench = Bench::settled(known([binding(NODE_IP, MAC_A)]));
    bench.set_mode(Mode::Withdraw);
    let batch = bench.take().unwrap();
    let row = bench
        .server
        .put_as(Owner::Foreign, BLUE, NODE_IP, Some(MAC_A), true);
    bench.server.transact(&batch);
    bench.set_mode(Mode::Write);
    bench.run(60_000);
    assert_eq!(bench.machine.owner(row), Some(Owner::Foreign));
    assert_eq!(bench.machine.counters.errors.duplicate_index, 0);
}

#[test]
fn a_row_of_an_earlier_release_is_replaced_in_one_transaction() {
    let mut bench = Bench::settled(known([binding(NODE_IP, MAC_A)]));
    bench
        .server
        .put_as(Owner::Earlier, BLUE, NODE_IP, Some(MAC_A), true);
    bench.run(2_000);
    let rows = bench.server.rows.values();
    let ours = rows.filter(|(row, _)| row.owner == Owner::Ours);
    assert_eq!((ours.count(), bench.server.transactions), (2, 1));
    assert_eq!(bench.machine.counters.writes.updated, 1);
}

#[test]
fn a_row_whose_address_cannot_be_read_is_left_and_counted() {
    let mut bench = Bench::settled(known([]));
    let row = bench.server.put(BLUE, "no address", Some(MAC_A), true);
    bench.run(10_000);
    assert!(bench.server.rows.contains_key(&row));
    assert_eq!(bench.machine.status(bench.now).unreadable, 1);
    assert_eq!(bench.server.transactions, 0);
    bench.server.delete(row);
    bench.run(0);
    assert_eq!(bench.machine.status(bench.now).unreadable, 0);
}

#[test]
fn rows_that_another_client_keeps_changing_are_corrected_less_and_less_often() {
    let mut bench = Bench::settled(known([binding(NODE_IP, MAC_A)]));
    for _ in 0..300 {
        bench.server.put(BLUE, NODE_IP, Some(MAC_B), true);
        bench.run(1_000);
    }
    assert!(
        bench.server.transactions < 20,
        "{}",
        bench.server.transactions
    );
    bench.run(300_000);
    assert_eq!(bench.mac(BLUE, NODE_IP), Some(MAC_A));
}

#[test]
fn a_row_is_read_whatever_the_case_of_its_mac() {
    let row = |port: &str, ip: &str, mac: &str| {
        let columns: Vec<std::sync::Arc<str>> = COLUMNS.iter().map(|name| (*name).into()).collect();
        let text = |value: &str| Datum::Scalar(Atom::String(value.into()));
        let overrides = Datum::Scalar(Atom::Boolean(true));
        let row = Row::new(
            columns.into(),
            vec![text(port), text(ip), text(mac), overrides],
        );
        StaticRow::parse(uuid(1), &row.unwrap())
    };
    let read = row(BLUE, "FD00::4", "02:00:00:00:00:0A").unwrap();
    assert_eq!(read, row(BLUE, "fd00:0::4", "02:00:00:00:00:0a").unwrap());
    assert_eq!((read.mac, read.override_dynamic_mac), (Some(MAC_A), true));
    assert_eq!(
        row(BLUE, "fd00::4/64", "router").map(|parsed| (parsed.ip, parsed.mac)),
        Ok((None, None))
    );
    assert_eq!(
        row("", "fd00::4", "02:00:00:00:00:0a"),
        Err(RowSkip::NoPort)
    );
}

#[test]
fn a_change_that_another_row_of_the_batch_makes_impossible_names_its_row() {
    let mut bench = Bench::settled(known([]));
    bench.want(Some(known([
        binding(NODE_IP, MAC_A),
        binding(OTHER_IP, MAC_A),
    ])));
    bench.now = bench.now.after(1_000);
    let batch = bench.take().unwrap();
    let details = "Transaction causes multiple rows in \"Static_MAC_Binding\" table to have \
        identical values (rtoe-GR_green and \"172.18.0.5\") for index on columns";
    let [position] = batch.blame(details).try_into().unwrap();
    let operation = &batch.operations[position];
    assert_eq!(
        (&*operation.port, operation.ip.to_string()),
        (GREEN, OTHER_IP.to_owned())
    );
    assert_eq!(operation.write, RowWrite::Insert { mac: MAC_A });
}

#[test]
fn an_address_is_written_once_every_follower_on_its_bridge_has_a_row() {
    let mut bench = Bench::with_two_followers(known([binding(NODE_IP, MAC_A)]));
    let written = |bench: &Bench| bench.machine.written("breth0").len();
    bench.server.put(BLUE, NODE_IP, Some(MAC_A), true);
    while bench.read() {}
    assert_eq!(written(&bench), 0);
    bench.run(10_000);
    assert_eq!(written(&bench), 1);
    bench.machine.disconnected();
    assert_eq!(written(&bench), 1);
    bench.treat("rtoe-GR_red", Treatment::Follower);
    assert_eq!(written(&bench), 0);
}
