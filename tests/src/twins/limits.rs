//! The known ways in which a node does worse with the agent, each as narrow as the records allow.
//!
//! docs/contributing/twins.md lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::ValueEnum;

use super::history::{Address, Agent, BUFFERED, Form, History, MacKind, Owner, Reply, Step};
use super::hosts::Hosts;
use super::record::Seen;
use crate::frames::Mac;

/// The network whose router is the source.
const SOURCE: u8 = 0;
/// The requests by which the agent checks one claim to a node's address at most: five rounds to three MACs, and five
/// retries if none answers.
const MAX_NODE_PROBES: usize = 6 * 15;
/// The requests by which the agent checks whether an old MAC still answers.
const MAX_OLD_MAC_PROBES: usize = 3;
/// A reply before this time is one to the first retry, a second after the step began.
const FIRST_RETRY: Duration = Duration::from_millis(1900);

/// A difference that is known, and its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Limit {
    /// The agent is dead, and its flows are still there. Until its lease has timed out, followers resolve nothing. Then
    /// the bridge hands a reply only to the last follower that has sent a request, and only a unicast one. Followers get
    /// no announcements, and a redirect keeps its MAC until it times out. Their rows are judged again once it is back.
    AgentDead,
    /// An address has moved without a frame that corrects the rows, and a router has an old MAC that it would not have
    /// without the agent: in a copy of the source's row, in a static binding, or by chance from the reply of a second owner.
    SilentMove,
    /// With `--mirror asked`, a follower resolves a neighbour whose reply the fan-out would have brought it. That takes
    /// a request, which a proxy may answer, and connections beyond OVN's buffer need a retry.
    OnDemand,
    /// Another MAC has claimed a node's address. Static bindings follow only after probes which the old MAC leaves
    /// unanswered: these are requests, and they take time.
    NodeProbes,
    /// A request, or the reply to a follower that resolves on demand, has named another MAC than the rows have. The
    /// agent probes the old MAC. This explains no loss and no delay.
    OldMacProbes,
    /// The agent has left rows of different ages for a virtual MAC, whose replies refresh no row. By the fan-out, one
    /// router's probe then brings back another's expired row, as it does without the agent once ages differ.
    StaggeredRows,
}

/// One network's echoes in one step, on both labs.
pub(super) struct Moment<'a> {
    pub(super) address: Address,
    pub(super) network: u8,
    pub(super) without: &'a Seen,
    pub(super) with: &'a Seen,
}

impl Moment<'_> {
    fn row_with(&self) -> Option<Mac> {
        self.with.rows.get(&self.network).copied()
    }

    fn row_without(&self) -> Option<Mac> {
        self.without.rows.get(&self.network).copied()
    }
}

/// What the limits depend on of the steps so far.
#[derive(Debug, Default)]
pub(super) struct Past {
    hosts: Hosts,
    agent: Agent,
    /// Addresses for which a host has sent ARP or NDP that the followers missed, since the agent last ran.
    unsteered: BTreeSet<Address>,
    /// Addresses that have had two owners since their last announcement.
    shared: BTreeSet<Address>,
    /// Addresses whose owner has sent nothing that a running agent could have seen.
    unannounced: BTreeSet<Address>,
    /// The MAC of a stale copy that has kept a follower from sending a request, whose reply would have corrected all.
    copied: BTreeMap<Address, Mac>,
    /// The MAC of the last stray frame or proxy since an address has moved.
    false_macs: BTreeMap<Address, Mac>,
    /// Followers that have sent a request only because of a limit, and so got a proxy's reply.
    proxied: BTreeMap<(Address, u8), Limit>,
    /// Followers that have sent a request for an address.
    resolvers: BTreeSet<(Address, u8)>,
    /// Nodes' addresses that have had another owner or claimant.
    contested: BTreeSet<Address>,
    /// Addresses of the steps during which the bridge was steered.
    steered: BTreeSet<Address>,
}

impl Past {
    pub(super) fn before(history: &History) -> Self {
        Self {
            hosts: Hosts::before(history),
            ..Self::default()
        }
    }

