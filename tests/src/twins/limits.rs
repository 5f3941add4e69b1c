//! Decides whether a known limitation explains a difference between the twin labs. Each condition
//! is as narrow as the recorded data allows.
//!
//! A limit only excuses loss for as long as its cause persists, and only [`Limit::MovedBack`]
//! applies to the source. See docs/contributing/twins.md for the full list.
//!
//! The *source* is the default network's gateway router, the *followers* are the UDNs' routers, and
//! a *row* is a router's MAC binding. `with` and `without` are the labs with and without the agent.
//! The agent *heals* a stale MAC by probing for the new one. Its *shared lookup* lets followers use
//! the source's rows, and a *lease* is a flow that expires unless the agent renews it.
//! A *stray* frame claims an address that its sender does not own. A *redirect* is a temporary flow
//! that rewrites an old MAC. The *fan-out* copies ARP and NDP to every gateway router.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::excuse::{Excuse, Limit, PingComparison};
use super::history::{
    Address, Agent, AgentStep, Form, History, Host, MAX_BUFFERED, MAX_UDNS, MacKind, Owner, SOURCE,
    Step,
};
use super::hosts::Hosts;
use super::pods::RETRY;
use super::record::Observation;
use crate::frames::Mac;

/// Maximum number of probes sent to verify one claim to a node's address: three to each of three
/// MACs, retried five times if there is no answer.
const MAX_NODE_PROBES: usize = 3 * 3 * (1 + 5);
/// Probes per attempt to heal an unresponsive MAC: three unicast and two broadcast.
const MAX_HEALING_PROBES: usize = 5;
/// The maximum time that a running agent needs to heal a stale MAC that a pod keeps sending to.
const MAX_HEALING_TIME: Duration = Duration::from_secs(3);
/// Minimum interval between probes to a responsive MAC.
const REACHABLE_TIME: Duration = Duration::from_secs(60);
/// Number of probes sent to check whether an old MAC still responds.
const MAX_OLD_MAC_PROBES: usize = 3;
/// Time for the leases to expire after the agent is killed or frozen.
const LEASE: Duration = Duration::from_secs(4);
/// The time until a dead agent's redirects expire.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(6);
/// The time until a dead agent's shared lookup expires.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(40);
/// The time until an agent stops steering after it has lost its southbound connection or lock.
const MIRROR_GRACE: Duration = Duration::from_secs(8);
/// Minimum interval between probes for a node's address.
const NODE_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// A dead MAC, and the MACs that the agent may have replaced it with.
#[derive(Debug)]
struct HealedMac {
    replaced: Mac,
    successors: Vec<Mac>,
}

/// State accumulated from earlier steps, used to decide whether a limit applies.
#[derive(Debug, Default)]
pub(super) struct LimitTracker {
    hosts: Hosts,
    agent: Agent,
    /// How long a stale row can survive. OVN may refresh it for one age threshold after the last
    /// packet, and it expires one threshold later.
    row_lifetime: Duration,
    /// When the agent last started or stopped running.
    agent_changed_at: Duration,
    /// When the lease left behind by the last agent expires.
    lease_end: Duration,
    /// When each address last lost an owner.
    moved_at: BTreeMap<Address, Duration>,
    /// When a host last sent a frame from each address.
    last_claim_at: BTreeMap<Address, Duration>,
    /// Addresses whose ARP or NDP frames the followers have missed since the agent last ran.
    missed_updates: BTreeSet<Address>,
    /// Addresses that followers used while the agent was dead and could not mirror rows.
    unmirrored_addresses: BTreeSet<Address>,
    /// Addresses whose current owner has not announced itself while the agent was running.
    unannounced: BTreeSet<Address>,
    /// Stale MACs that a follower used instead of sending a request. The reply to that request
    /// would have corrected every router.
    stale_copies: BTreeMap<Address, Mac>,
    /// The dead MAC that pods last sent to while the agent ran, and the owners' MACs at that time.
    healed_macs: BTreeMap<Address, HealedMac>,
    /// The MAC most recently advertised by a stray frame or proxy. Cleared when the address moves.
    non_owner_macs: BTreeMap<Address, Mac>,
    /// Followers that received a proxy's reply because a limit forced them to send a request.
    proxied_followers: BTreeMap<(Address, u8), Limit>,
    /// Node addresses that another host has owned or claimed.
    contested_addresses: BTreeSet<Address>,
    /// Addresses used while steering was active.
    steered_addresses: BTreeSet<Address>,
    /// When pods last started sending to a MAC that is valid but returns no traffic, per address.
    probed_at: BTreeMap<Address, Duration>,
}

