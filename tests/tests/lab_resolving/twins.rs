//! Differential tests that replay the same events on two labs, one with the agent and one without,
//! and check that the agent makes nothing worse. `cargo xtask twins` runs hundreds of such
//! histories.
//!
//! A history is a list of steps separated by semicolons. `a4` and `a6` name an IPv4 and an IPv6
//! address, and `h1` names an external host. For example, `move a4 h1; ping a4 0-3` gives the
//! address to that host, then pings it from networks 0 to 3. [`neighsteer_tests::twins`] defines
//! the steps. The less obvious ones are:
//!
//! - `ping a4 1 x2` uses two connections at once, and `talk a4 1 5` keeps pinging for five seconds.
//! - `query a4 1 3` sends three pings, five seconds apart.
//! - `ping a4 1,host` also pings from the node's own host.
//! - `miss a4 h2 1` is an announcement that the router of network 1 misses.
//! - `share` gives an address another owner. With `balance`, the owners take turns to reply.
//! - After `hang`, an owner answers only ARP and NDP. `refuse` makes a host refuse the traffic, and
//!   `deliver` makes it forward packets from another subnet to the node.
//! - `learn` inserts the MAC bindings of the given networks, and `age` deletes them.
//! - `crowd` adds so many localnet ports that a broadcast exceeds the resubmit limit.
//! - `noise 800` adds 800 unrelated broadcast requests per second.
//! - `churn 10` makes ovnkube replace the flows ten times per second.
//! - `fabric` adds a switch fabric that answers every request with its own MAC.
//! - `block4` is a pool of IPv4 addresses that move together.
//! - `agent expire` waits until a dead agent's steering flows are gone.

use std::time::Duration;

use neighsteer_tests::lab::{OvnVersion, Release};
use neighsteer_tests::twins::{Campaign, Case, Kind, Mode, Node, Summary, diagnose, judge};

#[test]
fn random_histories_show_no_regression() {
    let cases = [1, 3].map(Case::from_seed);
    let summary = assert_cases_pass(Release::V1_3, &[Mode::Auto, Mode::All], &cases);
    assert_eq!(
        summary.outcomes.len(),
        4,
        "each of the two cases should run in both modes"
    );
}

#[test]
fn no_regression_with_ovnkube_master() {
    assert_cases_pass(Release::V1_4, &[Mode::Auto], &[Case::from_seed(7)]);
}

#[test]
fn source_keeps_mac_from_request_with_ovnkube_master() {
    let cases = [
        "agent start; move a4 h1; ping a4 0; share a4 h2; send a4 h2 request-for-node; \
         leave a4 h1; wait 1; talk a4 0 2",
        "agent start; move a4 h1; proxy a4 h3; ping a4 0; send a4 h1 request-for-node; \
         wait 1; talk a4 0 2",
    ];
    assert_cases_pass(Release::V1_4, &[Mode::Auto], &cases.map(parse_case));
}

#[test]
fn no_regression_during_redirect() {
    let cases = [
        (
            "a swap and a move back",
            "agent start; move a4 h1; move b4 h2; ping a4 0,1; ping b4 0,1; \
          move a4 h2; move b4 h1; send a4 h2 announcement; send b4 h1 announcement; \
          ping a4 0,1; ping b4 0,1; \
          move a4 h1; send a4 h1 gratuitous-reply; ping a4 0,1",
        ),
        (
            "a gateway that moves while another address stays",
            "agent start; move a6 h1; ping a6 0,1; ping gateway6 0,1; \
          move gateway6 h2; send gateway6 h2 announcement; ping a6 0,1; ping gateway6 0,1; \
          replace-flows; \
          move gateway6 h3; send gateway6 h3 unicast-reply; ping gateway6 0,1; ping a6 0,1",
        ),
    ];
    let cases = cases.map(|(name, text)| Case {
        name: name.to_owned(),
        history: text.parse().unwrap(),
    });
    let summary = assert_cases_pass(Release::V1_3, &[Mode::Auto], &cases);
    assert!(
        summary
            .outcomes
            .iter()
            .any(|outcome| outcome.redirected_steps > 0),
        "\n{summary}"
    );
}

