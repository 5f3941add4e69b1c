//! Limits the requests that healing may add to the node's own. The budget is tight for an address
//! that has always had one working MAC, and only a rate for any other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use super::{
    excuse::Limit,
    history::{Address, Agent, History, Reply, Step, is_follower},
    hosts::Hosts,
    sent::{Content, Sent},
};

/// The pause that the probes of a healthy MAC reach while it answers no traffic.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The rates for an address with a fault. The bursts allow a check of three MACs.
const UNICASTS: Rate = Rate {
    burst: 9,
    interval: Duration::from_millis(500),
};
const BROADCASTS: Rate = Rate {
    burst: 2,
    interval: Duration::from_secs(1),
};
/// Healing asks all hosts only this soon after a unicast probe or an unanswered packet. Any other
/// broadcast is a router's, and needs a match in the lab without the agent.
const BROADCAST_WINDOW: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
struct Rate {
    burst: u32,
    interval: Duration,
}

impl Rate {
    /// Takes a token at `at` from the bucket that is full again at `full_at`, if it has one.
    fn take(self, full_at: &mut Duration, at: Duration) -> bool {
        let next = at.max(*full_at) + self.interval;
        let has_token = next <= at + self.interval * self.burst;
        if has_token {
            *full_at = next;
        }
        has_token
    }
}

/// What healing has spent in the steps so far.
#[derive(Debug)]
pub(super) struct Budget {
    agent: Agent,
    hosts: Hosts,
    /// Addresses that have had a second MAC, lost their owner, or had one with unusual replies.
    faulty: BTreeSet<Address>,
    accounts: BTreeMap<IpAddr, Account>,
    /// The followers that have sent a packet to each address.
    senders: BTreeSet<(Address, u8)>,
    /// The last step's new senders without a probe. It is due after 0.3 s, often in the next step.
    waiting_senders: usize,
}

#[derive(Debug, Default)]
struct Account {
    /// Since when packets get no answer from the MAC that they go to, and the probes since then.
    silence: Option<(Duration, u64)>,
    is_answered: bool,
    may_broadcast_until: Duration,
    unicasts_full_at: Duration,
    broadcasts_full_at: Duration,
}

impl Budget {
    pub(super) fn new(history: &History) -> Self {
        Self {
            agent: Agent::Absent,
            hosts: Hosts::new(history),
            faulty: BTreeSet::new(),
            accounts: BTreeMap::new(),
            senders: BTreeSet::new(),
            waiting_senders: 0,
        }
    }

    /// Follows one step. Returns the address and the limit of each request within the budget.
    pub(super) fn spend(&mut self, step: &Step, frames: &[Sent]) -> Vec<(Address, Limit)> {
        let heals = |agent| !matches!(agent, Agent::Absent | Agent::Paused);
        let has_healed = heals(self.agent);
        self.record(step);
        if !has_healed && !heals(self.agent) {
            return Vec::new();
        }
        let added = self.count_new_senders(step);
        let mut new_senders = added + self.waiting_senders;
        let limit_of = |sent: &Sent| {
            let account = self.accounts.entry(sent.ip).or_default();
            let is_faulty = self.faulty.contains(&sent.address);
            // A follower's first packet through the shared lookup gets a probe if it has no answer.
            let limit = account.spend(sent, is_faulty).or_else(|| {
                let is_probe = sent.content == Content::Request && !sent.is_broadcast();
                let is_silent = account.silence.is_some() && !account.is_answered;
                (is_probe && is_silent && !sent.is_from_host).then_some(())?;
                new_senders = new_senders.checked_sub(1)?;
                Some(Limit::HealingProbes)
            })?;
            Some((sent.address, limit))
        };
        let requests = frames.iter().filter_map(limit_of).collect();
        self.waiting_senders = new_senders.min(added);
        requests
    }

    /// Returns how many followers send their first packet to the address of `step`.
    fn count_new_senders(&mut self, step: &Step) -> usize {
        let (Step::Ping(address, networks, _)
        | Step::PingFor(address, networks, _)
        | Step::Query(address, networks, _)
        | Step::Connect(address, networks, _)) = step
        else {
            return 0;
        };
        let followers = networks.iter().filter(|network| is_follower(**network));
        followers
            .filter(|network| self.senders.insert((*address, **network)))
            .count()
    }

    fn record(&mut self, step: &Step) {
        match *step {
            Step::Agent(step) => {
                self.agent = self.agent.after(step);
                self.senders.clear();
                // An agent that starts or resumes begins its pauses again.
                for account in self.accounts.values_mut() {
                    account.silence = account.silence.map(|(since, _)| (since, 0));
                }
            }
            Step::Move(address, owner) | Step::Share(address, owner) => {
                let mut owners = self.hosts.owners(address).iter();
                if owners.any(|other| other.mac_for(address) != owner.mac_for(address))
                    || owner.reply != Reply::UnicastReplies
                {
                    self.faulty.insert(address);
                }
            }
            Step::DrainNode(address)
            | Step::Leave(address, _)
            | Step::Hang(address, _)
            | Step::Proxy(address, _)
            | Step::Dispute(address, ..)
            | Step::SendAsNonOwner(address, ..) => {
                self.faulty.insert(address);
            }
            _ => {}
        }
        self.hosts.apply(step);
    }
}

