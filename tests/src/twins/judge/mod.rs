//! Compares the records from both labs and reports where the node did worse with the agent, unless
//! a known limit explains the difference.
//!
//! Throughout, `without` is the baseline lab and `with` is the lab with the agent. A *limit* is a
//! documented case in which the agent may do worse. The *source* is the default network's gateway
//! router, the *followers* are the UDNs' routers, and a *row* is a router's MAC binding. A *control
//! run* repeats the baseline with the requests that the followers sent in the lab with the agent.
//! A *history* is the list of steps that both labs run. An *excuse* is a limit together with the
//! outage that it allows.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use super::{
    budget::Budget,
    control::Control,
    excuse::{Excuse, Limit, PingComparison},
    history::{Address, HOST_NETWORK, History, Step, is_follower},
    limits::LimitTracker,
    pods::{RETRY, TRIES},
    record::{Observation, Record},
};
use crate::lab::COPP_RATE as RATE;

/// A longer delay means that a pod has waited for a retry or a timer, which take at least half a
/// second.
const NOTICEABLE_DELAY: Duration = Duration::from_millis(400);
/// Maximum delay that may be blamed on a busy machine. Stall time is summed over all threads, so it
/// has to be capped to avoid hiding a retry.
const MAX_STALL: Duration = Duration::from_millis(400);
/// Number of pings in a [`Step::PingFor`] that may be lost or late. This many are sent within
/// [`NOTICEABLE_DELAY`].
const MAX_EXTRA_LOST_PINGS: usize = 2;

/// How the node did worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A pod or the node's own host lost connectivity or saw a noticeable delay, or a neighbour
    /// could not resolve the node.
    Reachability,
    /// The node sent more ARP requests and NS.
    Requests,
}

/// One way in which the node did worse with the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The guarantee that was violated.
    pub kind: Kind,
    pub(super) address: Option<Address>,
    /// The network whose pings did worse, if any did.
    network: Option<u8>,
    /// Index of the last step needed to reproduce this difference.
    pub(super) step: usize,
    text: String,
}

impl Difference {
    /// Whether two runs of a history found the same difference, ignoring the measured values.
    pub(super) fn is_same_finding(&self, other: &Self) -> bool {
        self.kind == other.kind && self.address == other.address && self.step == other.step
    }

    /// Whether OVN's meter may have caused this difference by chance. `without` is the baseline's
    /// record, so the agent's own requests cannot change the answer.
    pub(super) fn may_come_from_meter(&self, history: &History, without: &Record) -> bool {
        let Some(address) = self.address else {
            return false;
        };
        history.may_exceed_meter(address) || self.is_in_arp_burst(address, history, without)
    }

    /// Whether this network had no row, and pinged with so many others without a row that the
    /// fanned-out ARP replies exceed the meter. The routers that come last in the fan-out can then
    /// miss all replies.
    fn is_in_arp_burst(&self, address: Address, history: &History, without: &Record) -> bool {
        let (Some(Step::Ping(_, networks, connections)), Some(observation)) =
            (history.steps.get(self.step), without.steps.get(self.step))
        else {
            return false;
        };
        let has_no_row =
            |network: &u8| *network != HOST_NETWORK && !observation.rows.contains_key(network);
        let routers_without_row = networks.iter().filter(|network| has_no_row(network));
        let replies = routers_without_row.count() * usize::from(*connections);
        let routers = usize::from(history.udns) + 1;
        !address.is_ipv6()
            && self.network.as_ref().is_some_and(has_no_row)
            && replies * routers > RATE as usize
    }

