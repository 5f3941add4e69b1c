//! Decides whether a known limitation explains a difference between the twin labs. Each condition
//! is as narrow as the recorded data allows.
//!
//! Each `Limit` is one known limitation. It only excuses loss for as long as its cause persists,
//! and only [`Limit::SilentMove`] and [`Limit::AsLinux`] apply to the source, to the host, and to
//! an agent that only heals. `excuse.rs` lists them all.
//!
//! `with` is the lab with the agent, and `without` is the baseline lab. A stray frame claims an
//! address that its sender does not own. docs/contributing/architecture.md defines the other terms.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use neighsteer_common::ids::Mac;

use super::{
    excuse::{Excuse, Limit, PingComparison},
    history::{
        Address, Agent, AgentStep, FrameKind, HOST_NETWORK, History, Host, MAX_BUFFERED, MAX_UDNS,
        MacKind, SOURCE, Step, is_follower,
    },
    hosts::Hosts,
    pods::RETRY,
    record::Observation,
};

/// The maximum time that a running agent needs to heal a stale MAC that a pod keeps sending to.
const MAX_HEALING_TIME: Duration = Duration::from_secs(3);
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

type NetworkIndex = u8;

/// State accumulated from earlier steps, used to decide whether a limit applies.
#[derive(Debug, Default)]
pub(super) struct LimitTracker {
    pub(super) hosts: Hosts,
    pub(super) agent: Agent,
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
    /// Addresses whose owners have changed, and have sent no frame since.
    silently_moved: BTreeSet<Address>,
    /// The MAC most recently advertised by a stray frame or proxy. Cleared when the address moves.
    non_owner_macs: BTreeMap<Address, Mac>,
    /// Followers that received a proxy's reply because a limit forced them to send a request.
    proxied_followers: BTreeMap<(Address, NetworkIndex), Limit>,
    /// Node addresses that another host has owned or claimed.
    pub(super) contested_addresses: BTreeSet<Address>,
    /// Addresses used while steering was active.
    steered_addresses: BTreeSet<Address>,
    /// Addresses whose traffic has not shown which MAC works, so that a repair can be slow.
    misleading_traffic: BTreeSet<Address>,
    /// Gateways and nodes that have moved twice, so that the agent may know another live MAC.
    moved_twice: BTreeSet<Address>,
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
        self.record_misleading_traffic(step);
        if matches!(self.agent, Agent::Running | Agent::Dead) {
            self.steered_addresses.extend(step.address());
        }
        if let (Agent::Dead | Agent::Expired | Agent::Stopped, Step::PingFor(address, ..)) =
            (self.agent, step)
        {
            self.unmirrored_addresses.insert(*address);
        }
        // If the switch fabric answers every request with its own MAC, the node sees no change of
        // owner.
        let changes_owner = matches!(
            step,
            Step::Move(..)
                | Step::Share(..)
                | Step::Balance(..)
                | Step::Leave(..)
                | Step::Dispute(..)
                | Step::SendAsNonOwner(..)
                | Step::Proxy(..)
        );
        if self.hosts.has_proxy_fabric() && changes_owner {
            return;
        }

        if let Step::Move(address, _)
        | Step::Share(address, _)
        | Step::Dispute(address, ..)
        | Step::SendAsNonOwner(address, ..)
        | Step::Proxy(address, _) = *step
            && address.is_peer()
        {
            self.contested_addresses.insert(address);
        }
        if let Step::Send(address, ..)
        | Step::MissAnnouncement(address, ..)
        | Step::SendAsNonOwner(address, ..)
        | Step::Dispute(address, ..) = *step
        {
            self.last_claim_at.insert(address, with.at);
        }

        match *step {
            Step::Agent(step) => self.record_agent_step(step, with.at),
            Step::SendAsNonOwner(address, host, _) | Step::Proxy(address, host) => {
                self.non_owner_macs.insert(address, host.mac());
            }
            Step::Move(address, _) => {
                self.non_owner_macs.remove(&address);
                self.silently_moved.insert(address);
                let has_own_rows = address.is_gateway() || address.is_peer();
                if self.moved_at.insert(address, with.at).is_some() && has_own_rows {
                    self.moved_twice.insert(address);
                }
                self.unannounced.insert(address);
            }
            Step::Leave(address, _) => {
                self.silently_moved.insert(address);
                self.moved_at.insert(address, with.at);
                self.unannounced.insert(address);
            }
            Step::Send(address, host, kind)
                if kind != FrameKind::Probe && self.hosts.owner(address, host).is_some() =>
            {
                self.record_claim(address, kind, with.at);
            }
            Step::MissAnnouncement(address, host, _)
                if self.hosts.owner(address, host).is_some() =>
            {
                self.record_claim(address, FrameKind::Announcement, with.at);
            }
            Step::Dispute(address, ..) => {
                self.record_claim(address, FrameKind::Announcement, with.at);
            }
            // With `--mirror asked`, only the gateway's row is copied in advance.
            Step::Ping(address, ref networks, _)
            | Step::PingFor(address, ref networks, _)
            | Step::Query(address, ref networks, _)
                if !with.mirrors_on_demand || address.is_gateway() =>
            {
                self.record_stale_copy(address, networks.iter().copied(), without, with);
            }
            _ => {}
        }