impl LimitTracker {
    pub(super) fn new(history: &History) -> Self {
        Self {
            hosts: Hosts::new(history),
            row_lifetime: 2 * Duration::from_secs(history.threshold.into()),
            ..Self::default()
        }
    }

    /// Records a step. Must be called before judging its pings.
    pub(super) fn record(&mut self, step: &Step, without: &Observation, with: &Observation) {
        self.hosts.apply(step);
        if matches!(self.agent, Agent::Running | Agent::Dead) {
            self.steered_addresses.extend(step.address());
        }
        if let (Agent::Dead | Agent::Expired, Step::Talk(address, ..)) = (self.agent, step) {
            self.unmirrored_addresses.insert(*address);
        }
        // Behind a fabric, a change of owner does not change the visible MAC.
        let changes_owner = matches!(
            step,
            Step::Move(..)
                | Step::Share(..)
                | Step::Balance(..)
                | Step::Leave(..)
                | Step::Dispute(..)
                | Step::Stray(..)
                | Step::Proxy(..)
        );
        if self.hosts.has_fabric() && changes_owner {
            return;
        }

        if let Step::Move(address, _)
        | Step::Share(address, _)
        | Step::Dispute(address, ..)
        | Step::Stray(address, ..)
        | Step::Proxy(address, _) = *step
            && address.is_peer()
        {
            self.contested_addresses.insert(address);
        }
        if let Step::Send(address, ..) | Step::Stray(address, ..) | Step::Dispute(address, ..) =
            *step
        {
            self.last_claim_at.insert(address, with.at);
        }

        match *step {
            Step::Agent(step) => self.record_agent_step(step, with.at),
            Step::Stray(address, host, _) | Step::Proxy(address, host) => {
                self.non_owner_macs.insert(address, host.mac());
            }
            Step::Move(address, _) => {
                self.non_owner_macs.remove(&address);
                self.moved_at.insert(address, with.at);
                self.unannounced.insert(address);
            }
            Step::Leave(address, _) => {
                self.moved_at.insert(address, with.at);
                self.unannounced.insert(address);
            }
            Step::Send(address, host, form)
                if form != Form::Probe && self.hosts.owner(address, host).is_some() =>
            {
                self.record_claim(address, form, with.at);
            }
            Step::Dispute(address, ..) => self.record_claim(address, Form::Announcement, with.at),
            Step::Ping(address, ref networks, _) | Step::Talk(address, ref networks, _)
                if !with.on_demand || address.is_gateway() =>
            {
                // Look for a follower that uses a stale copy of the source's MAC, whereas in the
                // baseline it has no row and would send a request. A copy may outlive its original.
                let source_mac = without.rows.get(&SOURCE);
                let mut copies = networks
                    .iter()
                    .filter(|network| **network != SOURCE && !without.rows.contains_key(network))
                    .filter_map(|network| self.mac_in_use(with, *network))
                    .filter(|mac| self.non_owner_macs.get(&address) != Some(mac))
                    .filter(|mac| source_mac.is_none_or(|source_mac| source_mac == mac));
                if let Some(mac) = copies.find(|mac| !self.hosts.accepts(address, *mac)) {
                    self.stale_copies.insert(address, mac);
                }
            }
            _ => {}
        }

        if let Some(address) = step.address() {
            self.record_proxy(address, without, with);
            self.record_healing(address, without);
        }
        if self.agent == Agent::Dead {
            // The replies to these requests did not reach the other followers either.
            self.missed_updates.extend(with.requests.keys().flatten());
        }
    }

