//! Tests `judge`, which compares a lab with the agent to a baseline lab, on synthetic records.
//!
//! Histories use the syntax in `text.rs`. For example, `move a4 h2; ping a4 1` moves the IPv4
//! address `a4` to host 2 and then pings it from network 1. Pairs such as `[H2, H1]` give the value
//! without the agent and then with it. A *pool* is several connections opened at once. A `talk` step
//! pings continuously, and `stray` sends a frame from a host that does not own the address.
//! Pings are retried every second, so a reply after 1,005 ms means one retry.
//!
//! `peer4` is another node's address. `fabric` makes the network answer for the hosts, and
//! `threshold 5` lets rows expire after 5 s. `share` gives an address a second owner, and in a
//! `dispute` another host and the owner announce it in turn.
//!
//! The *source* is the default network's router, a *follower* is a UDN's router, and a *row* is a
//! router's MAC binding. A difference is *excused* if a known limitation (`Limit`) explains it.

mod records;

use std::time::Duration;

use self::records::Twins;
use super::{Kind, Limit, judge};
use crate::twins::history::Host;

const LOST: Option<u64> = None;

// The host that a row points at: `h1` or `h2` in a history.
const H1: Option<Host> = Some(Host(1));
const H2: Option<Host> = Some(Host(2));
const NO_ROW: Option<Host> = None;

const NO_DIFFERENCE: (Vec<Kind>, Vec<Limit>) = (Vec::new(), Vec::new());

fn differs(kind: Kind) -> (Vec<Kind>, Vec<Limit>) {
    (vec![kind], Vec::new())
}

fn excused_by(limit: Limit) -> (Vec<Kind>, Vec<Limit>) {
    (Vec::new(), vec![limit])
}

fn ping() -> Twins {
    Twins::parse("agent start; move a4 h1; ping a4 1")
}

/// Builds records in which, only with the agent, network 1 loses its ping because its row still
/// points at host 1.
fn stale_row(text: &str) -> Twins {
    let twins = Twins::parse(text).reply_ms([Some(5), LOST]);
    twins.source_row([H2, H2]).follower_row([H2, H1])
}

#[test]
fn loss_or_retry_is_reported_only_if_worse_than_baseline() {
    for (replies, expected) in [
        ([Some(30), LOST], differs(Kind::Reachability)),
        ([Some(30), Some(530)], differs(Kind::Reachability)),
        ([Some(30), Some(300)], NO_DIFFERENCE),
        ([Some(1030), Some(1100)], NO_DIFFERENCE),
        ([LOST, Some(2030)], NO_DIFFERENCE),
        ([LOST, LOST], NO_DIFFERENCE),
    ] {
        assert_eq!(ping().reply_ms(replies).verdict(), expected, "{replies:?}");
    }
}

#[test]
fn connections_are_compared_regardless_of_order() {
    let verdict = |first, second| ping().connection(first).connection(second).verdict();
    let fast = Some(30);
    let retried = Some(1030);
    assert_eq!(
        verdict([fast, fast], [fast, retried]),
        differs(Kind::Reachability)
    );
    assert_eq!(
        verdict([fast, fast], [retried, LOST]),
        differs(Kind::Reachability)
    );
    assert_eq!(verdict([fast, retried], [retried, fast]), NO_DIFFERENCE);
}

#[test]
fn peer_move_behind_fabric_does_not_excuse_loss() {
    let twins = Twins::parse("fabric; agent start; move peer4 h3; ping peer4 1");
    assert_eq!(
        twins.reply_ms([Some(5), LOST]).verdict(),
        differs(Kind::Reachability)
    );
}

#[test]
fn cpu_stall_excuses_delay_but_not_retry() {
    let verdict = |reply| {
        ping()
            .reply_ms([Some(30), Some(reply)])
            .stall_ms(5000)
            .verdict()
    };
    assert_eq!(verdict(700), NO_DIFFERENCE);
    assert_eq!(verdict(1030), differs(Kind::Reachability));
}