impl Account {
    fn spend(&mut self, sent: &Sent, is_faulty: bool) -> Option<Limit> {
        let at = sent.at;
        if let Content::Packet { answered_by } = sent.content {
            let is_answered = answered_by == Some(sent.to);
            if !is_answered {
                self.may_broadcast_until = at + BROADCAST_WINDOW;
                if self.is_answered || self.silence.is_none() {
                    self.silence = Some((at, 0));
                }
            }
            self.is_answered = is_answered;
            return None;
        }
        if sent.is_from_host {
            return None;
        }
        if sent.is_broadcast() {
            let is_allowed = is_faulty
                && at < self.may_broadcast_until
                && BROADCASTS.take(&mut self.broadcasts_full_at, at);
            return is_allowed.then_some(Limit::HealingProbes);
        }
        self.may_broadcast_until = at + BROADCAST_WINDOW;
        let is_allowed = if is_faulty {
            UNICASTS.take(&mut self.unicasts_full_at, at)
        } else {
            self.take_probe_for_silence(at)
        };
        is_allowed.then_some(Limit::HealingProbes)
    }

    /// A firewall or a virtual MAC makes a healthy path look silent. Its probes must slow down.
    fn take_probe_for_silence(&mut self, at: Duration) -> bool {
        let Some((since, probes)) = &mut self.silence else {
            return false;
        };
        if self.is_answered && *probes > 0 {
            return false;
        }
        let seconds = at.saturating_sub(*since).as_secs();
        let doublings = u64::from((seconds + 1).ilog2());
        let is_allowed = *probes <= doublings + seconds / LONGEST_PAUSE.as_secs();
        *probes += u64::from(is_allowed);
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_common::ids::Mac;

    use super::*;
    use crate::{
        frames::BROADCAST,
        twins::{history::Host, packets::AddressPlan},
    };

    const UNANSWERED: Content = Content::Packet { answered_by: None };

    /// Counts the requests within the budget, if the last step has these frames at these seconds.
    fn allowed(history: &str, frames: impl IntoIterator<Item = (u64, Mac, Content)>) -> usize {
        let history: History = history.parse().unwrap();
        let (last, earlier) = history.steps.split_last().unwrap();
        let address = last.address().unwrap();
        let sent = |(second, to, content)| Sent {
            at: Duration::from_secs(second),
            address,
            ip: AddressPlan::default().ip(address),
            to,
            content,
            is_from_host: false,
        };
        let mut budget = Budget::new(&history);
        for step in earlier {
            budget.spend(step, &[]);
        }
        let frames: Vec<_> = frames.into_iter().map(sent).collect();
        budget.spend(last, &frames).len()
    }

    fn probes(seconds: impl IntoIterator<Item = u64>) -> Vec<(u64, Mac, Content)> {
        let probe = |second| (second, Host(1).mac(), Content::Request);
        seconds.into_iter().map(probe).collect()
    }

    #[test]
    fn healthy_node_may_send_no_probe() {
        let gateway = "agent start; talk gateway4 1 30";
        assert_eq!(allowed(gateway, probes([0, 10, 20])), 0);
        assert_eq!(allowed(gateway, [(0, BROADCAST, Content::Request)]), 0);
        let neighbour = "agent start; move a4 h1; talk a4 1 30";
        assert_eq!(allowed(neighbour, probes([10])), 0);
        let paused = "agent start; agent pause; talk gateway4 1 30";
        assert_eq!(allowed(paused, probes([10])), 0);
    }

    #[test]
    fn probes_of_a_healthy_mac_that_answers_no_traffic_must_slow_down() {
        let allowed = |probes: Vec<_>| {
            let frames = [vec![(0, Host(1).mac(), UNANSWERED)], probes].concat();
            allowed("agent start; move a4 h1; connect a4 1 20", frames)
        };
        assert_eq!(allowed(probes([1, 2, 4, 8, 16])), 5);
        // One more is for the network's first packet.
        assert_eq!(allowed(probes(1..=16)), 6);
    }

    #[test]
    fn address_with_a_fault_gets_a_rate_and_broadcasts_only_for_a_reason() {
        let moved = "agent start; move a4 h1; move a4 h2; talk a4 1 9";
        assert_eq!(allowed(moved, probes([1; 20])), 9);
        let broadcasts = |second| vec![(second, BROADCAST, Content::Request); 3];
        assert_eq!(allowed(moved, broadcasts(1)), 0);
        assert_eq!(allowed(moved, [probes([1]), broadcasts(2)].concat()), 3);
        assert_eq!(allowed(moved, [probes([1]), broadcasts(7)].concat()), 1);
    }
}