    fn record_agent_step(&mut self, step: AgentStep, at: Duration) {
        let was_running = self.agent == Agent::Running;
        self.agent = self.agent.after(step);
        let is_running = self.agent == Agent::Running;
        if was_running != is_running {
            self.agent_changed_at = at;
            self.lease_end = match step {
                AgentStep::Kill | AgentStep::Freeze => at + LEASE,
                AgentStep::LoseDatabase | AgentStep::LoseLock => at + MIRROR_GRACE,
                _ => at,
            };
        }
        if self.agent == Agent::Running {
            self.missed_updates.clear();
        }
    }

    /// Notes that the agent may have healed `address` if the baseline's pods sent to a dead MAC.
    fn record_healing(&mut self, address: Address, without: &Observation) {
        let mut macs_in_use = without
            .echoes
            .keys()
            .filter_map(|network| without.rows.get(network));
        if self.agent == Agent::Running
            && let Some(dead_mac) = macs_in_use.find(|mac| !self.hosts.accepts(address, **mac))
        {
            let macs = self
                .hosts
                .responders(address)
                .into_iter()
                .map(|owner| owner.mac_for(address))
                .collect();
            let healed = HealedMac {
                replaced: *dead_mac,
                successors: macs,
            };
            self.healed_macs.insert(address, healed);
        }
    }

    /// Records which followers received a proxy's reply for `address` because of a known limit.
    fn record_proxy(&mut self, address: Address, without: &Observation, with: &Observation) {
        if self.hosts.proxy(address).is_none() {
            self.proxied_followers
                .retain(|(proxied, _), _| *proxied != address);
        }
        for &network in with.echoes.keys() {
            let pings = PingComparison {
                address,
                network,
                without,
                with,
            };
            if let Some(limit) = self.limit_for_proxy_request(&pings) {
                // The fan-out delivers the proxy's reply to every router.
                let recipients = match self.agent {
                    Agent::Running => network..=network,
                    _ => 1..=MAX_UDNS,
                };
                self.proxied_followers
                    .extend(recipients.map(|network| ((address, network), limit)));
            }
        }
    }

    /// Records whether the followers saw a frame in which a host claims `address`.
    fn record_claim(&mut self, address: Address, form: Form, at: Duration) {
        // The fan-out does not deliver NS, or requests for the node's address, to UDN routers.
        let reaches_all_routers = match form {
            Form::RequestForNode | Form::UnicastRequest | Form::Probe => false,
            Form::RequestForOther => !address.is_ipv6(),
            _ => true,
        };
        let is_flooded = reaches_all_routers && at >= self.lease_end;
        if self.agent == Agent::Dead && !is_flooded {
            self.missed_updates.insert(address);
        } else if reaches_all_routers {
            self.missed_updates.remove(&address);
            self.stale_copies.remove(&address);
            if self.agent == Agent::Running {
                self.unannounced.remove(&address);
            }
        }
    }

    /// Returns the MAC that a router uses in the lab with the agent, ignoring static bindings.
    fn mac_in_use(&self, with: &Observation, network: u8) -> Option<Mac> {
        if let Some(mac) = with.rows.get(&network) {
            return Some(*mac);
        }
        if !with.shared_lookup || matches!(self.agent, Agent::Absent | Agent::Paused) {
            return None;
        }
        with.rows.get(&SOURCE).copied()
    }

    /// Returns the applicable limit that excuses the longest outage.
    pub(super) fn excuse(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        if pings.network == SOURCE {
            return self.excuse_moved_back(pings);
        }
        let excuses = [
            self.excuse_moved_back(pings),
            self.excuse_silent_move(pings),
            self.excuse_static_binding(pings),
            self.excuse_own_request(pings),
            self.excuse_missed_frame(pings),
            self.excuse_unchecked_stray(pings),
            self.excuse_no_resolver(pings),
        ];
        excuses
            .into_iter()
            .flatten()
            .max_by_key(|excuse| excuse.outage)
    }