        if let Some(address) = step.address() {
            self.record_proxy(address, without, with);
        }
        if self.agent == Agent::Dead {
            // The replies to these requests did not reach the other followers either.
            self.missed_updates.extend(with.requests.keys().flatten());
        }
    }

    fn record_misleading_traffic(&mut self, step: &Step) {
        match *step {
            Step::Move(address, owner) | Step::Share(address, owner)
                if owner.mac != MacKind::OwnMac =>
            {
                self.misleading_traffic.insert(address);
            }
            Step::Hang(address, _) | Step::Deliver(address, _) | Step::Connect(address, ..) => {
                self.misleading_traffic.insert(address);
            }
            _ => {}
        }
    }

    /// Records a stale MAC that a follower has copied from the source. Without the agent, that
    /// follower has no row and sends a request instead.
    fn record_stale_copy(
        &mut self,
        address: Address,
        networks: impl Iterator<Item = u8>,
        without: &Observation,
        with: &Observation,
    ) {
        let source_mac = without.rows.get(&SOURCE);
        let followers_without_row =
            networks.filter(|network| is_follower(*network) && !without.rows.contains_key(network));
        // A copy has the source's MAC, unless the source's row has already expired.
        let mut copies = followers_without_row
            .filter_map(|network| self.mac_in_use(with, network))
            .filter(|mac| self.non_owner_macs.get(&address) != Some(mac))
            .filter(|mac| source_mac.is_none_or(|source_mac| source_mac == mac));
        if let Some(mac) = copies.find(|mac| !self.hosts.accepts(address, *mac)) {
            self.stale_copies.insert(address, mac);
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
                // A running agent returns the reply only to the router that sent the request.
                // Otherwise, ovnkube-node's flows copy it to every router.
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
    fn record_claim(&mut self, address: Address, kind: FrameKind, at: Duration) {
        self.silently_moved.remove(&address);
        // ovnkube-node's flows give UDN routers neither NS nor requests for the node's address.
        let reaches_all_routers = match kind {
            FrameKind::RequestForNode | FrameKind::UnicastRequest | FrameKind::Probe => false,
            FrameKind::RequestForOther => !address.is_ipv6(),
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
        if !with.shared_lookup
            || !is_follower(network)
            || matches!(self.agent, Agent::Absent | Agent::Paused | Agent::Stopped)
        {
            return None;
        }
        with.rows.get(&SOURCE).copied()
    }

    /// Returns the applicable limit that excuses the longest outage.
    pub(super) fn excuse(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        if !pings.is_steered() {
            return self.excuse_healing(pings);
        }
        let excuses = [
            self.excuse_healing(pings),
            self.excuse_silent_move(pings),
            self.excuse_static_binding(pings),
            self.excuse_own_request(pings),
            self.excuse_missed_frame(pings),
            self.excuse_shared_stray_mac(pings),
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
        let outage = self.until_expiry(pings).min(self.until_healed());
        if is_stale_copy && !can_be_corrected {
            Some(Limit::SilentMove.excuse_for(outage))
        } else {
            None
        }
    }

    /// Excuses a loss beside a running agent for [`MAX_HEALING_TIME`] after a silent move, and beyond
    /// that only if the Linux host has it too.
    fn excuse_healing(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let PingComparison {
            address,
            network,
            with,
            ..
        } = *pings;
        if self.agent != Agent::Running {
            return None;
        }
        let stale_mac = self
            .mac_in_use(with, network)
            .filter(|mac| !self.hosts.accepts(address, *mac));
        // Linux needs up to a minute to leave a dead MAC. That excuses no follower if traffic
        // shows the move and no other MAC is known, because healing promises more.
        let may_heal_slowly = !is_follower(network)
            || self.misleading_traffic.contains(&address)
            || self.moved_twice.contains(&address);
        let may_wait_for_linux =
            self.hosts.has_useless_responder(address) || (stale_mac.is_some() && may_heal_slowly);
        let linux_outage = with.linux_outage();
        if may_wait_for_linux && !linux_outage.is_zero() {
            return Some(Limit::AsLinux.excuse_for(linux_outage.saturating_add(MAX_HEALING_TIME)));
        }

        let mac = stale_mac?;
        // A follower's request would have corrected the source and the host too.
        let lacks_request = !is_follower(network) && self.stale_copies.get(&address) == Some(&mac);
        let outage = self.until_expiry(pings).min(MAX_HEALING_TIME);
        (lacks_request || self.silently_moved.contains(&address))
            .then(|| Limit::SilentMove.excuse_for(outage))
    }

    /// Returns the time for which a stale MAC may stay in use.
    fn until_healed(&self) -> Duration {
        if self.agent == Agent::Running {
            MAX_HEALING_TIME
        } else {
            Duration::MAX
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
            return Some(Limit::StaticBinding.excuse_for(self.until_healed()));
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
        if overflows_buffer {
            Some(limit.excuse_for(RETRY))
        } else {
            None
        }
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
        if pings.with.redirected {
            Some(Limit::AgentDead.excuse_for(outage))
        } else {
            None
        }
    }

    /// Excuses a follower that picks up a stray frame's MAC from the source through a dead agent's
    /// shared lookup.
    fn excuse_shared_stray_mac(&self, pings: &PingComparison<'_>) -> Option<Excuse> {
        let stray = *self.non_owner_macs.get(&pings.address)?;
        let is_shared = pings.bound_mac_with_agent().is_none()
            && self.mac_in_use(pings.with, pings.network) == Some(stray);
        let arrived_after_agent_stopped = self.agent != Agent::Running
            && *self.last_claim_at.get(&pings.address)? >= self.agent_changed_at;
        let outage = pings.time_until(self.agent_changed_at + LOOKUP_TIMEOUT);
        if is_shared && arrived_after_agent_stopped {
            Some(Limit::AgentDead.excuse_for(outage))
        } else {
            None
        }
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

    /// Whether the source's row or the host's entry stays wrong because this follower has no need
    /// to send the request that would correct it, and no agent runs to heal it.
    pub(super) fn leaves_source_or_host_stale(&self, pings: &PingComparison<'_>) -> bool {
        let with = pings.with;
        let is_stale = |network: u8| {
            let mac = with.rows.get(&network);
            mac.is_some_and(|mac| !self.hosts.accepts(pings.address, *mac))
        };
        pings.is_steered()
            && self.agent != Agent::Running
            && (is_stale(SOURCE) || is_stale(HOST_NETWORK))
            && (with.static_mac.is_some() || self.mac_in_use(with, pings.network).is_some())
    }

    /// Returns the limit, if any, that made a follower send a request for a proxied address.
    pub(super) fn limit_for_proxy_request(&self, pings: &PingComparison<'_>) -> Option<Limit> {
        self.hosts.proxy(pings.address)?;
        self.limit_for_extra_requests(pings)
    }

    /// Returns the virtual-MAC addresses whose rows were written by an agent that no longer runs.
    /// These rows expire at different times, which causes extra requests.
    pub(super) fn addresses_with_staggered_rows(&self) -> impl Iterator<Item = Address> {
        self.steered_addresses.iter().copied().filter(|address| {
            let mut owners = self.hosts.responders(*address).into_iter();
            self.agent != Agent::Running && owners.any(|owner| owner.mac.is_virtual())
        })
    }

    /// Returns the limit, if any, that made a network send more requests than in the baseline.
    pub(super) fn limit_for_extra_requests(&self, pings: &PingComparison<'_>) -> Option<Limit> {
        let lacks_row =
            pings.bound_mac_with_agent().is_none() && pings.bound_mac_without_agent().is_some();
        if !lacks_row || !self.steered_addresses.contains(&pings.address) || !pings.is_steered() {
            None
        } else if self.missed_updates.contains(&pings.address) {
            Some(Limit::AgentDead)
        } else if pings.address.is_gateway() {
            None
        } else if pings.with.mirrors_on_demand {
            Some(Limit::OnDemand)
        } else {
            let is_left_without_binding = match self.agent {
                Agent::Running | Agent::Dead => {
                    self.unmirrored_addresses.contains(&pings.address)
                        && !pings.with.rows.contains_key(&SOURCE)
                }
                Agent::Absent | Agent::Paused | Agent::Expired | Agent::Stopped => true,
            };
            if pings.with.shared_lookup && is_left_without_binding {
                Some(Limit::AgentLeft)
            } else {
                None
            }
        }
    }
}