#[test]
fn concurrent_connections_are_not_delayed() {
    assert_no_regression(&[
        "udns 20; agent start; move a4 h1; ping a4 1-7 x2; move b4 h1; ping b4 1-20; \
         age b4 0-20; ping b4 0-5 x4; \
         move a6 h1; ping a6 1-12 x2",
    ]);
}

/// Covers a pool of 20 connections, a proxy that answers for another host, and a request that
/// claims the gateway's address.
#[test]
fn no_regression_with_pool_proxy_or_stray_request() {
    assert_no_regression(&[
        "agent start; move a4 h1; ping a4 1; ping a4 2 x20; move a6 h1; ping a6 1; proxy a6 h3; \
         ping a6 2; ping a6 0-3; \
         ping gateway6 1; stray gateway6 h3 unicast-request; ping gateway6 1-3",
    ]);
}

/// The first history leaves the old MAC on the source, and the second only on a follower. In the
/// third, that MAC has just replied to a probe.
#[test]
fn first_contact_loses_nothing_while_the_old_mac_is_probed() {
    assert_no_regression(&[
        "agent start; move a6 h1; ping a6 0,3; age a6 1,2; move a6 h2; \
         send a6 h2 unicast-request; ping a6 1",
        "agent start; move a6 h1; ping a6 0,3; age a6 0-2; move a6 h2; \
         send a6 h2 unicast-request; ping a6 1; move a6 h3; send a6 h3 unicast-reply; ping a6 0-2",
        "agent start; move a6 h1; ping a6 0,3; age a6 1,2; stray a6 h2 unicast-request; \
         move a6 h2; send a6 h2 unicast-request; ping a6 1",
    ]);
}

/// The host learns the sender's MAC, so healing probes that MAC while the NS are repeated.
#[test]
fn source_keeps_the_holder_although_another_host_repeats_a_unicast_ns() {
    let strays = "stray a6 h2 unicast-request; wait 1; ".repeat(4);
    assert_no_regression(&[&format!(
        "agent start; move a6 h1; ping a6 0-3; {strays} talk a6 0 10"
    )]);
}

/// Covers many addresses that move at once, a failover amid unrelated frames, and a switch fabric.
#[test]
fn no_regression_with_block_move_noise_or_fabric() {
    assert_no_regression(&[
        "agent start; move block4 h1; learn block4 0,1; move block4 h2; \
         send block4 h2 announcement; ping block4 0,1",
        "agent start; move a4 h1; ping a4 0,1; noise 800; move a4 h2; send a4 h2 announcement; \
         ping a4 0,1",
        "fabric; agent start; ping peer4 1 x2; talk peer4 2 2; ping peer6 0-3",
    ]);
}

#[test]
fn no_regression_with_churn_or_crowded_localnet() {
    assert_no_regression(&[
        "agent start; churn 10; wait 20; move a6 h1; ping a6 1-3; move a6 h2; \
         send a6 h2 announcement; ping a6 0-3",
        "crowd; agent start; send gateway4 h1 request-for-node; send gateway6 h1 request-for-node; \
         move a4 h1; ping a4 0-3; move a4 h2; send a4 h2 announcement; ping a4 0-3",
    ]);
}

#[test]
fn no_regression_after_steering_stops() {
    let histories = ["pause", "steer-off", "cleanup", "kill; agent expire"].map(|shutdown| {
        format!(
            "agent start; move a4 h1; ping a4 0-3; agent {shutdown}; move a6 h1; ping a6 1; \
             move a4 h2; send a4 h2 announcement; ping a4 0-3"
        )
    });
    assert_no_regression(&histories.each_ref().map(String::as_str));
}

