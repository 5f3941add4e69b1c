//! Generates reproducible random histories for the twin labs. A history is built from episodes:
//! short scenarios such as a failover, row expiry or an agent crash. `history.rs` defines the terms.

mod former_holders;
mod hidden_moves;
mod stopping;

use clap::ValueEnum as _;
use fastrand::Rng;

use super::history::{
    Address, Agent, AgentStep, DEFAULT_THRESHOLD, DEFAULT_UDNS, FrameKind, HOST_NETWORK, HOSTS,
    History, Host, MAX_BUFFERED, MAX_CONNECTIONS, MAX_UDNS, MacKind, Networks, Owner, Reply,
    SOURCE, Step,
};
use super::hosts::Hosts;

/// With this many UDNs, OVN's meter still passes one fanned-out frame, but not two.
const MANY_UDNS: u8 = 20;
/// Age threshold for histories that exercise OVN's own timers.
const SHORT_THRESHOLD: u8 = 5;
/// Maximum number of simultaneous new connections. OVN's meter only allows 25 packets per second to
/// trigger a request.
const MAX_SIMULTANEOUS: usize = 24;
const ONE_CONNECTION: u8 = 1;
/// Long enough to send three SYNs and for the agent to take two samples.
const CONNECT_SECONDS: u8 = 5;
/// Long enough for a row to be mirrored to a follower that is using it.
const LONG_PING_SECONDS: u8 = 8;
/// Background broadcast requests per second: one rate below the agent's packet-in meter and one
/// above it.
const NOISE_RATES: [u16; 2] = [200, 800];

/// Flow replacements per second while services are changing.
const CHURN_RATE: u8 = 10;

