use super::*;
use crate::twins::history::Host;
use crate::twins::record::Echo;

const NEVER: Option<u64> = None;

/// A history with the records of both labs, which are empty until a test fills them in.
struct Twins {
    history: History,
    without: Record,
    with: Record,
}

impl Twins {
    fn parse(text: &str) -> Self {
        let history: History = text.parse().unwrap();
        let mut at = Duration::ZERO;
        let steps = history.steps.iter().map(|step| {
            if let Step::Wait(seconds) = *step {
                at += Duration::from_secs(seconds.into());
            }
            Seen {
                at,
                ..Seen::default()
            }
        });
        let record = Record {
            steps: steps.collect(),
        };
        Self {
            history,
            without: record.clone(),
            with: record,
        }
    }

    /// Changes what was seen of the last step: without the agent, and with it.
    fn last<T>(mut self, values: [T; 2], change: impl Fn(&mut Seen, T)) -> Self {
        for (record, value) in [&mut self.without, &mut self.with].into_iter().zip(values) {
            change(record.steps.last_mut().unwrap(), value);
        }
        self
    }

    /// Adds one more echo request of network 1, and the milliseconds until its reply.
    fn echo(self, replies: [Option<u64>; 2]) -> Self {
        self.last(replies, |seen, reply| {
            let connections = seen.echoes.entry(1).or_insert_with(|| vec![Vec::new()]);
            connections.last_mut().unwrap().push(Echo {
                sent: Duration::ZERO,
                answered: reply.map(Duration::from_millis),
            });
        })
    }

    /// Adds one more connection of network 1, with an echo request.
    fn connection(self, replies: [Option<u64>; 2]) -> Self {
        let open = |seen: &mut Seen, ()| seen.echoes.entry(1).or_default().push(Vec::new());
        self.last([(); 2], open).echo(replies)
    }

    /// Sets the hosts that the rows of networks 0 and 1 lead to; 0 is no row.
    fn rows(self, hosts: [[u8; 2]; 2]) -> Self {
        self.last(hosts, |seen, hosts| {
            let rows = (0..).zip(hosts).filter(|(_, host)| *host > 0);
            seen.rows = rows
                .map(|(network, host)| (network, Host(host).mac()))
                .collect();
        })
    }

    fn requests(self, requests: [usize; 2]) -> Self {
        self.last(requests, |seen, requests| {
            seen.requests.insert(Some(Address::A4), requests);
        })
    }

    fn stall(self, milliseconds: u64) -> Self {
        self.last([0, milliseconds], |seen, stall| {
            seen.stall = Duration::from_millis(stall);
        })
    }

    fn on_demand(self) -> Self {
        self.last([false, true], |seen, on_demand| seen.on_demand = on_demand)
    }

    fn shared_lookup(self) -> Self {
        self.last([false, true], |seen, has| seen.shared_lookup = has)
    }

    fn static_binding(self, host: u8) -> Self {
        self.last([None, Some(Host(host).mac())], |seen, mac| {
            seen.static_mac = mac
        })
    }

    /// Sets the start time of the last step.
    fn after(self, seconds: u64) -> Self {
        self.last([Duration::from_secs(seconds); 2], |seen, at| seen.at = at)
    }

    /// The source has the same echoes as network 1.
    fn on_the_source_too(self) -> Self {
        self.last([(); 2], |seen, ()| {
            seen.echoes.insert(SOURCE, seen.echoes[&1].clone());
        })
    }

    fn verdict(&self) -> (Vec<Kind>, Vec<Limit>) {
        let verdict = judge(&self.history, &self.without, &self.with);
        let kinds = verdict.differences.iter().map(|difference| difference.kind);
        (kinds.collect(), verdict.limits.into_iter().collect())
    }
}

const SAME: (Vec<Kind>, Vec<Limit>) = (Vec::new(), Vec::new());

fn differs(kind: Kind) -> (Vec<Kind>, Vec<Limit>) {
    (vec![kind], Vec::new())
}

fn limited(limit: Limit) -> (Vec<Kind>, Vec<Limit>) {
    (Vec::new(), vec![limit])
}

fn ping() -> Twins {
    Twins::parse("agent start; move a4 h1; ping a4 1")
}

/// Network 1 loses its echoes to the row of host 1, which it does not without the agent.
fn stale(text: &str) -> Twins {
    let twins = Twins::parse(text).echo([Some(5), NEVER]);
    twins.rows([[2, 2], [2, 1]])
}

#[test]
fn a_lost_or_retried_ping_is_a_difference_only_if_the_agent_has_it() {
    for (replies, wanted) in [
        ([Some(30), NEVER], differs(Kind::Reach)),
        ([Some(30), Some(530)], differs(Kind::Reach)),
        ([Some(30), Some(300)], SAME),
        ([Some(1030), Some(1100)], SAME),
        ([NEVER, Some(2030)], SAME),
        ([NEVER, NEVER], SAME),
    ] {
        assert_eq!(ping().echo(replies).verdict(), wanted, "{replies:?}");
    }
}