#[test]
fn followers_see_failover_soon_after_agent_failure() {
    let cases = [
        "stop; wait 1",
        "kill; wait 5",
        "freeze; wait 5",
        "lose-database; wait 15",
        "lose-lock; wait 15",
    ]
    .map(|shutdown| {
        parse_case(&format!(
            "agent start; move a4 h1; learn a4 0-2; ping gateway6 0-3; agent {shutdown}; \
             move a4 h2; send a4 h2 announcement; move gateway6 h2; send gateway6 h2 announcement; \
             ping a4 0-3; ping gateway6 0-3"
        ))
    });
    assert_cases_pass(Release::V1_3, &[Mode::Auto], &cases);
}

#[test]
fn followers_learn_new_mac_from_multicast_ns() {
    assert_no_regression(&[
        "agent start; move a6 h1; ping a6 0-3; age a6 0; move a6 h2; \
         send a6 h2 request-for-node; ping a6 1",
        "agent start; move a6 h1; ping a6 0; move a6 h2; send a6 h2 request-for-node; ping a6 2",
        "agent start; move a6 h1; ping a6 0-2; age a6 0,1; move a6 h2; \
         send a6 h2 request-for-other; ping a6 2",
    ]);
}

#[test]
fn announcements_reach_followers_after_crash_with_crowded_localnet() {
    assert_no_regression(&[
        "crowd; agent start; move a6 h1; ping a6 0-3; agent kill; agent expire; move a6 h2; \
         send a6 h2 announcement; ping a6 0-3",
    ]);
}

#[test]
fn follower_recovers_from_silent_move_within_seconds() {
    assert_no_regression(&[
        "agent start; move a4 h1; ping a4 0; age a4 2; move a4 h2; talk a4 2 5; \
         move peer6 h3; talk peer6 1 5",
    ]);
}

#[test]
fn move_after_a_hang_or_a_lost_upstream_heals_in_five_seconds() {
    assert_moves_heal_within(
        Duration::from_secs(5),
        "agent start; move a6 h1; ping a6 0,1; hang a6 h1; talk a6 0,1 3; move a6 h2; \
         talk a6 0,1 5; \
         ping gateway4 1; hang gateway4 h1; talk gateway4 1 3; move gateway4 h3; talk gateway4 1 5",
    );
}

#[test]
fn move_heals_in_five_seconds_although_the_former_holder_refuses_the_traffic() {
    assert_moves_heal_within(
        Duration::from_secs(5),
        "agent start; move a4 h1; ping a4 1; refuse a4 h1 resets; move a4 h2; talk a4 1 5; \
         ping gateway6 0,2; refuse gateway6 h1 icmp-errors; move gateway6 h3; talk gateway6 0,2 5",
    );
}

#[test]
fn changed_virtual_mac_heals_in_half_a_minute() {
    assert_moves_heal_within(
        Duration::from_secs(35),
        "agent start; move gateway4 h1 virtual-mac; ping gateway4 0,1; talk gateway4 0,1 2; \
         move gateway4 h3 second-virtual-mac; talk gateway4 0,1 35",
    );
}

#[test]
fn no_regression_if_the_former_gateway_still_delivers() {
    assert_no_regression(&[
        "agent start; deliver gateway6 h1; ping gateway6 1; move gateway6 h3; talk gateway6 1 5",
    ]);
}

#[test]
fn host_gets_its_traffic_back_from_a_proxy_that_stood_in() {
    let absence = |address: &str, refusal: &str| {
        format!(
            "move {address} h1; ping {address} 0,1; leave {address} h1; proxy {address} h3; \
             refuse {address} h3 {refusal}; talk {address} 0,1 3; \
             move {address} h1; talk {address} 0,1 4"
        )
    };
    let absences = [absence("a4", "icmp-errors"), absence("a6", "resets")];
    let history = format!("agent start; {}", absences.join("; "));
    assert_moves_heal_within(Duration::from_secs(3), &history);
}