#[test]
fn talk_tolerates_up_to_two_extra_lost_pings() {
    let talk = Twins::parse("agent start; move a4 h1; talk a4 1 1").reply_ms([Some(5), Some(5)]);
    let talk = talk
        .reply_ms([Some(5), LOST])
        .reply_ms([Some(5), Some(900)]);
    assert_eq!(talk.verdict(), NO_DIFFERENCE);
    assert_eq!(
        talk.reply_ms([Some(5), LOST]).verdict(),
        differs(Kind::Reachability)
    );
}

#[test]
fn extra_requests_are_only_tolerated_with_ovn_timers() {
    assert_eq!(ping().requests([1, 2]).verdict(), differs(Kind::Requests));
    assert_eq!(ping().requests([2, 1]).verdict(), NO_DIFFERENCE);
    let wait_with_requests =
        |requests| Twins::parse("threshold 5; agent start; wait 7").requests(requests);
    assert_eq!(wait_with_requests([10, 14]).verdict(), NO_DIFFERENCE);
    assert_eq!(
        wait_with_requests([10, 40]).verdict(),
        differs(Kind::Requests)
    );
}

#[test]
fn pool_retry_is_only_excused_in_on_demand_mode() {
    let pool = |size: usize, last_reply| {
        ping()
            .connections(size - 1, [Some(5), Some(30)])
            .connection([Some(5), last_reply])
            .source_row([H1, H1])
            .follower_row([H1, NO_ROW])
    };
    assert_eq!(pool(5, Some(1005)).verdict(), differs(Kind::Reachability));
    assert_eq!(
        pool(5, Some(1005)).mirrors_on_demand().verdict(),
        excused_by(Limit::OnDemand)
    );
    assert_eq!(
        pool(5, LOST).mirrors_on_demand().verdict(),
        differs(Kind::Reachability)
    );
    assert_eq!(
        pool(4, Some(1005)).mirrors_on_demand().verdict(),
        differs(Kind::Reachability)
    );
}

#[test]
fn request_from_new_mac_excuses_up_to_three_probes() {
    for (frame, requests, expected) in [
        ("h2 unicast-request", 3, excused_by(Limit::OldMacProbes)),
        ("h2 unicast-request", 4, differs(Kind::Requests)),
        ("h1 unicast-request", 1, differs(Kind::Requests)),
        ("h2 announcement", 1, differs(Kind::Requests)),
    ] {
        let twins = Twins::parse(&format!("agent start; stray a4 {frame}"))
            .source_row([H1, H1])
            .follower_row([H1, H1]);
        assert_eq!(twins.requests([0, requests]).verdict(), expected, "{frame}");
    }
}

#[test]
fn stray_or_proxy_mac_is_not_treated_as_silent_move() {
    for step in ["stray a4 h1 request-for-node", "proxy a4 h1"] {
        let twins = stale_row(&format!(
            "agent start; move a4 h2; send a4 h2 announcement; {step}; ping a4 1"
        ));
        assert_eq!(
            twins
                .source_row([H1, H1])
                .follower_row([NO_ROW, H1])
                .verdict(),
            differs(Kind::Reachability)
        );
    }
}

#[test]
fn on_demand_mode_allows_one_request_per_missing_row() {
    let resolved = |requests| {
        let twins = ping()
            .reply_ms([Some(5), Some(30)])
            .source_row([H1, H1])
            .follower_row([H1, NO_ROW]);
        twins.requests([0, requests])
    };
    assert_eq!(
        resolved(1).mirrors_on_demand().verdict(),
        excused_by(Limit::OnDemand)
    );
    assert_eq!(
        resolved(2).mirrors_on_demand().verdict(),
        differs(Kind::Requests)
    );
    assert_eq!(resolved(1).verdict(), differs(Kind::Requests));
}