#[test]
fn every_connection_of_a_pod_counts_but_not_which_of_them_waits() {
    let verdict = |first, second| ping().connection(first).connection(second).verdict();
    let fast = Some(30);
    let retried = Some(1030);
    assert_eq!(verdict([fast, fast], [fast, retried]), differs(Kind::Reach));
    assert_eq!(
        verdict([fast, fast], [retried, NEVER]),
        differs(Kind::Reach)
    );
    assert_eq!(verdict([fast, retried], [retried, fast]), SAME);
}

#[test]
fn behind_a_fabric_no_limit_of_nodes_explains_a_loss() {
    let twins = Twins::parse("fabric; agent start; move peer4 h3; ping peer4 1");
    assert_eq!(twins.echo([Some(5), NEVER]).verdict(), differs(Kind::Reach));
}

#[test]
fn a_busy_machine_explains_a_delay_but_never_a_retry() {
    let verdict = |reply| ping().echo([Some(30), Some(reply)]).stall(5000).verdict();
    assert_eq!(verdict(700), SAME);
    assert_eq!(verdict(1030), differs(Kind::Reach));
}

#[test]
fn a_conversation_may_lose_two_echoes_more_but_not_three() {
    let talk = Twins::parse("agent start; move a4 h1; talk a4 1 1").echo([Some(5), Some(5)]);
    let talk = talk.echo([Some(5), NEVER]).echo([Some(5), Some(900)]);
    assert_eq!(talk.verdict(), SAME);
    assert_eq!(talk.echo([Some(5), NEVER]).verdict(), differs(Kind::Reach));
}

#[test]
fn one_request_more_is_a_difference_unless_ovn_probes_rows_on_a_timer() {
    assert_eq!(ping().requests([1, 2]).verdict(), differs(Kind::Requests));
    assert_eq!(ping().requests([2, 1]).verdict(), SAME);
    let idle = |requests| Twins::parse("threshold 5; agent start; wait 7").requests(requests);
    assert_eq!(idle([10, 14]).verdict(), SAME);
    assert_eq!(idle([10, 40]).verdict(), differs(Kind::Requests));
}

#[test]
fn only_with_asked_may_a_pool_wait_for_a_neighbour_that_the_node_knows() {
    let pool = |size, last| {
        let twins = (1..size).fold(ping(), |twins, _| twins.connection([Some(5), Some(30)]));
        twins.connection([Some(5), last]).rows([[1, 1], [1, 0]])
    };
    assert_eq!(pool(5, Some(1005)).verdict(), differs(Kind::Reach));
    assert_eq!(
        pool(5, Some(1005)).on_demand().verdict(),
        limited(Limit::OnDemand)
    );
    assert_eq!(pool(5, NEVER).on_demand().verdict(), differs(Kind::Reach));
    assert_eq!(
        pool(4, Some(1005)).on_demand().verdict(),
        differs(Kind::Reach)
    );
}

#[test]
fn only_a_request_with_another_mac_explains_three_probes() {
    for (frame, requests, wanted) in [
        ("h2 unicast-request", 3, limited(Limit::OldMacProbes)),
        ("h2 unicast-request", 4, differs(Kind::Requests)),
        ("h1 unicast-request", 1, differs(Kind::Requests)),
        ("h2 announcement", 1, differs(Kind::Requests)),
    ] {
        let twins = Twins::parse(&format!("agent start; stray a4 {frame}")).rows([[1, 1]; 2]);
        assert_eq!(twins.requests([0, requests]).verdict(), wanted, "{frame}");
    }
}

#[test]
fn the_mac_of_a_stray_request_or_a_proxy_is_no_silent_move() {
    for step in ["stray a4 h1 request-for-node", "proxy a4 h1"] {
        let twins = stale(&format!("agent start; move a4 h2; {step}; ping a4 1"));
        assert_eq!(twins.rows([[1, 0], [1, 1]]).verdict(), differs(Kind::Reach));
    }
}

#[test]
fn on_demand_a_follower_may_send_one_request_for_a_row_that_the_fan_out_would_have_brought() {
    let resolved = |requests| {
        let twins = ping().echo([Some(5), Some(30)]).rows([[1, 1], [1, 0]]);
        twins.requests([0, requests])
    };
    assert_eq!(resolved(1).on_demand().verdict(), limited(Limit::OnDemand));
    assert_eq!(resolved(2).on_demand().verdict(), differs(Kind::Requests));
    assert_eq!(resolved(1).verdict(), differs(Kind::Requests));
}