    /// Takes note of a step, before its echoes are judged.
    pub(super) fn note(&mut self, step: &Step, without: &Seen, with: &Seen) {
        self.hosts.apply(step);
        if matches!(self.agent, Agent::Running | Agent::Dead) {
            self.steered.extend(step.address());
        }
        // Behind a fabric an address keeps its MAC, whichever host has it.
        if self.hosts.has_fabric()
            && matches!(
                step,
                Step::Move(..)
                    | Step::Share(..)
                    | Step::Balance(..)
                    | Step::Leave(..)
                    | Step::Dispute(..)
                    | Step::Stray(..)
                    | Step::Proxy(..)
            )
        {
            return;
        }
        if let Step::Move(address, _)
        | Step::Share(address, _)
        | Step::Dispute(address, ..)
        | Step::Stray(address, ..)
        | Step::Proxy(address, _) = *step
            && address.is_peer()
        {
            self.contested.insert(address);
        }
        match *step {
            Step::Agent(step) => {
                self.agent = self.agent.after(step);
                if self.agent == Agent::Running {
                    self.unsteered.clear();
                }
            }
            Step::Stray(address, host, _) | Step::Proxy(address, host) => {
                self.false_macs.insert(address, host.mac());
            }
            Step::Move(address, _) => {
                self.false_macs.remove(&address);
                self.unannounced.insert(address);
            }
            Step::Leave(address, _) => {
                self.unannounced.insert(address);
            }
            Step::Share(address, _) if self.hosts.owners(address).len() > 1 => {
                self.shared.insert(address);
            }
            Step::Send(address, host, form)
                if form != Form::Probe && self.hosts.owner(address, host).is_some() =>
            {
                self.claimed(address, form);
            }
            Step::Dispute(address, ..) => self.claimed(address, Form::Announcement),
            Step::Ping(address, ref networks, _) | Step::Talk(address, ref networks, _)
                if !with.on_demand || address.is_gateway() =>
            {
                let source = without.rows.get(&SOURCE);
                let copies = networks
                    .iter()
                    .filter(|network| **network != SOURCE && !without.rows.contains_key(network));
                // A copy may outlive the source's row.
                let mut copies = copies
                    .filter_map(|network| with.rows.get(network))
                    .filter(|mac| self.false_macs.get(&address) != Some(*mac))
                    .filter(|mac| source.is_none_or(|source| source == *mac));
                if let Some(mac) = copies.find(|mac| !self.hosts.accepts(address, **mac)) {
                    self.copied.insert(address, *mac);
                }
            }
            _ => {}
        }
        self.proxied
            .retain(|(address, _), _| self.hosts.proxy(*address).is_some());
        if let Some(address) = step.address()
            && self.hosts.proxy(address).is_some()
        {
            for &network in with.echoes.keys() {
                let limit = self.explains_requests(&Moment {
                    address,
                    network,
                    without,
                    with,
                });
                self.proxied
                    .extend(limit.map(|limit| ((address, network), limit)));
            }
        }
        let followers = with.echoes.keys().filter(|network| **network != SOURCE);
        for network in followers.filter(|network| !with.rows.contains_key(network)) {
            self.resolvers.extend(step.address().zip(Some(*network)));
        }
        if self.agent == Agent::Dead {
            // The replies to these requests did not reach the other followers either.
            self.unsteered.extend(with.requests.keys().flatten());
        }
    }

    fn claimed(&mut self, address: Address, form: Form) {
        // The fan-out brings neither NS nor requests for the node to the UDNs' routers.
        let for_all = match form {
            Form::RequestForNode | Form::UnicastRequest | Form::Probe => false,
            Form::RequestForOther => !address.is_ipv6(),
            _ => true,
        };
        if self.agent == Agent::Dead {
            self.unsteered.insert(address);
        } else if for_all {
            self.unsteered.remove(&address);
            self.copied.remove(&address);
            if self.hosts.owners(address).len() == 1 {
                self.shared.remove(&address);
            }
            if self.agent == Agent::Running {
                self.unannounced.remove(&address);
            }
        }
    }

