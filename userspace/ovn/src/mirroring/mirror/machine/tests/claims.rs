//! Tests how the mirror reacts when an ARP or NDP frame claims a new MAC for a neighbour, including
//! when it probes the old MAC first. It does so after a *stray* frame: one that would not change any
//! follower's row without steering.

use super::*;

const IP: &str = "10.0.0.1";
const MAC_C: Mac = Mac([2, 0, 0, 0, 0, 0xc]);

impl Harness {
    fn send_event(&mut self, event: Event) {
        let ip = IP.parse().unwrap();
        self.neighbours
            .on_event(ip, event, &self.mirror, self.now.at);
        self.follow_table();
    }

    fn take_probes(&mut self) -> Vec<(IpAddr, Mac)> {
        self.follow_table();
        std::mem::take(&mut self.probes)
    }

    fn claim(&mut self, mac: Mac) {
        self.send_event(Event::Claim(mac));
    }

    fn fail_probe(&mut self, mac: Mac) {
        self.send_event(Event::Timeout(mac));
    }

    /// Returns the MACs in the rows of the source and its followers, "one" and "two".
    fn macs(&self) -> [Option<Mac>; 3] {
        ["source", "one", "two"].map(|port| self.row(port, IP)?.mac)
    }
}

fn with_mirrored_binding() -> Harness {
    let mut harness = Harness::synced(members("source", &["one", "two"]));
    harness.learn("source", IP, MAC_A);
    harness.commit_all();
    harness
}

#[test]
fn claim_updates_all_rows_without_waiting_for_source() {
    let mut harness = with_mirrored_binding();
    harness.claim(MAC_A);
    assert_eq!(harness.commit_all(), []);
    harness.claim(MAC_B);
    assert_eq!(harness.commit_all(), [(Reason::MacChange, 3)]);
    assert_eq!(harness.macs(), [Some(MAC_B); 3]);
}

#[test]
fn claim_never_inserts_rows_or_leaks_state() {
    let mut harness = Harness::synced(members("source", &["one", "two"]));
    harness.claim(MAC_B);
    assert!(harness.mirror.decisions.is_empty());
    assert_eq!(harness.neighbours.next_deadline(), None);
    harness.learn("two", IP, MAC_A);
    harness.claim(MAC_B);
    harness.commit_all();
    assert_eq!(harness.macs(), [None, None, Some(MAC_B)]);
    for _ in 0..2 {
        harness.advance_ms(30_000);
        assert_eq!(harness.commit_all(), []);
    }
    assert!(harness.mirror.decisions.is_empty());
    assert_eq!(harness.neighbours.next_deadline(), None);
}

#[test]
fn claim_during_transaction_is_written_after_commit() {
    let mut harness = with_mirrored_binding();
    harness.claim(MAC_B);
    let batch = harness.take_batch().unwrap();
    harness.claim(MAC_C);
    assert_eq!(harness.commit_all(), []);
    harness.commit(&batch);
    harness.commit_all();
    assert_eq!(harness.macs(), [Some(MAC_C); 3]);
}

#[test]
fn source_row_overrides_claim_only_after_grace_period() {
    let mut harness = with_mirrored_binding();
    harness.claim(MAC_B);
    harness.commit_all();
    for (ms, expected) in [(50, MAC_B), (1_000, MAC_C)] {
        harness.advance_ms(ms);
        harness.learn("source", IP, MAC_C);
        harness.commit_all();
        assert_eq!(harness.macs(), [Some(expected); 3]);
    }
}

#[test]
fn ebpf_counter_does_not_undo_newer_claim() {
    let mut harness = Harness::synced(members("source", &["one", "two"]));
    harness.learn("one", IP, MAC_A);
    harness.advance_ms(100);
    let observed_at = harness.now.at;
    harness.advance_ms(100);
    harness.claim(MAC_C);
    // The eBPF counters report a frame from `MAC_B` that predates the claim.
    let observed_macs = |_| [(MAC_B, observed_at)].into_iter();
    let missed = harness
        .mirror
        .missed_claims(&harness.neighbours, observed_macs, harness.now);
    assert_eq!(missed, []);
    harness.commit_all();
    assert_eq!(harness.macs(), [None, Some(MAC_C), None]);
}