    /// Returns the time left until a row pointing at the previous owner expires.
    fn until_expiry(&self, pings: &PingComparison<'_>) -> Duration {
        let moved_at = self.moved_at.get(&pings.address);
        moved_at.map_or(Duration::ZERO, |moved_at| {
            pings.time_until(*moved_at + self.row_lifetime)
        })
    }

    /// Excuses a follower that uses a stale MAC from the source after an unannounced move.
    fn excuse_silent_move(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let is_valid = |mac: &Mac| self.hosts.accepts(pings.address, *mac);
        let mac = self.mac_in_use(pings.with, pings.network)?;
        let is_stale_copy = !is_valid(&mac) && self.stale_copies.get(&pings.address) == Some(&mac);
        let can_be_corrected =
            self.agent == Agent::Running && pings.with.rows.get(&SOURCE).is_some_and(is_valid);
        let outage = self.until_expiry(pings).min(self.until_healed(pings, mac));
        (is_stale_copy && !can_be_corrected).then(|| Limit::SilentMove.excuse_for(outage))
    }

    /// Excuses a healed router after the address has returned, unannounced, to its old MAC.
    fn excuse_moved_back(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let HealedMac {
            replaced,
            successors,
        } = self.healed_macs.get(&pings.address)?;
        let mac = self.mac_in_use(pings.with, pings.network)?;
        let has_moved_back = pings.bound_mac_without_agent() == Some(*replaced)
            && successors.contains(&mac)
            && !self.hosts.accepts(pings.address, mac)
            && self.unannounced.contains(&pings.address);
        let outage = self.until_expiry(pings).min(self.until_healed(pings, mac));
        has_moved_back.then(|| Limit::MovedBack.excuse_for(outage))
    }

    /// Returns the time the agent needs to heal a stale MAC. A MAC that still answers probes is
    /// never healed.
    fn until_healed(&self, pings: &PingComparison<'_>, mac: Mac) -> Duration {
        let is_proxy = self.hosts.proxy(pings.address).map(Host::mac) == Some(mac);
        if self.agent != Agent::Running || is_proxy {
            return Duration::MAX;
        }
        let probed_at = self
            .probed_at
            .get(&pings.address)
            .filter(|at| **at < pings.with.at);
        let until_next_probe =
            probed_at.map_or(Duration::ZERO, |at| pings.time_until(*at + REACHABLE_TIME));
        MAX_HEALING_TIME + until_next_probe
    }

    /// Returns how many healing probes this step's traffic may trigger. None are allowed if the MAC
    /// in use responds.
    pub(super) fn allowed_healing_probes(
        &mut self,
        step: &Step,
        address: Address,
        with: &Observation,
    ) -> usize {
        if matches!(self.agent, Agent::Absent | Agent::Paused) {
            return 0;
        }
        let last_lost_ping_at = with
            .echoes
            .values()
            .flatten()
            .flatten()
            .filter(|echo| echo.answered.is_none())
            .map(|echo| echo.sent)
            .max();
        let last_loss_at = match *step {
            Step::Connect(.., seconds) => Some(Duration::from_secs(seconds.into())),
            Step::Ping(..) | Step::Talk(..) => last_lost_ping_at,
            _ => return 0,
        };

        let owners = self.hosts.responders(address);
        let sends_from_other_mac = owners
            .iter()
            .any(|owner| owner.mac_for(address) != owner.host.mac());
        let is_filtered = matches!(step, Step::Connect(..))
            || (self.hosts.has_fabric() && last_loss_at.is_some());
        if sends_from_other_mac || is_filtered {
            self.probed_at.insert(address, with.at);
        }

        match last_loss_at {
            // Allow one attempt, plus another for every two seconds of loss.
            Some(lost_at) => MAX_HEALING_PROBES * (1 + (lost_at.as_secs() / 2) as usize),
            None if sends_from_other_mac => 1,
            None => 0,
        }
    }

