//! Tracks the faults that a history has injected so far, and derives fault-free variants of
//! histories. Performs no I/O.
//!
//! A *history* is a scripted sequence of network events. An address's *owner* is the host that
//! answers ARP or NDP for it.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Address, Agent, AgentStep, FrameKind, History, Owner, Reply, Step};
use super::hosts::Hosts;

/// How many times an address can fail over within one short history before it is considered to be
/// flapping.
const MAX_ORDINARY_MOVES: u8 = 2;

/// What can be wrong with an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// Pods send to the address, but no host owns it, or its owner hangs.
    NoOwner,
    /// Two hosts own or claim the address, or it keeps moving.
    TwoOwners,
    /// The current MAC differs from the one the routers last learnt, or from the one in the Node
    /// object.
    OldMac,
    /// The owner replies without including its MAC.
    RepliesWithoutMac,
}

/// The faults injected so far, per address.
#[derive(Debug, Default)]
pub(super) struct Faults {
    hosts: Hosts,
    injected: BTreeSet<(Address, Fault)>,
    /// Number of ownership changes for each address that has ever had an owner.
    moves: BTreeMap<Address, u8>,
    /// Addresses whose new owner has not announced itself yet.
    unannounced: BTreeSet<Address>,
    agent: Agent,
}

impl Faults {
    /// Records the faults that a step injects.
    pub(super) fn record(&mut self, step: &Step) {
        if let Step::Send(address, _, FrameKind::Announcement) = step
            && self.agent != Agent::Dead
        {
            self.unannounced.remove(address);
        }
        // A move that is not announced in the very next step leaves the routers with an old MAC.
        let unannounced = std::mem::take(&mut self.unannounced).into_iter();
        self.injected
            .extend(unannounced.map(|address| (address, Fault::OldMac)));

        match *step {
            Step::Agent(action) => self.agent = self.agent.after(action),
            Step::Move(address, owner) => {
                // Gaining a first owner does not count as a move.
                if self.moves.contains_key(&address) || address.initial_owner().is_some() {
                    self.unannounced.insert(address);
                    *self.moves.entry(address).or_default() += 1;
                }
                // Record that the address has had an owner, even if it has never moved.
                self.moves.entry(address).or_insert(0);
                if self.moves[&address] > MAX_ORDINARY_MOVES {
                    self.inject(address, Fault::TwoOwners);
                }
                // A peer's Node object keeps the MAC of its first owner.
                if address.is_peer() {
                    self.inject(address, Fault::OldMac);
                }
                if owner.reply == Reply::BareReplies {
                    self.inject(address, Fault::RepliesWithoutMac);
                }
            }
            Step::Share(address, owner) if forms_switch_pair(&self.hosts, address, owner) => {}
            Step::Share(address, _)
            | Step::Dispute(address, ..)
            | Step::SendAsNonOwner(address, ..)
            | Step::Proxy(address, _) => {
                self.inject(address, Fault::TwoOwners);
                self.inject(address, Fault::OldMac);
            }
            Step::MissAnnouncement(address, ..) => self.inject(address, Fault::OldMac),
            Step::Leave(address, _) | Step::Hang(address, _) => {
                self.inject(address, Fault::NoOwner);
            }
            Step::Ping(address, ..) | Step::PingFor(address, ..) | Step::Query(address, ..) => {
                if self.is_unowned(address) {
                    self.inject(address, Fault::NoOwner);
                }
            }
            Step::Connect(address, ..) => {
                if self.is_unowned(address) && !address.is_service() {
                    self.inject(address, Fault::NoOwner);
                }
            }
            Step::ReplaceFlows
            | Step::Churn(_)
            | Step::Balance(..)
            | Step::Refuse(..)
            | Step::Deliver(..)
            | Step::DrainNode(_)
            | Step::Send(..)
            | Step::ExpireRows(..)
            | Step::Learn(..)
            | Step::Noise(_)
            | Step::Wait(_) => {}
        }
        self.hosts.apply(step);
    }

    fn inject(&mut self, address: Address, fault: Fault) {
        self.injected.insert((address, fault));
    }

    /// Returns the number of hosts that currently own `address`.
    pub(super) fn owner_count(&self, address: Address) -> usize {
        self.hosts.owners(address).len()
    }