#[test]
fn slow_mac_changes_apply_immediately_and_floods_are_throttled() {
    let mut harness = with_mirrored_binding();
    for mac in [MAC_B, MAC_A, MAC_C].repeat(20) {
        harness.advance_ms(500);
        harness.claim(mac);
        harness.commit_all();
        assert_eq!(harness.macs(), [Some(mac); 3]);
    }
    let mut written_rows = 0;
    for number in 0..5_000_u16 {
        let [high, low] = number.to_be_bytes();
        harness.advance_ms(2);
        harness.claim(Mac([2, 1, 0, 0, high, low]));
        written_rows += harness
            .commit_all()
            .iter()
            .map(|(_, rows)| rows)
            .sum::<usize>();
    }
    // At most 30 of the 5,000 changes reach the three routers.
    assert!(written_rows <= 3 * 30, "{written_rows}");
}

#[test]
fn source_can_learn_from_ns_right_after_claim() {
    let mut harness = with_mirrored_binding();
    harness.claim(MAC_B);
    harness.commit_all();
    harness.send_event(Event::Solicitation(MAC_C));
    assert_eq!(harness.commit_all(), []);
    harness.learn("source", IP, MAC_C);
    harness.commit_all();
    assert_eq!(harness.macs(), [Some(MAC_C); 3]);
}

/// Sets all rows to `MAC_A`, then delivers a frame from `MAC_B` that only the source would have
/// seen.
fn after_stray_frame(frame: Stray) -> Harness {
    let neighbour_limit = None;
    let mut harness = Harness::in_auto_mode(members("source", &["one", "two"]), neighbour_limit);
    let ip = IP.parse().unwrap();
    harness.learn("source", IP, MAC_A);
    harness.learn("one", IP, MAC_A);
    harness.learn("two", IP, MAC_A);
    let no_neighbours_in_use = [];
    harness
        .mirror
        .set_shared_lookup(Some(&no_neighbours_in_use), harness.now);
    harness.send_event(Event::Stray(MAC_B, frame));
    assert_eq!(harness.take_probes(), [(ip, MAC_A)]);
    harness
}

#[test]
fn stray_frame_is_ignored_if_old_mac_answers() {
    for (frame, learn_delay_ms) in [
        (Stray::UnicastNs, 0),
        (Stray::Reply, 0),
        (Stray::UnicastNs, 20_000),
    ] {
        let mut harness = after_stray_frame(frame);
        harness.send_event(Event::Reply(MAC_A));
        harness.advance_ms(learn_delay_ms);
        harness.learn("source", IP, MAC_B);
        // The old MAC is only probed again if its last reply is no longer recent.
        let probes = harness.take_probes();
        if learn_delay_ms == 0 {
            assert_eq!(probes, []);
        } else {
            assert_ne!(probes, []);
        }
        harness.claim(MAC_A);
        assert_eq!(harness.commit_all(), [(Reason::MacChange, 1)]);
        harness.advance_ms(1_000);
        assert_eq!(harness.take_probes(), []);
        assert_eq!(harness.macs(), [Some(MAC_A); 3]);
    }
}

#[test]
fn repeated_replies_win_even_if_old_mac_answers() {
    for interval_ms in [500, 1_250, 1_900] {
        let mut harness = after_stray_frame(Stray::Reply);
        harness.send_event(Event::Reply(MAC_A));
        for _ in 0..4_000 / interval_ms {
            harness.advance_ms(interval_ms);
            harness.send_event(Event::Reply(MAC_B));
            harness.learn("source", IP, MAC_B);
            for (_, probed) in harness.take_probes() {
                harness.send_event(Event::Reply(probed));
            }
            harness.commit_all();
        }
        assert_eq!(
            harness.macs(),
            [Some(MAC_B); 3],
            "with a reply every {interval_ms} ms"
        );
    }
}

#[test]
fn followers_switch_only_once_old_mac_is_unreachable() {
    let mut harness = after_stray_frame(Stray::UnicastNs);
    harness.learn("source", IP, MAC_B);
    assert_eq!(harness.commit_all(), []);
    harness.fail_probe(MAC_C);
    assert_eq!(harness.commit_all(), []);
    harness.fail_probe(MAC_A);
    harness.commit_all();
    assert_eq!(harness.macs(), [Some(MAC_B); 3]);
}

#[test]
fn pending_probe_is_retried_without_changing_rows() {
    let mut harness = after_stray_frame(Stray::UnicastNs);
    for _ in 0..20 {
        harness.advance_ms(1_000);
        assert_eq!(harness.take_probes().len(), 1);
        assert_eq!(harness.commit_all(), []);
    }
}