#[test]
fn former_holder_that_still_replies_costs_the_host_nothing() {
    let case = parse_case(
        "agent start; ping gateway4 1,host; share gateway4 h3; hang gateway4 h1; \
         miss gateway4 h3 1; talk gateway4 1,host 4; \
         move a6 h1; ping a6 1,host; share a6 h2; hang a6 h1; send a6 h2 request-for-node; \
         talk a6 1,host 7",
    );
    assert_cases_pass(Release::V1_4, &[Mode::Auto, Mode::Heal], &[case]);
}

#[test]
fn row_from_a_repair_costs_nothing_after_the_next_holders_request() {
    let case = parse_case(
        "move b6 h1; agent start; talk b6 1,2,host 8; age b6 0,3; move b6 h3; ping b6 2,host; \
         move b6 h2; send b6 h2 unicast-request; ping b6 3,host",
    );
    assert_cases_pass(Release::V1_3, &[Mode::Heal], &[case]);
}

#[test]
fn start_after_a_missed_announcement_spreads_no_former_holder() {
    assert_no_regression(&[
        "move a4 h1; ping a4 0-3,host; share a4 h2; hang a4 h1; miss a4 h2 0; agent start; \
         talk a4 1-3 5",
    ]);
}

#[test]
fn former_holder_that_answers_traffic_does_not_overrule_an_announcement() {
    let case = parse_case(
        "agent start; move a4 h1; talk a4 0-3,host 2; share a4 h2; hang a4 h2; hang a4 h1; \
         refuse a4 h1 wrong-answers; miss a4 h2 0,1; talk a4 0-3 15; share a4 h2; talk a4 0-3 5",
    );
    assert_cases_pass(Release::V1_3, &[Mode::Heal], &[case]);
}

#[test]
fn rare_sender_loses_only_its_first_packet_to_a_replaced_server() {
    assert_no_regression(&[
        "agent start; move a6 h1; ping a6 0; wait 3; move a6 h2; age a6 1; query a6 1 3",
    ]);
}

#[test]
fn rare_sender_loses_only_its_first_packet_when_a_server_is_replaced_twice() {
    assert_no_regression(&[
        "agent start; move a6 h1; ping a6 0; wait 3; move a6 h2; age a6 1; query a6 1 2; \
         move a6 h1; send a6 h1 announcement; ping a6 0; wait 3; move a6 h3; age a6 1; query a6 1 2",
    ]);
}

/// The steps after the announcement let the agent verify `h4`, and end before that decision expires.
#[test]
fn rare_sender_loses_only_its_first_packet_right_after_an_earlier_move() {
    assert_no_regression(&[
        "agent start; ping peer6 2; age peer6 0-3; move peer6 h4; send peer6 h4 announcement; \
         age peer6 1; age peer6 2; age peer6 3; move peer6 h3; age peer6 2; query peer6 2 2",
    ]);
}

/// The agent reads the eBPF counters every 2 s, and finds the hung MAC's reply to its own probe there.
#[test]
fn static_bindings_do_not_return_to_a_hung_mac() {
    let failover = |peer| {
        format!(
            "talk {peer} 1,host 1; share {peer} h1; hang {peer} h2; \
             send {peer} h1 request-for-node; talk {peer} 1,host 5"
        )
    };
    let failovers = ["peer4", "peer6"].map(failover).join("; ");
    assert_no_regression(&[&format!("agent start; {failovers}")]);
}

/// Asserts that the history shows no regression, and that with the agent each `talk` that directly
/// follows a `move` gets replies within `limit`.
fn assert_moves_heal_within(limit: Duration, history: &str) {
    let summary = assert_cases_pass(Release::V1_3, &[Mode::Auto], &[parse_case(history)]);
    let outcome = &summary.outcomes[0];
    let is_healed = |outage: &Option<Duration>| outage.is_some_and(|outage| outage <= limit);
    assert!(
        !outcome.outages.is_empty() && outcome.outages.iter().all(is_healed),
        "outages: {:?}\n{}",
        outcome.outages,
        outcome.table
    );
}

fn assert_no_regression(histories: &[&str]) {
    let cases: Vec<_> = histories.iter().copied().map(parse_case).collect();
    assert_cases_pass(Release::V1_3, &[Mode::Auto], &cases);
}