#[test]
fn missed_failover_is_not_excused_after_restart() {
    let failover = "agent start; agent kill; move a4 h2; send a4 h2 announcement";
    let dead = stale_row(&format!("{failover}; ping a4 1"));
    assert_eq!(dead.verdict(), excused_by(Limit::AgentDead));
    let restarted = stale_row(&format!("{failover}; agent start; ping a4 1"));
    assert_eq!(restarted.verdict(), differs(Kind::Reachability));
}

#[test]
fn follower_must_resolve_without_running_agent() {
    let verdict = |owner| {
        let twins = Twins::parse(&format!(
            "agent start; agent kill; move a4 {owner}; ping a4 1"
        ));
        twins
            .reply_ms([Some(5), LOST])
            .starting_at_second(4)
            .requests([1, 1])
            .verdict()
    };
    assert_eq!(verdict("h1"), differs(Kind::Reachability));
    assert_eq!(verdict("h1 broadcast-replies"), differs(Kind::Reachability));
}

#[test]
fn stale_copy_is_excused_unless_baseline_source_is_correct() {
    let moved = || stale_row("agent start; move a4 h2; send a4 h2 request-for-node; ping a4 1");
    let copied = moved().source_row([H1, H1]).follower_row([NO_ROW, H1]);
    assert_eq!(copied.verdict(), excused_by(Limit::SilentMove));
    assert_eq!(
        copied.mirrors_on_demand().verdict(),
        differs(Kind::Reachability)
    );
    let copy_outlives_source_row = moved()
        .source_row([NO_ROW, NO_ROW])
        .follower_row([NO_ROW, H1]);
    assert_eq!(
        copy_outlives_source_row.verdict(),
        excused_by(Limit::SilentMove)
    );
    let correct_baseline = moved().source_row([H2, H1]).follower_row([NO_ROW, H1]);
    assert_eq!(correct_baseline.verdict(), differs(Kind::Reachability));
}

#[test]
fn stale_static_binding_only_excuses_unannounced_move() {
    let moved = |step| {
        stale_row(&format!("agent start; move peer4 h3; {step}; ping peer4 1"))
            .follower_row([H2, NO_ROW])
    };
    let verdict = |step, host| moved(step).static_binding(host).verdict();
    assert_eq!(verdict("wait 1", Host(2)), excused_by(Limit::StaticBinding));
    assert_eq!(verdict("wait 1", Host(3)), differs(Kind::Reachability));
    assert_eq!(
        verdict("send peer4 h3 announcement", Host(2)),
        differs(Kind::Reachability)
    );
}

#[test]
fn stray_mac_is_excused_until_orphaned_lookup_expires() {
    let verdict = |step, seconds| {
        let text = format!(
            "agent start; move a4 h2; send a4 h2 announcement; {step}; stray a4 h1 request-for-node; ping a4 1"
        );
        stale_row(&text)
            .shared_lookup()
            .source_row([H1, H1])
            .follower_row([H2, NO_ROW])
            .starting_at_second(seconds)
            .verdict()
    };
    assert_eq!(verdict("agent kill", 1), excused_by(Limit::AgentDead));
    assert_eq!(verdict("agent stop", 1), differs(Kind::Reachability));
    assert_eq!(verdict("agent kill", 40), differs(Kind::Reachability));
    assert_eq!(verdict("wait 1", 1), differs(Kind::Reachability));
}

#[test]
fn silent_move_excuses_three_seconds_whatever_linux_loses() {
    let verdict = |frame: &str, lost| {
        Twins::parse(&format!("agent start; move a4 h2; {frame}talk a4 1 9"))
            .stream(200, 45, lost)
            .follower_row([H2, H1])
            .linux_replies(&[false; 9])
            .verdict()
    };
    assert_eq!(verdict("", 15), excused_by(Limit::SilentMove));
    assert_eq!(verdict("", 20), differs(Kind::Reachability));
    assert_eq!(
        verdict("send a4 h2 announcement; ", 5),
        differs(Kind::Reachability)
    );
}