#[test]
fn follower_without_a_row_resolves_the_address_until_the_old_mac_replies_after_a_stray_request() {
    let ip = IP.parse().unwrap();
    for frame in [
        Stray::UnicastNs,
        Stray::NsForOtherHost,
        Stray::LearntBySource,
    ] {
        let mut harness = after_stray_frame(frame);
        harness.delete("two", IP);
        harness.learn("source", IP, MAC_B);
        assert!(harness.mirror.lookup_exceptions().eq([(ip, None)]));
        assert_eq!(harness.mirror.shared_mac(ip), None);
        assert_eq!(harness.request("two", IP), None);

        harness.send_event(Event::Reply(MAC_A));
        assert!(harness.mirror.lookup_exceptions().eq([(ip, Some(MAC_A))]));
    }
}

#[test]
fn request_after_a_stray_request_is_extra_only_if_the_source_had_a_row_before() {
    for first_learner in ["source", "one"] {
        let mut harness = Harness::in_auto_mode(members("source", &["one", "two"]), None);
        harness.learn(first_learner, IP, MAC_A);
        harness.send_event(Event::Stray(MAC_B, Stray::UnicastNs));
        harness.learn("source", IP, MAC_B);
        let is_extra = harness.mirror.is_extra_request("two", IP.parse().unwrap());
        assert_eq!(is_extra, first_learner == "source");

        harness.fail_probe(MAC_A);
        assert!(harness.mirror.new_to_source.is_empty());
    }
}

#[test]
fn follower_without_a_row_keeps_a_mac_that_has_just_replied_while_its_probe_waits() {
    let ip = IP.parse().unwrap();
    for (pause_ms, shared_mac) in [(500, Some(MAC_A)), (2_500, None)] {
        let mut harness = after_stray_frame(Stray::UnicastNs);
        harness.send_event(Event::Reply(MAC_A));
        harness.advance_ms(pause_ms);
        for sender in [MAC_B, MAC_C] {
            harness.send_event(Event::Stray(sender, Stray::UnicastNs));
            assert!(harness.mirror.lookup_exceptions().eq([(ip, shared_mac)]));
        }
    }
}

#[test]
fn follower_without_a_row_keeps_the_old_mac_after_a_stray_reply() {
    let ip = IP.parse().unwrap();
    let harness = after_stray_frame(Stray::Reply);
    assert!(harness.mirror.lookup_exceptions().eq([(ip, Some(MAC_A))]));
}

#[test]
fn announcement_does_not_wait_for_probe() {
    for has_old_mac_answered in [false, true] {
        let mut harness = after_stray_frame(Stray::UnicastNs);
        if has_old_mac_answered {
            harness.claim(MAC_A);
        }
        harness.claim(MAC_B);
        harness.commit_all();
        assert_eq!(harness.macs(), [Some(MAC_B); 3]);
    }
}

#[test]
fn probe_reply_from_old_owner_does_not_undo_announcement() {
    let mut harness = after_stray_frame(Stray::UnicastNs);
    harness.claim(MAC_B);
    harness.send_event(Event::Reply(MAC_A));
    harness.commit_all();
    assert_eq!(harness.macs(), [Some(MAC_B); 3]);
}

#[test]
fn source_keeps_mac_it_would_learn_without_steering() {
    for frame in [Stray::LearntBySource, Stray::NsForOtherHost] {
        let mut harness = after_stray_frame(frame);
        harness.learn("source", IP, MAC_B);
        harness.send_event(Event::Reply(MAC_A));
        // OVN learns from the reply to the probe.
        harness.learn("source", IP, MAC_A);
        harness.commit_all();
        harness.advance_ms(100_000);
        harness.commit_all();
        assert_eq!(harness.macs(), [MAC_B, MAC_A, MAC_A].map(Some));
        assert_eq!(harness.mirror.shared_mac(IP.parse().unwrap()), Some(MAC_A));

        // The old MAC stops answering.
        harness.advance_ms(50_000);
        assert_eq!(harness.take_probes().len(), 1);
        harness.fail_probe(MAC_A);
        harness.commit_all();
        assert_eq!(harness.macs(), [Some(MAC_B); 3]);
        assert_eq!(
            harness.mirror.kept_macs().count(),
            0,
            "the shared lookup should no longer override any MAC"
        );
    }
}

#[test]
fn late_reply_from_old_mac_beats_second_responder() {
    let mut harness = after_stray_frame(Stray::Reply);
    harness.fail_probe(MAC_A);
    harness.commit_all();
    harness.send_event(Event::Stray(MAC_A, Stray::Reply));
    harness.send_event(Event::Stray(MAC_B, Stray::Reply));
    harness.commit_all();
    assert_eq!(harness.macs(), [Some(MAC_A); 3]);
}
