//! Plays a few event histories on twin labs, with and without the agent, and compares the results.
//! `cargo xtask twins` plays hundreds.

use std::time::Duration;

use neighsteer_tests::lab::{OvnVersion, Release};
use neighsteer_tests::twins::{Campaign, Case, Kind, Mode, Node, Summary, diagnose, judge};

#[test]
fn no_pod_reaches_less_or_later_and_the_node_sends_no_more_requests() {
    let cases = [1, 3].map(Case::from_seed);
    let summary = play(Release::LATEST, &[Mode::Auto, Mode::All], &cases);
    assert_eq!(summary.outcomes.len(), 4);
}

#[test]
fn on_masters_bridge_no_pod_reaches_less_or_later() {
    play(Release::Master, &[Mode::Auto], &[Case::from_seed(7)]);
}

#[test]
fn on_masters_bridge_the_source_keeps_the_mac_of_a_request_for_the_node() {
    let cases = [
        "agent start; move a4 h1; ping a4 0; share a4 h2; send a4 h2 request-for-node; \
         leave a4 h1; wait 1; talk a4 0 2",
        "agent start; move a4 h1; proxy a4 h3; ping a4 0; send a4 h1 request-for-node; \
         wait 1; talk a4 0 2",
    ];
    play(Release::Master, &[Mode::Auto], &cases.map(parse_case));
}