#[test]
fn longer_loss_to_a_mac_that_replies_counts_unless_linux_has_it_too() {
    for fault in ["proxy a4 h1", "share a4 h1; hang a4 h1"] {
        let verdict = |linux: &[bool]| {
            Twins::parse(&format!("agent start; move a4 h2; {fault}; talk a4 1 9"))
                .stream(200, 45, 45)
                .follower_row([H2, H1])
                .linux_replies(linux)
                .verdict()
        };
        assert_eq!(verdict(&[false; 9]), excused_by(Limit::AsLinux));
        assert_eq!(verdict(&[true; 9]), differs(Kind::Reachability));
        assert_eq!(verdict(&[false, true]), differs(Kind::Reachability));
    }
}

#[test]
fn rare_sender_may_lose_only_its_first_packet() {
    let verdict = |lost| {
        Twins::parse("agent start; move a4 h2; query a4 1 3")
            .stream(5000, 3, lost)
            .follower_row([NO_ROW, H1])
            .verdict()
    };
    assert_eq!(verdict(1), excused_by(Limit::SilentMove));
    assert_eq!(verdict(2), differs(Kind::Reachability));
}

#[test]
fn outage_lasts_until_no_more_pings_are_lost() {
    let outages = |replies: &[Option<u64>]| {
        let talk = Twins::parse("move a4 h1; talk a4 1 1").starting_at_second(1);
        let twins = replies
            .iter()
            .fold(talk, |twins, reply| twins.reply_ms([LOST, *reply]));
        twins.with.outages(&twins.history)
    };
    assert_eq!(
        outages(&[Some(5), LOST, Some(405), Some(605)]),
        [Some(Duration::from_millis(1405))]
    );
    assert_eq!(outages(&[Some(5), LOST]), [None]);
}

#[test]
fn departed_co_owner_does_not_excuse_loss() {
    let twins = stale_row(
        "agent start; move a4 h1; share a4 h2; leave a4 h1; send a4 h2 announcement; ping a4 1",
    );
    assert_eq!(twins.verdict(), differs(Kind::Reachability));
}

#[test]
fn silent_move_is_excused_until_expiry_or_source_update() {
    let moved = || {
        stale_row("threshold 5; agent start; move a4 h2; send a4 h2 request-for-node; ping a4 1")
            .shared_lookup()
    };
    assert_eq!(
        moved()
            .source_row([H1, H1])
            .follower_row([NO_ROW, NO_ROW])
            .starting_at_second(7)
            .verdict(),
        excused_by(Limit::SilentMove)
    );
    assert_eq!(
        moved()
            .source_row([H1, H1])
            .follower_row([NO_ROW, NO_ROW])
            .starting_at_second(8)
            .verdict(),
        differs(Kind::Reachability)
    );
    assert_eq!(
        moved()
            .source_row([H1, H2])
            .follower_row([NO_ROW, H1])
            .verdict(),
        differs(Kind::Reachability)
    );
}

#[test]
fn source_loss_is_judged_against_control_run() {
    let twins = stale_row("agent start; move a4 h2; agent kill; ping a4 0,1").shared_lookup();
    let mut twins = twins
        .source_row([H1, H1])
        .follower_row([NO_ROW, NO_ROW])
        .copy_ping_results_to_source();
    let (kinds, _limits) = twins.verdict();
    assert_eq!(kinds, [Kind::Reachability]);
    // The control run repeats the history without the follower's ping.
    let control = judge(&twins.history, &twins.without, &twins.with)
        .control
        .unwrap();
    assert_eq!(
        control.modified_history(&twins.history).to_string(),
        "agent start; move a4 h2; agent kill; ping a4 0"
    );

    // The source's loss counts against the agent only if the control run gets a reply.
    let answered = twins.without.clone();
    let lost = twins.with.clone();
    control.attach_results(&mut twins.without, &twins.history, &answered);
    let (kinds, _limits) = twins.verdict();
    assert_eq!(kinds, [Kind::Reachability]);
    control.attach_results(&mut twins.without, &twins.history, &lost);
    assert_eq!(twins.verdict(), excused_by(Limit::SilentMove));
}