#[test]
fn a_failover_while_the_agent_is_dead_is_judged_again_once_it_is_back() {
    let failover = "agent start; agent kill; move a4 h2; send a4 h2 announcement";
    let dead = stale(&format!("{failover}; ping a4 1"));
    assert_eq!(dead.verdict(), limited(Limit::AgentDead));
    let back = stale(&format!("{failover}; agent start; ping a4 1"));
    assert_eq!(back.verdict(), differs(Kind::Reach));
}

#[test]
fn without_a_running_agent_a_follower_must_still_resolve_alone() {
    let verdict = |owner| {
        let twins = Twins::parse(&format!(
            "agent start; agent kill; move a4 {owner}; ping a4 1"
        ));
        twins
            .echo([Some(5), NEVER])
            .after(4)
            .requests([1, 1])
            .verdict()
    };
    assert_eq!(verdict("h1"), differs(Kind::Reach));
    assert_eq!(verdict("h1 broadcast-replies"), differs(Kind::Reach));
}

#[test]
fn a_stale_copy_is_a_limit_unless_the_source_knows_better_without_the_agent() {
    let moved = || stale("agent start; move a4 h2; ping a4 1");
    let copied = moved().rows([[1, 0], [1, 1]]);
    assert_eq!(copied.verdict(), limited(Limit::SilentMove));
    assert_eq!(copied.on_demand().verdict(), differs(Kind::Reach));
    let outlived = moved().rows([[0, 0], [0, 1]]);
    assert_eq!(outlived.verdict(), limited(Limit::SilentMove));
    let own = moved().rows([[2, 0], [1, 1]]);
    assert_eq!(own.verdict(), differs(Kind::Reach));
}

#[test]
fn a_static_binding_explains_a_loss_only_while_it_is_stale_and_the_move_is_unannounced() {
    let moved = |then| stale(&format!("agent start; move peer4 h3; {then}; ping peer4 1"));
    let verdict = |then, host| moved(then).static_binding(host).verdict();
    assert_eq!(verdict("wait 1", 2), limited(Limit::StaticBinding));
    assert_eq!(verdict("wait 1", 3), differs(Kind::Reach));
    assert_eq!(
        verdict("send peer4 h3 announcement", 2),
        differs(Kind::Reach)
    );
}

#[test]
fn a_stray_mac_in_the_shared_lookup_is_excused_only_while_a_dead_agents_flows_last() {
    let verdict = |then, seconds| {
        let text =
            format!("agent start; move a4 h2; {then}; stray a4 h1 request-for-node; ping a4 1");
        stale(&text)
            .shared_lookup()
            .rows([[1, 2], [1, 0]])
            .after(seconds)
            .verdict()
    };
    assert_eq!(verdict("agent stop", 1), limited(Limit::AgentDead));
    assert_eq!(verdict("agent stop", 40), differs(Kind::Reach));
    assert_eq!(verdict("wait 1", 1), differs(Kind::Reach));
}

#[test]
fn a_return_to_a_replaced_mac_explains_a_loss_only_if_it_is_silent() {
    let verdict = |then| {
        let history = format!("agent start; move a4 h2; ping a4 1; move a4 h1; {then}; ping a4 1");
        let mut twins = stale(&history).rows([[1, 1], [2, 2]]);
        let outage = stale("ping a4 1").rows([[1, 1]; 2]).with.steps.remove(0);
        twins.without.steps[2] = outage.clone();
        twins.with.steps[2] = outage;
        twins.verdict()
    };
    assert_eq!(verdict("wait 1"), limited(Limit::MovedBack));
    assert_eq!(verdict("send a4 h1 announcement"), differs(Kind::Reach));
}

#[test]
fn a_second_owner_that_has_left_explains_no_loss() {
    let twins = stale("agent start; move a4 h1; share a4 h2; leave a4 h1; ping a4 1");
    assert_eq!(twins.verdict(), differs(Kind::Reach));
}

#[test]
fn a_silent_move_explains_a_loss_until_the_row_expires_or_the_source_has_the_new_mac() {
    let moved = |rows| {
        stale("threshold 5; agent start; move a4 h2; ping a4 1")
            .shared_lookup()
            .rows(rows)
    };
    assert_eq!(
        moved([[1, 0]; 2]).after(7).verdict(),
        limited(Limit::SilentMove)
    );
    assert_eq!(moved([[1, 0]; 2]).after(8).verdict(), differs(Kind::Reach));
    assert_eq!(moved([[1, 0], [2, 1]]).verdict(), differs(Kind::Reach));
}