    /// Excuses a static binding for a node's address that is stale or is still being verified.
    fn excuse_static_binding(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let address = pings.address;
        if matches!(self.agent, Agent::Absent | Agent::Paused)
            || !self.contested_addresses.contains(&address)
        {
            return None;
        }
        let mac = pings.with.static_mac?;
        let is_stale = !self.hosts.accepts(address, mac);
        if is_stale && (self.agent != Agent::Running || self.unannounced.contains(&address)) {
            return Some(Limit::StaticBinding.excuse_for(self.until_healed(pings, mac)));
        }
        // The agent also probes on startup.
        let claimed_at = self
            .last_claim_at
            .get(&address)
            .copied()
            .unwrap_or_default();
        let end = claimed_at.max(self.agent_changed_at) + NODE_PROBE_INTERVAL;
        Some(Limit::NodeProbes.excuse_for(pings.time_until(end)))
    }

    /// Excuses a follower that had to resolve a neighbour for which the baseline already had a row.
    fn excuse_own_request(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let proxy = self.hosts.proxy(pings.address).map(Host::mac);
        if let Some(limit) = self.proxied_followers.get(&(pings.address, pings.network))
            && pings
                .bound_mac_with_agent()
                .is_none_or(|mac| Some(mac) == proxy)
        {
            // The proxy answers OVN's probes, so the row lasts as long as the proxy.
            return Some(limit.excuse_for(Duration::MAX));
        }
        let limit = self.limit_for_extra_requests(pings)?;
        let overflows_buffer = pings.with.connections(pings.network).len() > MAX_BUFFERED.into();
        overflows_buffer.then(|| limit.excuse_for(RETRY))
    }

    /// Excuses a follower row or redirect that is stale because the update arrived while the agent
    /// was dead.
    fn excuse_missed_frame(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        if !self.missed_updates.contains(&pings.address) {
            return None;
        }
        if pings
            .bound_mac_with_agent()
            .is_some_and(|mac| !self.hosts.accepts(pings.address, mac))
        {
            return Some(Limit::AgentDead.excuse_for(self.until_expiry(pings)));
        }
        let outage = pings.time_until(self.agent_changed_at + REDIRECT_TIMEOUT);
        pings
            .with
            .redirected
            .then(|| Limit::AgentDead.excuse_for(outage))
    }

    /// Excuses a follower that picks up a stray frame's MAC from the source through a dead agent's
    /// shared lookup.
    fn excuse_unchecked_stray(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let stray = *self.non_owner_macs.get(&pings.address)?;
        let is_shared = pings.bound_mac_with_agent().is_none()
            && self.mac_in_use(pings.with, pings.network) == Some(stray);
        let is_unchecked = self.agent != Agent::Running
            && *self.last_claim_at.get(&pings.address)? >= self.agent_changed_at;
        let outage = pings.time_until(self.agent_changed_at + LOOKUP_TIMEOUT);
        (is_shared && is_unchecked).then(|| Limit::AgentDead.excuse_for(outage))
    }

    /// Excuses a follower that resolves a neighbour through a dead agent's flows.
    fn excuse_no_resolver(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let PingComparison { network, with, .. } = *pings;
        if self.agent != Agent::Dead
            || with.at >= self.lease_end
            || self.mac_in_use(with, network).is_some()
        {
            return None;
        }
        Some(Limit::AgentDead.excuse_for(pings.time_until(self.lease_end)))
    }

    /// Whether the source's row stays wrong because this follower has no need to send the request
    /// that would correct it.
    pub(super) fn leaves_source_stale(&self, pings: &PingComparison<'_>) -> bool {
        let with = pings.with;
        let source = with.rows.get(&SOURCE);
        pings.network != SOURCE
            && source.is_some_and(|mac| !self.hosts.accepts(pings.address, *mac))
            && (with.static_mac.is_some() || self.mac_in_use(with, pings.network).is_some())
    }