fn parse_case(text: &str) -> Case {
    Case {
        name: text.to_owned(),
        history: text.parse().unwrap(),
    }
}

/// Replays each case in each agent mode, and asserts that they all pass. `ovnkube` selects the
/// OVN-Kubernetes release to imitate, where `Master` is its development branch.
fn assert_cases_pass(ovnkube: Release, modes: &[Mode], cases: &[Case]) -> Summary {
    let campaign = Campaign {
        version: OvnVersion::newest(),
        ovnkube,
        modes: modes.to_vec(),
        jobs: 1,
        shrink_timeout: Duration::ZERO,
    };
    let summary = campaign
        .run(cases, |outcome| println!("{outcome}"))
        .unwrap();
    assert!(summary.passes(), "\n{summary}");
    summary
}

/// Checks the comparison itself: a run in which the routers miss a move must be reported as a loss
/// of reachability.
#[test]
fn judge_detects_missed_announcement() {
    let history_with = |frame_kind| {
        let text = format!("move a4 h1; ping a4 1; move a4 h2; send a4 h2 {frame_kind}; ping a4 1");
        text.parse().unwrap()
    };
    let mut node = Node::start(OvnVersion::V25_03, Mode::NoAgent).unwrap();
    let announced_history = history_with("announcement");
    let baseline = node.play(&announced_history).unwrap();
    // An ARP probe carries no sender address, so the routers learn nothing from it.
    let missed = node.play(&history_with("probe")).unwrap();
    let verdict = judge(&announced_history, &baseline, &missed);
    let kinds: Vec<_> = verdict
        .differences
        .iter()
        .map(|difference| difference.kind)
        .collect();
    assert_eq!(kinds, [Kind::Reachability], "{baseline:#?}\n{missed:#?}");
}

#[test]
fn diagnoses_match_ping_results() {
    let campaign = Campaign {
        version: OvnVersion::newest(),
        ovnkube: Release::V1_3,
        modes: Vec::new(),
        jobs: 1,
        shrink_timeout: Duration::ZERO,
    };
    let cases = [
        "agent start; move a4 h2; ping a4 1; leave a4 h2; ping a4 1",
        "agent start; move a6 h2; send a6 h2 announcement; ping a6 1; move a6 h3; \
         send a6 h3 announcement; \
         send a6 h3 unicast-reply; move a6 h4; send a6 h4 announcement; ping a6 0,1",
        "agent start; move a6 h2 virtual-mac; send a6 h2 announcement; wait 3; \
         send a6 h2 announcement; ping a6 2",
        "agent start; move a4 h2; balance a4 h3; ping a4 1; ping a4 2; age a4 0,1,2; \
         ping a4 1,2; ping a4 3",
    ];
    let cases = cases.map(parse_case);
    // The callback is empty, because only the final report is checked.
    let report = campaign.diagnose(Mode::Auto, &cases, |_, _| {}).unwrap();
    assert_eq!(report.false_diagnoses, []);
    let [passed, failed, _inconclusive] = report.why_runs_by_exit_code;
    assert!(passed >= 2 && failed >= 1, "{report}");
}

/// Only the node's kernel still has the gateway's old MAC cached. `why` reports that, and no
/// incident may follow from it.
#[test]
fn blocked_connections_raise_no_incident_if_only_the_host_has_an_old_mac() {
    let history = "agent start; send gateway6 h1 unicast-request; move gateway6 h2; \
                   send gateway6 h2 no-override; \
                   age gateway6 0-3; ping gateway6 3; connect gateway6 1 5; ping gateway6 0-3";
    let mut node = Node::start(OvnVersion::newest(), Mode::Observe).unwrap();
    let report = diagnose(&mut node, &history.parse().unwrap()).unwrap();
    let [passed, failed, inconclusive] = report.why_runs_by_exit_code;
    assert_eq!(report.false_diagnoses, []);
    assert_eq!([passed, failed, inconclusive], [1, 1, 0], "{report}");
}