#[test]
fn the_source_may_lose_only_what_it_loses_without_the_agent_and_the_followers_request() {
    let twins = stale("agent start; move a4 h2; ping a4 0,1").shared_lookup();
    let mut twins = twins.rows([[1, 0]; 2]).on_the_source_too();
    assert_eq!(twins.verdict().0, [Kind::Reach]);
    let control = judge(&twins.history, &twins.without, &twins.with)
        .control
        .unwrap();
    assert_eq!(
        control.history(&twins.history).to_string(),
        "agent start; move a4 h2; ping a4 0"
    );
    let answered = twins.without.clone();
    let lost = twins.with.clone();
    control.add_to(&mut twins.without, &twins.history, &answered);
    assert_eq!(twins.verdict().0, [Kind::Reach]);
    control.add_to(&mut twins.without, &twins.history, &lost);
    assert_eq!(twins.verdict(), limited(Limit::SilentMove));
}

#[test]
fn only_after_the_agent_has_left_may_a_pool_without_a_row_need_one_retry() {
    for (then, reply, wanted) in [
        ("agent pause", 1005, limited(Limit::AgentLeft)),
        ("agent pause", 2005, differs(Kind::Reach)),
        ("agent stop", 1005, differs(Kind::Reach)),
        ("wait 1", 1005, differs(Kind::Reach)),
    ] {
        let twins = Twins::parse(&format!("agent start; move a4 h1; {then}; ping a4 1 x5"));
        let twins = (0..4).fold(twins, |twins, _| twins.connection([Some(5); 2]));
        let twins = twins.connection([Some(5), Some(reply)]).shared_lookup();
        assert_eq!(twins.rows([[1, 1], [1, 0]]).verdict(), wanted, "{then}");
    }
}

#[test]
fn after_a_dispute_no_follower_may_need_a_retry() {
    let twins = Twins::parse("agent start; move a4 h2; dispute a4 h1 1; ping a4 1");
    let twins = twins.echo([Some(5), Some(1005)]).rows([[2, 2], [2, 1]]);
    assert_eq!(twins.verdict(), differs(Kind::Reach));
}

#[test]
fn a_killed_agents_lease_explains_a_loss_only_while_it_lasts() {
    let verdict = |seconds, reply| {
        let twins = Twins::parse("agent start; move a4 h1; agent kill; ping a4 1");
        twins.after(seconds).echo([Some(5), reply]).verdict()
    };
    assert_eq!(verdict(0, NEVER), limited(Limit::AgentDead));
    assert_eq!(verdict(3, Some(1005)), limited(Limit::AgentDead));
    assert_eq!(verdict(3, Some(2005)), differs(Kind::Reach));
    assert_eq!(verdict(4, Some(1005)), differs(Kind::Reach));
}

#[test]
fn the_probes_of_a_node_explain_a_retry_but_no_loss() {
    let verdict = |reply| {
        let text = "agent start; move peer4 h3; send peer4 h3 announcement; ping peer4 1";
        Twins::parse(text)
            .static_binding(2)
            .echo([Some(5), reply])
            .verdict()
    };
    assert_eq!(verdict(Some(1005)), limited(Limit::NodeProbes));
    assert_eq!(verdict(NEVER), differs(Kind::Reach));
}

#[test]
fn a_redirect_explains_a_loss_only_if_the_agent_is_dead_and_the_address_has_moved_since() {
    let verdict = |steps: &str| {
        let twins = Twins::parse(&format!("agent start; move a4 h1; {steps}; ping a4 1"));
        let twins = twins.echo([Some(5), NEVER]).rows([[2, 2]; 2]);
        twins
            .last([false, true], |seen, redirected| {
                seen.redirected = redirected
            })
            .verdict()
    };
    let moves = "move a4 h2; send a4 h2 announcement";
    assert_eq!(
        verdict(&format!("agent kill; {moves}")),
        limited(Limit::AgentDead)
    );
    assert_eq!(
        verdict(&format!("{moves}; agent kill")),
        differs(Kind::Reach)
    );
    assert_eq!(verdict(moves), differs(Kind::Reach));
}

#[test]
fn a_missed_failover_is_excused_only_while_the_lease_of_a_dead_agent_lasts() {
    for (leave, differences) in [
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
        let text =
            format!("agent start; agent {leave}; move a4 h2; send a4 h2 announcement; ping a4 1");
        let twins = Twins::parse(&text)
            .rows([[2, 2], [2, 1]])
            .echo([Some(1), NEVER]);
        let verdict = judge(&twins.history, &twins.without, &twins.with);
        assert_eq!(verdict.differences.len(), differences, "{leave}");
    }
}

#[test]
fn a_request_that_the_node_answers_only_without_the_agent_is_a_difference() {
    for (replies, wanted) in [
        ([true, false], differs(Kind::Reach)),
        ([true, true], SAME),
        ([false, false], SAME),
    ] {
        let twins = Twins::parse("agent start; send gateway4 h1 request-for-node");
        assert_eq!(
            twins
                .last(replies, |seen, reply| seen.has_replied = reply)
                .verdict(),
            wanted
        );
    }
}