#[test]
fn host_loss_is_judged_against_control_run_if_source_has_no_row() {
    let mut twins = Twins::parse("agent start; agent stop; move peer4 h3; ping peer4 1,host")
        .reply_ms([Some(5), Some(2005)])
        .follower_row([H2, H2])
        .sent_by_host()
        .reply_ms([Some(5), Some(2005)])
        .static_binding(Host(2));
    let control = judge(&twins.history, &twins.without, &twins.with)
        .control
        .unwrap();
    assert_eq!(
        control.modified_history(&twins.history).to_string(),
        "agent start; agent stop; move peer4 h3; ping peer4 host"
    );

    let answered = twins.without.clone();
    let lost = twins.with.clone();
    control.attach_results(&mut twins.without, &twins.history, &answered);
    assert_eq!(twins.verdict().0, [Kind::Reachability]);
    control.attach_results(&mut twins.without, &twins.history, &lost);
    assert_eq!(twins.verdict(), excused_by(Limit::StaticBinding));
}

#[test]
fn pool_may_retry_once_after_shared_lookup_is_removed() {
    for (step, reply, expected) in [
        // Pausing removes the shared lookup, so the follower has to resolve the neighbour itself.
        ("agent pause", 1005, excused_by(Limit::AgentLeft)),
        ("agent pause", 2005, differs(Kind::Reachability)),
        ("agent stop", 1005, excused_by(Limit::AgentLeft)),
        ("agent kill", 1005, differs(Kind::Reachability)),
        ("wait 1", 1005, differs(Kind::Reachability)),
    ] {
        let twins = Twins::parse(&format!("agent start; move a4 h1; {step}; ping a4 1 x5"));
        let twins = twins.connections(4, [Some(5), Some(5)]);
        let twins = twins.connection([Some(5), Some(reply)]).shared_lookup();
        assert_eq!(
            twins
                .source_row([H1, H1])
                .follower_row([H1, NO_ROW])
                .verdict(),
            expected,
            "{step}"
        );
    }
}

#[test]
fn dispute_does_not_excuse_retry() {
    let twins = Twins::parse("agent start; move a4 h2; dispute a4 h1 1; ping a4 1");
    let twins = twins
        .reply_ms([Some(5), Some(1005)])
        .source_row([H2, H2])
        .follower_row([H2, H1]);
    assert_eq!(twins.verdict(), differs(Kind::Reachability));
}

#[test]
fn loss_after_kill_is_excused_until_lease_expires() {
    let verdict = |seconds, reply| {
        let twins = Twins::parse("agent start; move a4 h1; agent kill; ping a4 1");
        twins
            .starting_at_second(seconds)
            .reply_ms([Some(5), reply])
            .verdict()
    };
    assert_eq!(verdict(0, LOST), excused_by(Limit::AgentDead));
    assert_eq!(verdict(3, Some(1005)), excused_by(Limit::AgentDead));
    assert_eq!(verdict(3, Some(2005)), differs(Kind::Reachability));
    assert_eq!(verdict(4, Some(1005)), differs(Kind::Reachability));
}

#[test]
fn node_probes_excuse_retry_but_not_loss() {
    let verdict = |reply| {
        let text = "agent start; move peer4 h3; send peer4 h3 announcement; ping peer4 1";
        Twins::parse(text)
            .static_binding(Host(2))
            .reply_ms([Some(5), reply])
            .verdict()
    };
    assert_eq!(verdict(Some(1005)), excused_by(Limit::NodeProbes));
    assert_eq!(verdict(LOST), differs(Kind::Reachability));
}