    /// Whether `address` is currently unowned.
    pub(super) fn is_unowned(&self, address: Address) -> bool {
        self.hosts.owners(address).is_empty()
    }

    /// Whether one of these faults was injected for an address.
    pub(super) fn has(&self, address: Address, faults: &[Fault]) -> bool {
        faults
            .iter()
            .any(|fault| self.injected.contains(&(address, *fault)))
    }
}

/// Whether `new_owner` shares a virtual MAC with all existing owners, like the second switch in a
/// redundant pair.
fn forms_switch_pair(hosts: &Hosts, address: Address, new_owner: Owner) -> bool {
    let owners = hosts.owners(address);
    let is_switch = |owner: &Owner| *owner == Owner::switch(owner.host);
    !owners.is_empty() && owners.iter().chain([&new_owner]).all(is_switch)
}

impl History {
    /// Returns a fault-free variant of this history.
    ///
    /// Hosts still appear, pods send traffic, rows expire and the agent restarts, but every
    /// failover is announced and targets a new host. Firewalls, load balancing, switch pairs,
    /// services and drained nodes are preserved.
    #[must_use]
    pub(crate) fn without_faults(&self) -> Self {
        let mut steps = Vec::new();
        let mut hosts = Hosts::default();
        let mut former_owners_by_address = BTreeMap::<Address, Vec<u8>>::new();
        for step in &self.steps {
            let replacement_steps = match *step {
                Step::Agent(AgentStep::Start)
                | Step::ReplaceFlows
                | Step::Churn(_)
                | Step::ExpireRows(..)
                | Step::Learn(..)
                | Step::Noise(_)
                | Step::DrainNode(_)
                | Step::Wait(_) => vec![step.clone()],
                Step::Share(address, owner) if forms_switch_pair(&hosts, address, owner) => {
                    vec![step.clone()]
                }
                Step::Balance(address, _) if !hosts.owners(address).is_empty() => {
                    vec![step.clone()]
                }
                Step::Connect(address, ..) if address.is_service() => vec![step.clone()],
                // Restart the agent straight after any step that may stop it.
                Step::Agent(_) => vec![step.clone(), Step::Agent(AgentStep::Start)],
                Step::Move(address, owner) if !address.is_peer() => {
                    let initial_owner = address.initial_owner().map(|host| host.0);
                    let former_owners = former_owners_by_address
                        .entry(address)
                        .or_insert_with(|| initial_owner.into_iter().collect::<Vec<_>>());
                    // Skip moves that would look like flapping.
                    if former_owners.contains(&owner.host.0)
                        || former_owners.len() > usize::from(MAX_ORDINARY_MOVES)
                    {
                        continue;
                    }
                    former_owners.push(owner.host.0);
                    let owner = if owner.mac.is_virtual() {
                        Owner::switch(owner.host)
                    } else {
                        Owner::with_defaults(owner.host)
                    };
                    vec![
                        Step::Move(address, owner),
                        Step::Send(address, owner.host, FrameKind::Announcement),
                    ]
                }
                Step::Send(address, host, _) if hosts.owner(address, host).is_some() => {
                    vec![step.clone()]
                }
                Step::Ping(address, ..)
                | Step::PingFor(address, ..)
                | Step::Query(address, ..)
                | Step::Connect(address, ..)
                    if !hosts.owners(address).is_empty() =>
                {
                    vec![step.clone()]
                }
                _ => continue,
            };
            for step in &replacement_steps {
                hosts.apply(step);
            }
            steps.extend(replacement_steps);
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
            faults.record(step);
        }
        faults.injected
    }

    #[test]
    fn only_unannounced_failover_is_a_fault() {
        // The IPv4 address `a4` fails over from host `h1` to host `h2`.
        let faults_after_move = |later_steps: &str| {
            injected_faults(
                &format!("move a4 h1; move a4 h2; {later_steps}")
                    .parse()
                    .unwrap(),
            )
        };
        assert_eq!(
            faults_after_move("send a4 h2 announcement; ping a4 1"),
            [].into()
        );
        assert_eq!(
            faults_after_move("ping a4 1"),
            [(Address::A4, Fault::OldMac)].into()
        );
    }

    #[test]
    fn without_faults_removes_all_generated_faults() {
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