    /// The limit by which a network reached less or later.
    pub(super) fn explains_loss(&self, moment: &Moment<'_>) -> Option<Limit> {
        let address = moment.address;
        let stale = moment.row_with();
        let stale = stale.filter(|mac| !self.hosts.accepts(address, *mac));
        let is_copy = stale.as_ref() == self.copied.get(&address);
        if stale.is_some() && (is_copy || self.shared.contains(&address)) {
            return Some(Limit::SilentMove);
        }
        if self.agent == Agent::Dead && moment.with.redirected && self.unsteered.contains(&address)
        {
            return Some(Limit::AgentDead);
        }
        if moment.network == SOURCE {
            return None;
        }
        let has_static_rows = !matches!(self.agent, Agent::Absent | Agent::Paused);
        if has_static_rows && address.is_peer() && self.unannounced.contains(&address) {
            return Some(Limit::SilentMove);
        }
        let reply = moment.with.all_replied(moment.network);
        let is_pool =
            reply.is_some() && moment.with.first_replies(moment.network).len() > BUFFERED.into();
        let proxied = self.proxied.get(&(address, moment.network)).copied();
        if let Some(limit) = self
            .explains_requests(moment)
            .filter(|_| is_pool)
            .or(proxied)
        {
            return Some(limit);
        }
        if has_static_rows && self.contested.contains(&address) {
            // The record has no static bindings. While the agent is dead, none follows a claim.
            if self.unsteered.contains(&address) || self.agent != Agent::Running {
                return Some(Limit::AgentDead);
            } else if reply.is_some() {
                return Some(Limit::NodeProbes);
            }
        }
        if self.agent == Agent::Dead && moment.row_with().is_none() {
            if moment.with.is_lease_left {
                return Some(Limit::AgentDead);
            }
            let waits =
                |network: &&u8| **network != SOURCE && !moment.with.rows.contains_key(*network);
            let mut owners = self.hosts.responders(address).into_iter();
            let unserved = moment.with.echoes.keys().filter(waits).count() > 1
                || owners.any(|owner| owner.reply == Reply::BroadcastReplies);
            // The datapath may still have the follower before this one in its cache.
            let mut resolvers = self.resolvers.iter();
            let cached = resolvers
                .any(|resolver| resolver.0 == address && resolver.1 != moment.network)
                && reply.is_some_and(|time| time < FIRST_RETRY);
            return (unserved || cached).then_some(Limit::AgentDead);
        }
        stale?;
        self.unsteered
            .contains(&address)
            .then_some(Limit::AgentDead)
    }

    /// How many of a step's requests may be the agent's probes of nodes, by address.
    pub(super) fn node_probes(&self, step: &Step, with: &Seen) -> Vec<(Address, usize)> {
        let claims = match step {
            Step::Dispute(.., seconds) => 1 + usize::from(*seconds),
            _ => 1,
        };
        let probes = |address: &Address| {
            with.requests_for(Some(*address))
                .min(claims * MAX_NODE_PROBES)
        };
        self.contested
            .iter()
            .map(|address| (*address, probes(address)))
            .collect()
    }

    /// The addresses with a virtual MAC whose rows an agent has written before it left.
    pub(super) fn staggered(&self) -> impl Iterator<Item = Address> {
        self.steered.iter().copied().filter(|address| {
            let mut owners = self.hosts.responders(*address).into_iter();
            self.agent != Agent::Running && owners.any(|owner| owner.mac == MacKind::VirtualMac)
        })
    }

    /// How many probes of an old MAC a step may cause.
    pub(super) fn old_mac_probes(&self, step: &Step, address: Address, with: &Seen) -> usize {
        let is_request = |form| match form {
            Form::RequestForNode | Form::UnicastRequest => true,
            Form::RequestForOther => address.is_ipv6(),
            _ => false,
        };
        let resolves = with
            .echoes
            .keys()
            .any(|network| *network != SOURCE && !with.rows.contains_key(network));
        let senders = match *step {
            Step::Send(_, host, form) if is_request(form) => {
                Vec::from_iter(self.hosts.owner(address, host))
            }
            Step::Stray(_, host, form) if is_request(form) => vec![Owner::plain(host)],
            _ if with.on_demand && resolves => {
                let proxy = self.hosts.proxy(address).map(Owner::plain);
                Vec::from_iter(self.hosts.responders(address).into_iter().chain(proxy))
            }
            _ => return 0,
        };
        let mut macs = senders
            .into_iter()
            .map(|sender| self.hosts.visible(sender).mac_for(address));
        let is_new = macs.any(|mac| with.rows.values().any(|old| *old != mac));
        if is_new && self.agent == Agent::Running {
            MAX_OLD_MAC_PROBES
        } else {
            0
        }
    }

    /// The limit by which a network sent requests that it did not send without the agent.
    pub(super) fn explains_requests(&self, moment: &Moment<'_>) -> Option<Limit> {
        let lacks_row = moment.row_with().is_none() && moment.row_without().is_some();
        if !lacks_row || !self.steered.contains(&moment.address) || moment.network == SOURCE {
            None
        } else if self.unsteered.contains(&moment.address) {
            Some(Limit::AgentDead)
        } else {
            (moment.with.on_demand && !moment.address.is_gateway()).then_some(Limit::OnDemand)
        }
    }
}
