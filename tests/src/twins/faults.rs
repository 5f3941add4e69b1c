//! Which faults a history has injected so far. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Address, Agent, AgentStep, Form, History, MacKind, Owner, Reply, Step};
use super::hosts::Hosts;

/// Failovers of one address that are still ordinary in the few seconds of a history.
const ORDINARY_MOVES: u8 = 2;

/// What can be wrong with an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// Pods send to the address, but no host owns it.
    NoOwner,
    /// Two hosts own or claim the address, or it keeps moving.
    TwoOwners,
    /// The address's MAC differs from the last one that the routers got, or from its Node object.
    OldMac,
    /// Its owner's replies lack the MAC.
    UselessReplies,
}

/// The faults of each address.
#[derive(Debug, Default)]
pub(super) struct Faults {
    hosts: Hosts,
    injected: BTreeSet<(Address, Fault)>,
    /// Addresses that have had an owner, and how often they got another.
    moves: BTreeMap<Address, u8>,
    /// Addresses whose new owner has not announced itself yet.
    silent: BTreeSet<Address>,
    agent: Agent,
}

impl Faults {
    /// Records the faults that a step injects.
    pub(super) fn note(&mut self, step: &Step) {
        if let Step::Send(address, _, Form::Announcement) = step
            && self.agent != Agent::Dead
        {
            self.silent.remove(address);
        }
        let silent = std::mem::take(&mut self.silent).into_iter();
        self.injected
            .extend(silent.map(|address| (address, Fault::OldMac)));
        match *step {
            Step::Agent(step) => self.agent = self.agent.after(step),
            Step::Move(address, owner) => {
                if self.moves.contains_key(&address) || address.first_owner().is_some() {
                    self.silent.insert(address);
                    *self.moves.entry(address).or_default() += 1;
                }
                let moves = *self.moves.entry(address).or_default();
                if moves > ORDINARY_MOVES {
                    self.inject(address, Fault::TwoOwners);
                }
                if address.is_peer() {
                    self.inject(address, Fault::OldMac);
                }
                if owner.reply == Reply::BareReplies {
                    self.inject(address, Fault::UselessReplies);
                }
            }
            Step::Share(address, owner) if is_pair(&self.hosts, address, owner) => {}
            Step::Share(address, _)
            | Step::Dispute(address, ..)
            | Step::Stray(address, ..)
            | Step::Proxy(address, _) => {
                self.inject(address, Fault::TwoOwners);
                self.inject(address, Fault::OldMac);
            }
            Step::Leave(address, _) => self.inject(address, Fault::NoOwner),
            Step::Ping(address, ..) | Step::Talk(address, ..) => {
                if self.is_vacant(address) {
                    self.inject(address, Fault::NoOwner);
                }
            }
            Step::Connect(address, ..) => {
                if self.is_vacant(address) && !address.is_service() {
                    self.inject(address, Fault::NoOwner);
                }
            }
            Step::ReplaceFlows
            | Step::Churn(_)
            | Step::Balance(..)
            | Step::Drain(_)
            | Step::Send(..)
            | Step::Age(..)
            | Step::Learn(..)
            | Step::Noise(_)
            | Step::Wait(_) => {}
        }
        self.hosts.apply(step);
    }

    fn inject(&mut self, address: Address, fault: Fault) {
        self.injected.insert((address, fault));
    }

    /// How many hosts have an address now.
    pub(super) fn owners(&self, address: Address) -> usize {
        self.hosts.owners(address).len()
    }

    /// Whether no host has an address now.
    pub(super) fn is_vacant(&self, address: Address) -> bool {
        self.hosts.owners(address).is_empty()
    }

    /// Whether one of these faults was injected for an address.
    pub(super) fn has(&self, address: Address, faults: &[Fault]) -> bool {
        faults
            .iter()
            .any(|fault| self.injected.contains(&(address, *fault)))
    }
}

/// Whether one more owner has the virtual MAC that all others have, as the second switch of a pair does.
fn is_pair(hosts: &Hosts, address: Address, new: Owner) -> bool {
    let owners = hosts.owners(address);
    let is_switch = |owner: &Owner| *owner == Owner::switch(owner.host);
    !owners.is_empty() && owners.iter().chain([&new]).all(is_switch)
}

impl History {
    /// Returns this history on a healthy network: hosts appear, pods send, rows age, the agent restarts, and an address fails
    /// over to a new host that announces it. Firewalls, shared load, pairs of switches, services and drained nodes stay.
    #[must_use]
    pub fn without_faults(&self) -> Self {
        let mut steps = Vec::new();
        let mut hosts = Hosts::default();
        let mut owners = BTreeMap::<Address, Vec<u8>>::new();
        for step in &self.steps {
            let kept = match *step {
                Step::Agent(AgentStep::Start)
                | Step::ReplaceFlows
                | Step::Churn(_)
                | Step::Age(..)
                | Step::Learn(..)
                | Step::Noise(_)
                | Step::Drain(_)
                | Step::Wait(_) => vec![step.clone()],
                Step::Share(address, owner) if is_pair(&hosts, address, owner) => {
                    vec![step.clone()]
                }
                Step::Balance(address, _) if !hosts.owners(address).is_empty() => {
                    vec![step.clone()]
                }
                Step::Connect(address, ..) if address.is_service() => vec![step.clone()],
                Step::Agent(_) => vec![step.clone(), Step::Agent(AgentStep::Start)],
                Step::Move(address, owner) if !address.is_peer() => {
                    let first = address.first_owner().map(|host| host.0);
                    let former = owners
                        .entry(address)
                        .or_insert_with(|| first.into_iter().collect::<Vec<_>>());
                    if former.contains(&owner.host.0) || former.len() > usize::from(ORDINARY_MOVES)
                    {
                        continue;
                    }
                    former.push(owner.host.0);
                    let owner = if owner.mac == MacKind::VirtualMac {
                        Owner::switch(owner.host)
                    } else {
                        Owner::plain(owner.host)
                    };
                    vec![
                        Step::Move(address, owner),
                        Step::Send(address, owner.host, Form::Announcement),
                    ]
                }
                Step::Send(address, host, _) if hosts.owner(address, host).is_some() => {
                    vec![step.clone()]
                }
                Step::Ping(address, ..) | Step::Talk(address, ..) | Step::Connect(address, ..)
                    if !hosts.owners(address).is_empty() =>
                {
                    vec![step.clone()]
                }
                _ => continue,
            };
            for step in &kept {
                hosts.apply(step);
            }
            steps.extend(kept);
        }
        Self { steps, ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::twins::generate;

    fn injected_faults(history: &History) -> BTreeSet<(Address, Fault)> {
        let mut faults = Faults::default();
        for step in &history.steps {
            faults.note(step);
        }
        faults.injected
    }

    #[test]
    fn a_failover_is_a_fault_only_if_it_is_not_announced_at_once() {
        let moved =
            |end: &str| injected_faults(&format!("move a4 h1; move a4 h2; {end}").parse().unwrap());
        assert_eq!(moved("send a4 h2 announcement; ping a4 1"), [].into());
        assert_eq!(moved("ping a4 1"), [(Address::A4, Fault::OldMac)].into());
    }

    #[test]
    fn most_histories_have_a_fault_and_none_has_one_once_they_are_taken_out() {
        let histories = || (0..200).map(generate);
        assert!(
            histories()
                .filter(|history| !injected_faults(history).is_empty())
                .count()
                > 100
        );
        for history in histories().map(|history| history.without_faults()) {
            assert_eq!(injected_faults(&history), [].into(), "{history}");
        }
    }
}