#[test]
fn redirect_only_excuses_move_after_agent_died() {
    let verdict = |steps: &str| {
        let twins = Twins::parse(&format!("agent start; move a4 h1; {steps}; ping a4 1"));
        let twins = twins
            .reply_ms([Some(5), LOST])
            .source_row([H2, H2])
            .follower_row([H2, H2]);
        twins
            .update_last_step([false, true], |observation, redirected| {
                observation.redirected = redirected
            })
            .verdict()
    };
    let moves = "move a4 h2; send a4 h2 announcement";
    assert_eq!(
        verdict(&format!("agent kill; {moves}")),
        excused_by(Limit::AgentDead)
    );
    assert_eq!(
        verdict(&format!("{moves}; agent kill")),
        differs(Kind::Reachability)
    );
    assert_eq!(verdict(moves), differs(Kind::Reachability));
}

#[test]
fn missed_failover_is_excused_until_lease_expires() {
    for (agent_steps, differences) in [
        ("kill", 0),
        ("freeze", 0),
        ("stop", 1),
        ("kill; wait 5", 1),
        ("freeze; wait 5", 1),
        ("kill; agent expire", 1),
        ("stop; agent expire", 1),
        ("kill; agent cleanup", 1),
        ("pause", 1),
        ("pause; agent kill", 1),
        ("steer-off", 1),
        ("cleanup", 1),
    ] {
        let text = format!(
            "agent start; agent {agent_steps}; move a4 h2; send a4 h2 announcement; ping a4 1"
        );
        let twins = Twins::parse(&text)
            .source_row([H2, H2])
            .follower_row([H2, H1])
            .reply_ms([Some(1), LOST]);
        let verdict = judge(&twins.history, &twins.without, &twins.with);
        assert_eq!(verdict.differences.len(), differences, "{agent_steps}");
    }
}

#[test]
fn missing_reply_from_node_is_reported() {
    for (replies, expected) in [
        ([true, false], differs(Kind::Reachability)),
        ([true, true], NO_DIFFERENCE),
        ([false, false], NO_DIFFERENCE),
    ] {
        let twins = Twins::parse("agent start; send gateway4 h1 request-for-node");
        let twins = twins.update_last_step(replies, |observation, has_replied| {
            observation.has_replied = has_replied;
        });
        assert_eq!(twins.verdict(), expected);
    }
}

#[test]
fn limits_of_steering_excuse_neither_the_host_nor_an_agent_that_only_heals() {
    let loss = || {
        stale_row(
            "agent start; move a4 h1; agent kill; move a4 h2; send a4 h2 announcement; ping a4 1",
        )
    };
    assert_eq!(loss().verdict(), excused_by(Limit::AgentDead));
    assert_eq!(loss().sent_by_host().verdict(), differs(Kind::Reachability));
    assert_eq!(loss().only_heals().verdict(), differs(Kind::Reachability));
}

#[test]
fn only_a_burst_of_arp_replies_can_exceed_the_meter_of_a_small_lab() {
    for (ping, row, expected) in [
        ("ping a4 0-3 x2", NO_ROW, true),
        ("ping a4 0-3 x4", H1, false),
        ("ping a4 0-3", NO_ROW, false),
        ("ping a4 0-2,host x2", NO_ROW, false),
        ("ping a6 0-3 x4", NO_ROW, false),
    ] {
        let twins = Twins::parse(&format!("agent start; move a4 h1; move a6 h1; {ping}"));
        let twins = twins.reply_ms([Some(5), Some(1005)]).only_heals();
        let twins = twins.follower_row([row, NO_ROW]);
        let verdict = judge(&twins.history, &twins.without, &twins.with);
        let [difference] = verdict.differences.try_into().unwrap();
        let is_metered = difference.may_come_from_meter(&twins.history, &twins.without);
        assert_eq!(is_metered, expected, "{ping}");
    }
}