#[test]
fn no_pod_reaches_less_during_a_redirect() {
    let cases = [
        (
            "a swap and a move back",
            "agent start; move a4 h1; move b4 h2; ping a4 0,1; ping b4 0,1; \
          move a4 h2; move b4 h1; send a4 h2 announcement; send b4 h1 announcement; \
          ping a4 0,1; ping b4 0,1; \
          move a4 h1; send a4 h1 gratuitous-reply; ping a4 0,1",
        ),
        (
            "a gateway that leaves a host behind",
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
    let summary = play(Release::LATEST, &[Mode::Auto], &cases);
    assert!(
        summary
            .outcomes
            .iter()
            .any(|outcome| outcome.redirected_steps > 0),
        "\n{summary}"
    );
}

#[test]
fn no_connection_waits_longer_when_many_start_together() {
    assert_no_difference(&[
        "udns 20; agent start; move a4 h1; ping a4 1-7 x2; move b4 h1; ping b4 1-20; \
         age b4 0-20; ping b4 0-5 x4; \
         move a6 h1; ping a6 1-12 x2",
    ]);
}

#[test]
fn no_pod_reaches_less_with_a_pool_a_second_responder_or_a_stray_request() {
    assert_no_difference(&[
        "agent start; move a4 h1; ping a4 1; ping a4 2 x20; move a6 h1; ping a6 1; proxy a6 h3; \
         ping a6 2; ping a6 0-3; \
         ping gateway6 1; stray gateway6 h3 unicast-request; ping gateway6 1-3",
    ]);
}

#[test]
fn no_pod_reaches_less_when_a_block_moves_on_a_noisy_wire_or_behind_a_fabric() {
    assert_no_difference(&[
        "agent start; move block4 h1; learn block4 0,1; move block4 h2; \
         send block4 h2 announcement; ping block4 0,1",
        "agent start; move a4 h1; ping a4 0,1; noise 800; move a4 h2; send a4 h2 announcement; \
         ping a4 0,1",
        "fabric; agent start; ping peer4 1 x2; talk peer4 2 2; ping peer6 0-3",
    ]);
}

#[test]
fn no_pod_reaches_less_under_churn_or_beside_a_crowded_localnet() {
    assert_no_difference(&[
        "agent start; churn 10; wait 20; move a6 h1; ping a6 1-3; move a6 h2; \
         send a6 h2 announcement; ping a6 0-3",
        "crowd; agent start; send gateway4 h1 request-for-node; send gateway6 h1 request-for-node; \
         move a4 h1; ping a4 0-3; move a4 h2; send a4 h2 announcement; ping a4 0-3",
    ]);
}

#[test]
fn no_pod_reaches_less_after_the_agent_has_left() {
    let histories = ["pause", "steer-off", "cleanup", "kill; agent expire"].map(|leave| {
        format!(
            "agent start; move a4 h1; ping a4 0-3; agent {leave}; move a6 h1; ping a6 1; \
             move a4 h2; send a4 h2 announcement; ping a4 0-3"
        )
    });
    assert_no_difference(&histories.each_ref().map(String::as_str));
}

#[test]
fn followers_follow_a_failover_soon_after_the_agent_has_stopped_crashed_frozen_or_lost_its_database()
 {
    let cases = [
        "stop; wait 1",
        "kill; wait 5",
        "freeze; wait 5",
        "lose-database; wait 15",
        "lose-lock; wait 15",
    ]
    .map(|leave| {
        parse_case(&format!(
            "agent start; move a4 h1; learn a4 0-2; ping gateway6 0-3; agent {leave}; \
             move a4 h2; send a4 h2 announcement; move gateway6 h2; send gateway6 h2 announcement; \
             ping a4 0-3; ping gateway6 0-3"
        ))
    });
    play(Release::LATEST, &[Mode::Auto], &cases);
}

#[test]
fn followers_learn_a_changed_mac_from_a_multicast_ns_for_the_node() {
    assert_no_difference(&[
        "agent start; move a6 h1; ping a6 0-3; age a6 0; move a6 h2; \
         send a6 h2 request-for-node; ping a6 1",
        "agent start; move a6 h1; ping a6 0; move a6 h2; send a6 h2 request-for-node; ping a6 2",
    ]);
}

#[test]
fn beside_a_crowded_localnet_followers_get_announcements_after_the_agent_has_died() {
    assert_no_difference(&[
        "crowd; agent start; move a6 h1; ping a6 0-3; agent kill; agent expire; move a6 h2; \
         send a6 h2 announcement; ping a6 0-3",
    ]);
}

#[test]
fn a_silent_move_costs_a_follower_seconds_by_the_shared_lookup_or_a_static_binding() {
    assert_no_difference(&[
        "agent start; move a4 h1; ping a4 0; age a4 2; move a4 h2; talk a4 2 5; \
         move peer6 h3; talk peer6 1 5",
    ]);
}

fn assert_no_difference(histories: &[&str]) {
    let cases: Vec<_> = histories.iter().copied().map(parse_case).collect();
    play(Release::LATEST, &[Mode::Auto], &cases);
}

fn parse_case(text: &str) -> Case {
    Case {
        name: text.to_owned(),
        history: text.parse().unwrap(),
    }
}

/// Plays cases that must pass.
fn play(ovnkube: Release, modes: &[Mode], cases: &[Case]) -> Summary {
    let campaign = Campaign {
        version: OvnVersion::newest(),
        ovnkube,
        modes: modes.to_vec(),
        jobs: 1,
        shrink: Duration::ZERO,
    };
    let summary = campaign
        .run(cases, |outcome| println!("{outcome}"))
        .unwrap();
    assert!(summary.passes(), "\n{summary}");
    summary
}

#[test]
fn a_lab_that_misses_an_announcement_is_told_from_one_that_gets_it() {
    let history = |form| {
        let text = format!("move a4 h1; ping a4 1; move a4 h2; send a4 h2 {form}; ping a4 1");
        text.parse().unwrap()
    };
    let mut node = Node::start(OvnVersion::V25_03, Mode::NoAgent).unwrap();
    let announced = history("announcement");
    let usual = node.play(&announced).unwrap();
    // A probe has no sender address to learn.
    let missed = node.play(&history("probe")).unwrap();
    let verdict = judge(&announced, &usual, &missed);
    let kinds: Vec<_> = verdict
        .differences
        .iter()
        .map(|difference| difference.kind)
        .collect();
    assert_eq!(kinds, [Kind::Reach], "{usual:#?}\n{missed:#?}");
}

#[test]
fn why_and_the_incidents_agree_with_the_pings() {
    let campaign = Campaign {
        version: OvnVersion::newest(),
        ovnkube: Release::LATEST,
        modes: Vec::new(),
        jobs: 1,
        shrink: Duration::ZERO,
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
    let found = campaign.diagnose(Mode::Auto, &cases, |_, _| {}).unwrap();
    assert_eq!(found.false_diagnoses, []);
    assert!(found.answers[0] >= 2 && found.answers[1] >= 1, "{found}");
}

/// Only the host still has the gateway's former MAC, so the probe ends with requests that get no reply.
#[test]
fn blocked_connections_are_no_incident_after_why_has_probed_a_former_mac() {
    let history = "agent start; send gateway6 h1 unicast-request; move gateway6 h2; \
                   send gateway6 h2 no-override; \
                   age gateway6 0-3; ping gateway6 3; connect gateway6 1 5; ping gateway6 0-3";
    let mut node = Node::start(OvnVersion::newest(), Mode::Observe).unwrap();
    let found = diagnose(&mut node, &history.parse().unwrap()).unwrap();
    assert_eq!(found.answers, [2, 0, 0], "{found}");
}