    /// Returns what this difference is about in one play: the network's lost or late pings in the
    /// step, or the requests for the address.
    pub(super) fn cost_in(&self, record: &Record) -> usize {
        let Some(observation) = record.steps.get(self.step) else {
            return 0;
        };
        match (self.kind, self.network) {
            (Kind::Reachability, Some(network)) => {
                let echoes = observation.echoes_of(network);
                echoes
                    .filter(|echo| echo.is_later_than(NOTICEABLE_DELAY))
                    .count()
            }
            (Kind::Reachability, None) => usize::from(!observation.has_replied),
            (Kind::Requests, _) => {
                let steps = record.steps.iter();
                steps.map(|step| step.requests_for(self.address)).sum()
            }
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The differences between two records of a history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The first unexplained difference for each address.
    pub differences: Vec<Difference>,
    /// The known limits that explain all other differences.
    pub known_limits: BTreeSet<Limit>,
    /// The control run needed to judge a loss on the source or the host, if any.
    pub(super) control: Option<Control>,
}

/// Compares the results of playing `history` without and with the agent.
#[must_use]
pub fn judge(history: &History, without: &Record, with: &Record) -> Verdict {
    let mut verdict = Verdict::default();
    let mut tracker = LimitTracker::new(history);
    let mut budget = Budget::new(history);
    let mut control = Control::default();
    let mut needs_control = false;
    // The key `None` collects the requests for all other addresses.
    let mut counts: BTreeMap<Option<Address>, RequestCounts> = BTreeMap::new();

    let observations = without.steps.iter().zip(&with.steps);
    for (index, (step, (without, with))) in history.steps.iter().zip(observations).enumerate() {
        for (target, requests) in &without.requests {
            counts.entry(*target).or_default().without += requests;
        }
        for (target, requests) in &with.requests {
            counts.entry(*target).or_default().with += requests;
        }

        // Work out how many extra requests the known limits allow in this step.
        tracker.record(step, without, with);
        for (address, limit) in budget.spend(step, &with.sent) {
            counts.entry(Some(address)).or_default().allow(limit, 1);
        }
        for (address, probes) in tracker.allowed_node_probes(step, with) {
            let count = counts.entry(Some(address)).or_default();
            count.allow(Limit::NodeProbes, probes);
        }
        if history.has_short_threshold() {
            for address in tracker.addresses_with_staggered_rows() {
                let count = counts.entry(Some(address)).or_default();
                count.allow(Limit::StaggeredRows, with.requests_for(Some(address)));
            }
        }

        let Some(address) = step.address() else {
            continue;
        };
        verdict.check_node_reply(index, step, without, with);
        let count = counts.entry(Some(address)).or_default();
        count.allow(
            Limit::OldMacProbes,
            tracker.allowed_old_mac_probes(step, address, with),
        );

        // Handle the host and the source last, because their control run depends on the followers.
        let mut networks: Vec<_> = with.echoes.keys().rev().copied().collect();
        networks.sort_by_key(|network| !is_follower(*network));
        for network in networks {
            let pings = PingComparison {
                address,
                network,
                without,
                with,
            };
            // Note which followers send no request with the agent and which send an
            // extra one, so that a control run can imitate them.
            let skipped_request = tracker.leaves_source_or_host_stale(&pings);
            let sent_extra_request = || tracker.limit_for_proxy_request(&pings).is_some();
            if skipped_request {
                control
                    .skipped_requests
                    .entry(index)
                    .or_default()
                    .insert(network);
            } else if sent_extra_request() {
                control
                    .extra_requests
                    .entry(index)
                    .or_default()
                    .insert(network);
            }

            let covers_loss =
                |excuse: &Excuse| describe_regression(step, &pings, excuse.outage).is_none();
            let regression = regression_against_baselines(step, &pings);
            let limit = match &regression {
                Some(_) => tracker
                    .excuse(&pings)
                    .filter(covers_loss)
                    .map(|excuse| excuse.limit),
                None => tracker.limit_for_extra_requests(&pings),
            };
            if let Some(limit) = limit {
                // Until a router has a row, every ping triggers one ARP request or NS.
                let sent = with.echoes_of(network).count();
                let requests = sent.min(with.requests_for(Some(address)));
                count.allow(limit, requests);
                if regression.is_some() {
                    verdict.known_limits.insert(limit);
                }
            } else if let Some(text) = regression {
                if !is_follower(network) && control.affects(history, index) {
                    needs_control = true;
                }
                let sender = match network {
                    HOST_NETWORK => "the host".to_owned(),
                    _ => format!("network {network}"),
                };
                verdict.add(Difference {
                    kind: Kind::Reachability,
                    address: Some(address),
                    network: Some(network),
                    step: index,
                    text: format!("step {}, `{step}`: {sender} {text}", index + 1),
                });
            }
        }
    }

    for (address, count) in counts {
        verdict.check_requests(history, address, &count);
    }
    if needs_control {
        verdict.control = Some(control);
    }
    verdict
}

/// Number of requests that the node sent for one target over a whole history.
#[derive(Debug, Default)]
struct RequestCounts {
    without: usize,
    with: usize,
    /// The maximum share of `with` that each limit can account for.
    allowances: BTreeMap<Limit, usize>,
}

impl RequestCounts {
    /// Records that `limit` can explain this many more requests.
    fn allow(&mut self, limit: Limit, requests: usize) {
        *self.allowances.entry(limit).or_default() += requests;
    }
}

impl Verdict {
    /// Records only the first difference per address, since later ones are usually knock-on
    /// effects.
    fn add(&mut self, difference: Difference) {
        if !self
            .differences
            .iter()
            .any(|other| other.address == difference.address)
        {
            self.differences.push(difference);
        }
    }

    /// Records a difference if the node replied to a host's frame only without the agent.
    fn check_node_reply(
        &mut self,
        index: usize,
        step: &Step,
        without: &Observation,
        with: &Observation,
    ) {
        let replied_only_without_agent = without.has_replied && !with.has_replied;
        if matches!(step, Step::Send(..)) && replied_only_without_agent {
            self.add(Difference {
                kind: Kind::Reachability,
                address: step.address(),
                network: None,
                step: index,
                text: format!(
                    "step {}, `{step}`: the node replied only without the agent",
                    index + 1
                ),
            });
        }
    }

    /// Records a difference if the agent caused more extra requests than the known limits allow.
    fn check_requests(
        &mut self,
        history: &History,
        address: Option<Address>,
        count: &RequestCounts,
    ) {
        // With a short age threshold, OVN probes rows during the run. Its timers are not in phase
        // between the labs, so allow 50% more requests, plus a few.
        let tolerance = if history.has_short_threshold() {
            count.without / 2 + 4
        } else {
            0
        };
        let excess = count.with.saturating_sub(count.without + tolerance);
        if excess == 0 {
            return;
        }
        if excess <= count.allowances.values().sum() {
            let used = count
                .allowances
                .iter()
                .filter(|(_, allowance)| **allowance > 0);
            self.known_limits.extend(used.map(|(limit, _)| *limit));
        } else {
            let target =
                address.map_or("other addresses".to_owned(), |address| address.to_string());
            self.add(Difference {
                kind: Kind::Requests,
                address,
                network: None,
                step: history.steps.len().saturating_sub(1),
                text: format!(
                    "the node sent {} requests for {target}, versus {} without the agent",
                    count.with, count.without
                ),
            });
        }
    }
}

/// Describes how a network's pings did worse with the agent. For the source and the host, they must
/// also be worse than in the control run, if there is one.
fn regression_against_baselines(step: &Step, pings: &PingComparison<'_>) -> Option<String> {
    if !is_follower(pings.network)
        && let Some(control_run) = pings.without.control.as_deref()
    {
        let against_control = PingComparison {
            without: control_run,
            ..*pings
        };
        let is_worse_than_control =
            describe_regression(step, &against_control, Duration::ZERO).is_some();
        if !is_worse_than_control {
            return None;
        }
    }
    describe_regression(step, pings, Duration::ZERO)
}

/// Describes how a network's pings did worse with the agent, ignoring the initial `outage`.
fn describe_regression(
    step: &Step,
    pings: &PingComparison<'_>,
    outage: Duration,
) -> Option<String> {
    let allowed_delay = NOTICEABLE_DELAY + pings.with.stall.min(MAX_STALL);
    match step {
        Step::PingFor(..) => {
            describe_stream_regression(pings, outage, allowed_delay, MAX_EXTRA_LOST_PINGS)
        }
        Step::Query(..) => describe_stream_regression(pings, outage, allowed_delay, 0),
        _ => describe_first_reply_regression(pings, outage, allowed_delay),
    }
}

/// Compares how many pings of a steady stream were lost or late in each lab.
fn describe_stream_regression(
    pings: &PingComparison<'_>,
    outage: Duration,
    allowed_delay: Duration,
    max_extra_lost: usize,
) -> Option<String> {
    let PingComparison {
        network,
        without,
        with,
        ..
    } = *pings;
    let count_lost_or_late = |observation: &Observation, max_delay: Duration| {
        observation
            .echoes_of(network)
            .filter(|echo| echo.sent >= outage)
            .filter(|echo| echo.is_later_than(max_delay))
            .count()
    };
    let baseline = count_lost_or_late(without, NOTICEABLE_DELAY);
    let actual = count_lost_or_late(with, allowed_delay);
    if actual <= baseline + max_extra_lost {
        return None;
    }
    Some(format!(
        "had {actual} echoes lost or late, versus {baseline} without the agent"
    ))
}

/// Compares how long each connection waited for its first reply in each lab.
fn describe_first_reply_regression(
    pings: &PingComparison<'_>,
    outage: Duration,
    allowed_delay: Duration,
) -> Option<String> {
    let PingComparison {
        network,
        without,
        with,
        ..
    } = *pings;
    // Only attempts sent after the excused outage have to succeed.
    let first_required_try_at = (0..TRIES)
        .map(|nth| RETRY * nth)
        .find(|sent| *sent >= outage)?;
    // OVN's rate limiter drops packets at random, so compare connections by rank: fastest with
    // fastest, and so on.
    let replies = with.first_replies(network);
    let mut baseline_replies = without.first_replies(network).into_iter().enumerate();
    baseline_replies.find_map(|(nth, baseline)| {
        let outcome = match replies.get(nth) {
            // After the outage, even a reply as fast as the baseline would come too late.
            None if !first_required_try_at.is_zero()
                && first_required_try_at + baseline >= RETRY * TRIES =>
            {
                return None;
            }
            None => "no reply".to_owned(),
            Some(time) if *time > first_required_try_at + baseline + allowed_delay => {
                format!("a reply after {} ms", time.as_millis())
            }
            Some(_) => return None,
        };
        let connection_clause = match nth {
            0 => String::new(),
            _ => format!(" on connection {}", nth + 1),
        };
        let baseline = baseline.as_millis();
        Some(format!(
            "got {outcome}{connection_clause}, versus a reply after {baseline} ms without the agent"
        ))
    })
}

#[cfg(test)]
mod tests;