    /// Returns the limit, if any, that made a follower send a request for a proxied address.
    pub(super) fn limit_for_proxy_request(&self, pings: &PingComparison<'_>) -> Option<Limit> {
        self.hosts.proxy(pings.address)?;
        self.limit_for_extra_requests(pings)
    }

    /// Returns how many requests in this step can be attributed to node probes, per address.
    pub(super) fn allowed_node_probes(
        &self,
        step: &Step,
        with: &Observation,
    ) -> Vec<(Address, usize)> {
        let claims = match step {
            Step::Dispute(.., seconds) => 1 + usize::from(*seconds),
            _ => 1,
        };
        let probes = |address: &Address| {
            with.requests_for(Some(*address))
                .min(claims * MAX_NODE_PROBES)
        };
        self.contested_addresses
            .iter()
            .map(|address| (*address, probes(address)))
            .collect()
    }

    /// Returns the virtual-MAC addresses whose rows were written by an agent that no longer runs.
    pub(super) fn addresses_with_staggered_rows(&self) -> impl Iterator<Item = Address> {
        self.steered_addresses.iter().copied().filter(|address| {
            let mut owners = self.hosts.responders(*address).into_iter();
            self.agent != Agent::Running && owners.any(|owner| owner.mac == MacKind::VirtualMac)
        })
    }

    /// How many probes of an old MAC a step may cause.
    pub(super) fn allowed_old_mac_probes(
        &self,
        step: &Step,
        address: Address,
        with: &Observation,
    ) -> usize {
        let is_request = |form| match form {
            Form::RequestForNode | Form::UnicastRequest => true,
            Form::RequestForOther => address.is_ipv6(),
            _ => false,
        };
        let has_resolving_follower = with
            .echoes
            .keys()
            .any(|network| *network != SOURCE && !with.rows.contains_key(network));
        let senders = match *step {
            Step::Send(_, host, form) if is_request(form) => self
                .hosts
                .owner(address, host)
                .into_iter()
                .collect::<Vec<_>>(),
            Step::Stray(_, host, form) if is_request(form) => vec![Owner::plain(host)],
            _ if with.on_demand && has_resolving_follower => {
                let proxy = self.hosts.proxy(address).map(Owner::plain);
                self.hosts
                    .responders(address)
                    .into_iter()
                    .chain(proxy)
                    .collect::<Vec<_>>()
            }
            _ => return 0,
        };
        let has_new_mac = senders
            .into_iter()
            .map(|sender| self.hosts.visible(sender).mac_for(address))
            .any(|mac| with.rows.values().any(|old| *old != mac));
        if has_new_mac && self.agent == Agent::Running {
            MAX_OLD_MAC_PROBES
        } else {
            0
        }
    }

    /// Returns the limit, if any, that made a network send more requests than in the baseline.
    pub(super) fn limit_for_extra_requests(&self, pings: &PingComparison<'_>) -> Option<Limit> {
        let lacks_row =
            pings.bound_mac_with_agent().is_none() && pings.bound_mac_without_agent().is_some();
        let lacks_steered_row = lacks_row && self.steered_addresses.contains(&pings.address);
        if !lacks_steered_row || pings.network == SOURCE {
            None
        } else if self.missed_updates.contains(&pings.address) {
            Some(Limit::AgentDead)
        } else if pings.address.is_gateway() {
            None
        } else if pings.with.on_demand {
            Some(Limit::OnDemand)
        } else {
            let is_left_without_binding = match self.agent {
                Agent::Running | Agent::Dead => {
                    self.unmirrored_addresses.contains(&pings.address)
                        && !pings.with.rows.contains_key(&SOURCE)
                }
                Agent::Absent | Agent::Paused | Agent::Expired => true,
            };
            if pings.with.shared_lookup && is_left_without_binding {
                Some(Limit::AgentLeft)
            } else {
                None
            }
        }
    }
}