/// Generates a history from `seed`. Its episodes share one or two addresses so that they interact.
#[must_use]
pub(crate) fn generate(seed: u64) -> History {
    let mut rng = Rng::with_seed(seed);
    // Each of these features makes a history several times slower, so enable at most one.
    let feature_roll = rng.u8(..16);
    let has_short_threshold = feature_roll < 2;
    let udns = match feature_roll {
        2 => MANY_UDNS,
        3 => MAX_UDNS,
        _ => DEFAULT_UDNS,
    };
    let is_large = udns > DEFAULT_UDNS;
    let moves_address_block = feature_roll == 4;
    let has_large_localnet = feature_roll == 5;
    let has_proxy_fabric = rng.u8(..12) == 0;
    let mut generator = Generator {
        rng,
        hosts: Hosts::default(),
        steps: Vec::new(),
        agent: Agent::Absent,
        has_large_localnet,
        udns,
    };
    let mut addresses: Vec<_> = (0..generator.rng.u8(1..=2))
        .map(|_| generator.random_address())
        .collect();
    if has_proxy_fabric && generator.percent_chance(60) {
        addresses[0] = generator.one_of(&[Address::Peer4, Address::Peer6]);
    }
    if generator.percent_chance(70) {
        generator.ensure_agent_running();
    }

    let is_slow = has_short_threshold || is_large || moves_address_block || has_large_localnet;
    let episode_roll = generator.rng.u8(..100);
    let has_hidden_move = episode_roll < if is_slow { 25 } else { 50 };
    // If two MACs reply to OVN's own broadcasts, either lab gets the wrong one by chance.
    let has_former_holder = episode_roll >= 62 && !has_short_threshold;
    // Each of the two takes as long as several other episodes.
    let has_long_episode = has_hidden_move || has_former_holder;
    let episode_count = generator.rng.u8(match (is_slow, has_long_episode) {
        (true, true) => 2..=3,
        (true, false) => 4..=5,
        (false, true) => 3..=6,
        (false, false) => 6..=10,
    });
    for episode in 0..episode_count {
        let address = generator.one_of(&addresses);
        generator.add_episode(address);
        if has_short_threshold && episode % 2 == 1 {
            generator.pass_time(address);
        }
        if generator.percent_chance(40) {
            generator.ensure_agent_running();
        }
    }

    generator.ensure_agent_running();
    if has_long_episode {
        let address = if has_hidden_move {
            generator.add_hidden_move(addresses[0], has_short_threshold)
        } else {
            generator.add_former_holder(addresses[0])
        };
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if !has_long_episode && generator.percent_chance(60) {
        generator.replace_rarely_used_server(addresses[0]);
    }
    if has_large_localnet {
        generator.request_node_mac_from_gateways();
    }
    if moves_address_block {
        generator.move_block();
    }
    generator.add_fault_lookalike(&addresses);
    for address in addresses {
        generator.ping_from(address, (0..=udns).collect());
    }
    if generator.percent_chance(50) {
        generator.stop_permanently();
    }

    // Drop repeated steps, except for blocks, which are deliberately announced more than once.
    generator
        .steps
        .dedup_by(|step, last| step == last && !step.address().is_some_and(Address::is_block));
    if generator.percent_chance(60) {
        generator.add_host_to_pings();
        generator.add_host_traffic_before_last_silent_move();
    }
    History {
        threshold: if has_short_threshold {
            SHORT_THRESHOLD.into()
        } else {
            DEFAULT_THRESHOLD
        },
        udns,
        has_proxy_fabric,
        has_large_localnet,
        steps: generator.steps,
    }
}

struct Generator {
    rng: Rng,
    hosts: Hosts,
    steps: Vec<Step>,
    agent: Agent,
    /// Whether the bridge has so many localnet ports that a broadcast exceeds the resubmit limit.
    has_large_localnet: bool,
    udns: u8,
}

impl Generator {
    fn push(&mut self, step: Step) {
        if let Step::Agent(step) = step {
            self.agent = self.agent.after(step);
        }
        self.hosts.apply(&step);
        self.steps.push(step);
    }

    fn percent_chance(&mut self, percent: u8) -> bool {
        self.rng.u8(..100) < percent
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        // Draw a `u32`, so that the sequence does not depend on the machine's word size.
        choices[self.rng.u32(..choices.len() as u32) as usize]
    }

    fn random_address(&mut self) -> Address {
        let choices = match self.rng.u8(..10) {
            0 => [Address::Peer4, Address::Peer6].as_slice(),
            1 | 2 => &[Address::Gateway4, Address::Gateway6],
            _ => &[Address::A4, Address::B4, Address::A6, Address::B6],
        };
        self.one_of(choices)
    }

    fn random_networks(&mut self) -> Networks {
        if self.percent_chance(50) {
            return [self.rng.u8(..=self.udns)].into();
        }
        // Draw a non-empty bitmask with one bit per network.
        let bits = self.rng.u32(1..(2 << self.udns));
        (0..=self.udns)
            .filter(|network| (bits >> network) & 1 == 1)
            .collect()
    }

    /// Picks a host that does not own the address, if possible.
    fn other_host(&mut self, address: Address) -> Host {
        let free: Vec<_> = (1..=HOSTS)
            .map(Host)
            .filter(|host| self.hosts.owner(address, *host).is_none())
            .collect();
        if free.is_empty() {
            return Host(1);
        }
        self.one_of(&free)
    }

    fn new_owner(&mut self, address: Address) -> Owner {
        let mut owner = Owner::with_defaults(self.other_host(address));
        // Nodes run Linux, with one MAC and ordinary replies.
        if address.is_peer() {
            return owner;
        }
        if self.percent_chance(25) {
            owner.mac = self.one_of(&[MacKind::VirtualMac, MacKind::MulticastMac]);
        }
        if self.percent_chance(25) {
            owner.reply = Reply::BroadcastReplies;
            if address.is_ipv6() && self.percent_chance(50) {
                owner.reply = Reply::BareReplies;
            }
        }
        owner
    }

    fn send_random_frame(&mut self, address: Address, host: Host) {
        let mut forms = FrameKind::value_variants().to_vec();
        if !address.is_ipv6() {
            forms.retain(|form| !matches!(form, FrameKind::NoOverride | FrameKind::NoLinkLayer));
        }
        // Make announcements three times as likely as the other forms.
        forms.extend([FrameKind::Announcement; 2]);
        let form = self.one_of(&forms);
        self.push(Step::Send(address, host, form));
    }

    fn ping(&mut self, address: Address) {
        let networks = if self.udns > DEFAULT_UDNS && self.percent_chance(50) {
            (1..=self.one_of(&[6, 7, 12, self.udns])).collect()
        } else {
            self.random_networks()
        };
        self.ping_from(address, networks);
    }

    /// Pings from each network, with a random number of connections per pod.
    fn ping_from(&mut self, address: Address, networks: Networks) {
        let max_per_pod = (1..=MAX_BUFFERED)
            .rfind(|per_pod| usize::from(*per_pod) * networks.len() <= MAX_SIMULTANEOUS)
            .unwrap_or(1);
        let per_pod = self.one_of(&[1, 1, max_per_pod.min(2), max_per_pod]);
        self.push(Step::Ping(address, networks, per_pod));
    }

    /// Makes the node's own host take part in most pings.
    fn add_host_to_pings(&mut self) {
        for step in &mut self.steps {
            if let Step::Ping(_, networks, _) | Step::PingFor(_, networks, _) = step
                && self.rng.u8(..4) > 0
            {
                networks.insert(HOST_NETWORK);
            }
        }
    }

    /// Moves a block of several hundred in-use addresses to another host.
    fn move_block(&mut self) {
        let block = self.one_of(&[Address::Block4, Address::Block6]);
        let mut networks = self.random_networks();
        if self.percent_chance(50) {
            networks.insert(SOURCE);
        }
        self.push(Step::Move(block, Owner::with_defaults(Host(3))));
        self.push(Step::Learn(block, networks.clone()));
        self.push(Step::Move(block, Owner::with_defaults(Host(4))));
        let form = self.one_of(&[FrameKind::Announcement, FrameKind::GratuitousReply]);
        for _ in 0..self.rng.u8(1..=2) {
            self.push(Step::Send(block, Host(4), form));
        }
        self.push(Step::Ping(block, networks, ONE_CONNECTION));
    }

    /// Adds healthy behaviour that resembles a fault. Avoids the `used` addresses, where real
    /// faults would mask a false incident.
    fn add_fault_lookalike(&mut self, used: &[Address]) {
        use Address::{A4, A6, B4, B6, Gateway4, Gateway6, Peer4, Peer6, Service4, Service6};
        let unused = |addresses: &[Address]| {
            let mut addresses = addresses.to_vec();
            addresses.retain(|address| !used.contains(address));
            addresses
        };
        let address = self.one_of(&unused(&[A4, B4, A6, B6, Gateway4, Gateway6]));
        let first = address.initial_owner().unwrap_or(Host(3));
        let network = self.rng.u8(..=self.udns);
        let unused_peers = unused(&[Peer4, Peer6]);
        match self.rng.u8(..6) {
            // A firewall that filters TCP.
            0 | 1 => {
                self.assign_and_ping(address, Owner::with_defaults(first));
                self.push(Step::Connect(address, [network].into(), CONNECT_SECONDS));
                self.ping(address);
            }
            // Two load-balancing routers.
            2 => {
                self.assign_and_ping(address, Owner::with_defaults(first));
                self.push(Step::Balance(address, Host(4)));
                self.resolve_repeatedly(address);
            }
            // A redundant pair of switches.
            3 => {
                self.assign_and_ping(address, Owner::switch(Host(3)));
                self.push(Step::Share(address, Owner::switch(Host(4))));
                self.resolve_repeatedly(address);
            }
            // A peer node that is drained.
            4 if !unused_peers.is_empty() => {
                let peer = self.one_of(&unused_peers);
                self.ping(peer);
                self.push(Step::DrainNode(peer));
                self.push(Step::Wait(CONNECT_SECONDS));
            }
            // A UDN's pod connects to a service address that no host announces.
            _ => {
                let service = self.one_of(&[Service4, Service6]);
                let udn = network.max(1);
                self.push(Step::Connect(service, [udn].into(), CONNECT_SECONDS));
            }
        }
    }

    /// Assigns an address to `owner` and pings it.
    fn assign_and_ping(&mut self, address: Address, owner: Owner) {
        if self.hosts.owners(address) != [owner] {
            self.push(Step::Move(address, owner));
            self.push(Step::Send(address, owner.host, FrameKind::Announcement));
        }
        self.ping(address);
    }

    fn resolve_repeatedly(&mut self, address: Address) {
        for _ in 0..4 {
            self.push(Step::ExpireRows(address, (0..=self.udns).collect()));
            self.ping(address);
        }
    }

    fn ensure_agent_running(&mut self) {
        match self.agent {
            Agent::Running => {}
            Agent::Paused => self.push(Step::Agent(AgentStep::Resume)),
            _ => self.push(Step::Agent(AgentStep::Start)),
        }
    }

    /// Makes the gateways resolve the node's address.
    fn request_node_mac_from_gateways(&mut self) {
        for address in [Address::Gateway4, Address::Gateway6] {
            if let Some(owner) = self.hosts.owners(address).first().copied() {
                self.push(Step::Send(address, owner.host, FrameKind::RequestForNode));
            }
        }
    }

    /// Resolves an address and fails it over while the flows are being replaced repeatedly.
    fn fail_over_under_churn(&mut self, address: Address) {
        self.push(Step::Churn(CHURN_RATE));
        self.push(Step::ExpireRows(address, (0..=self.udns).collect()));
        self.ping(address);
        self.fail_over(address);
        self.push(Step::Churn(0));
    }

    /// Adds a random episode. The width of each range below is that episode's weight.
    fn add_episode(&mut self, address: Address) {
        let Some(owner) = self.hosts.owners(address).first().copied() else {
            return self.add_first_owner(address);
        };
        match self.rng.u8(..124) {
            0..13 => self.ping(address),
            13..20 => self.fail_over_under_churn(address),
            // Flooding hundreds of frames per second to that many ports would saturate a CPU.
            20..24 if self.has_large_localnet => self.fail_over(address),
            20..24 => {
                let rate = self.one_of(&NOISE_RATES);
                self.push(Step::Noise(rate));
                self.fail_over(address);
                self.ping(address);
                self.push(Step::Noise(0));
            }
            24..45 => self.fail_over(address),
            45..55 => self.send_random_frame(address, owner.host),
            55..73 => self.expire_rows(address),
            73..79 => self.share_temporarily(address, owner),
            79..84 => {
                let host = self.other_host(address);
                let seconds = self.rng.u8(1..=3);
                self.push(Step::Dispute(address, host, seconds));
                self.ping(address);
            }
            84..87 => {
                self.push(Step::Leave(address, owner.host));
                if self.percent_chance(40) {
                    self.ping(address);
                }
            }
            87..90 => {
                let host = self.other_host(address);
                self.push(Step::Send(address, host, FrameKind::Probe));
            }
            90..93 => self.push(Step::ReplaceFlows),
            93..100 => self.stop_agent(),
            100..112 => self.open_connection_pool(address),
            112..119 => self.send_stray_request(address, owner),
            _ => self.proxy_temporarily(address, owner),
        }
    }

    /// Pings a neighbour from one network, then opens a connection pool to it from a pod.
    fn open_connection_pool(&mut self, address: Address) {
        let network = self.rng.u8(..=self.udns);
        let udn = self.rng.u8(1..=self.udns);
        self.push(Step::Ping(address, [network].into(), ONE_CONNECTION));
        self.push(Step::Ping(address, [udn].into(), MAX_CONNECTIONS));
    }

    /// Makes a host that does not own `address` use it as the sender of a request to the node.
    fn send_stray_request(&mut self, address: Address, owner: Owner) {
        self.ping(address);
        let host = self.other_host(address);
        let form = self.one_of(&[FrameKind::RequestForNode, FrameKind::UnicastRequest]);
        self.push(Step::SendAsNonOwner(address, host, form));
        self.ping(address);
        self.push(Step::Send(address, owner.host, FrameKind::Announcement));
    }

    /// Makes a firewall start proxying an address that one network already uses, just before
    /// another network first sends to it.
    fn proxy_temporarily(&mut self, address: Address, owner: Owner) {
        let network = self.rng.u8(..=self.udns);
        let udn = self.rng.u8(1..=self.udns);
        let firewall = self.other_host(address);
        self.ping_from(address, [network].into());
        self.push(Step::Proxy(address, firewall));
        self.ping_from(address, [udn].into());
        self.ping_from(address, [network, udn].into());
        self.push(Step::Leave(address, firewall));
        self.push(Step::Send(address, owner.host, FrameKind::Announcement));
    }

    fn add_first_owner(&mut self, address: Address) {
        // Occasionally ping before the host exists, so that OVN buffers the packet.
        if self.percent_chance(8) {
            self.ping(address);
        }
        let owner = self.new_owner(address);
        self.push(Step::Move(address, owner));
        if self.percent_chance(40) {
            self.send_random_frame(address, owner.host);
        }
        if self.percent_chance(75) {
            self.ping(address);
        }
    }

    fn fail_over(&mut self, address: Address) {
        let owner = self.new_owner(address);
        self.push(Step::Move(address, owner));
        if self.percent_chance(92) {
            self.send_random_frame(address, owner.host);
        }
        if self.percent_chance(75) {
            self.ping(address);
        }
    }

    fn expire_rows(&mut self, address: Address) {
        // Expire the rows of all networks, except those that keep sending.
        let mut networks: Networks = (0..=self.udns).collect();
        if self.percent_chance(70) {
            let active = self.random_networks();
            networks.retain(|network| !active.contains(network));
            // A follower's row only outlives the source's if the agent sees traffic using it.
            if networks.contains(&SOURCE) {
                self.push(Step::PingFor(address, active, LONG_PING_SECONDS));
            }
        }
        if !networks.is_empty() {
            self.push(Step::ExpireRows(address, networks));
        }
        match self.rng.u8(..3) {
            0 => self.fail_over(address),
            1 => self.ping(address),
            _ => {}
        }
    }

    fn share_temporarily(&mut self, address: Address, first: Owner) {
        let second = self.new_owner(address);
        self.push(Step::Share(address, second));
        if self.percent_chance(60) {
            self.send_random_frame(address, second.host);
        }
        self.ping(address);
        let (leaving, remaining) = self.one_of(&[(first, second), (second, first)]);
        self.push(Step::Leave(address, leaving.host));
        self.push(Step::Send(address, remaining.host, FrameKind::Announcement));
        self.ping(address);
    }

    /// Spends one to three age thresholds idle or sending traffic, so that OVN's timers fire.
    fn pass_time(&mut self, address: Address) {
        let networks = self.random_networks();
        // A row that was in use lasts for two thresholds, and for three if OVN probes it.
        let thresholds = self.one_of(&[1, 1, 2, 3]);
        let seconds = thresholds * SHORT_THRESHOLD + 2;
        let is_owned = !self.hosts.owners(address).is_empty();
        if is_owned && thresholds < 3 && self.percent_chance(60) {
            self.push(Step::PingFor(address, networks, seconds));
        } else {
            self.push(Step::Wait(seconds));
        }
    }
}

#[cfg(test)]
mod tests;
