//! Plays histories on a real OVN lab and records the result of each step. The lab is reset and
//! reused between histories.
//!
//! A *history* is a scripted sequence of network events, and a *row* is a `MAC_Binding` row.
//! The *fan-out* copies ARP and NDP to every gateway router. The agent *steers* them to one router,
//! the *source*, instead. The other routers are *followers*.

mod host;
mod rows;
mod wires;

use std::{
    fmt, mem,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};

use super::{
    history::{
        Address, Agent, DEFAULT_THRESHOLD, DEFAULT_UDNS, FrameKind, HOST_NETWORK, History,
        LINUX_HOST, LabSize, Networks, Owner, Step,
    },
    hosts::Hosts,
    linux_host::LinuxHost,
    load::Threads,
    meter::Bucket,
    packets::AddressPlan,
    pods::{Pace, Pods},
    record::{Observation, Record},
    text::value_name,
    wire::{Noise, State, Wire},
};
use crate::{
    lab::{
        AgentProcess, Daemon, Lab, Manager, Manifests, Network, OvnVersion, Release,
        check_interrupted, wait_until,
    },
    redirects,
    rig::LockHolder,
    vm,
};

/// Timeout for the agent to start or exit, with headroom for a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the lab must be idle before the next step. ovn-controller delays rows learnt from a
/// broadcast by up to 50 ms, and the agent delays rows for 100 ms after a request.
const QUIET: Duration = Duration::from_millis(130);
/// Used instead of [`QUIET`] while the lab's threads are waiting for a CPU.
const BUSY_QUIET: Duration = Duration::from_millis(750);
/// Number of ports on the large localnet.
const LARGE_LOCALNET_PORTS: u16 = 300;

/// Whether a lab runs the agent, and in which mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Mode {
    /// The default: followers share the source's bindings, and rows in sustained use are mirrored
    Auto,
    /// Mirror every row to every follower
    All,
    /// Mirror only the rows that a follower uses
    Asked,
    /// Heal without steering
    Heal,
    /// Run the agent with all feature gates off
    Observe,
    /// Run without the agent, so any difference is caused by the harness
    NoAgent,
}

impl Mode {
    pub(super) fn steers(self) -> bool {
        matches!(self, Self::Auto | Self::All | Self::Asked)
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&value_name(self))
    }
}

/// A lab with its hosts and pods.
#[derive(Debug)]
pub struct Node {
    pub(super) mode: Mode,
    udns: u8,
    /// Whether the bridge also has a localnet with [`LARGE_LOCALNET_PORTS`] ports.
    has_large_localnet: bool,
    /// The agent's state after the steps so far. It is also tracked on a lab without an agent.
    pub(super) agent_state: Agent,
    /// Whether the agent has run with the fan-out still in place during this history.
    pub(super) has_run_without_steering: bool,
    /// The simulated flow manager started by a `churn` step.
    churn: Option<Manager>,
    /// The routers' `mac_binding_age_threshold`, in seconds.
    threshold: u32,
    pub(super) agent: Option<AgentProcess>,
    /// The client that has taken the agent's lock.
    pub(super) lock_holder: Option<LockHolder>,
    started: Instant,
    /// Whether an agent has run since the last `cleanup`.
    pub(super) agent_has_run: bool,
    /// Whether the agent has steered during this history.
    pub(super) has_steered: bool,
    /// The service addresses used by this history.
    service_ips: Vec<IpAddr>,
    /// A model of OVN's rate limit on the packets that make a router send an ARP request.
    resolve_meter: Bucket,
    pub(super) manifests: Manifests,
    pods: Pods,
    linux_host: LinuxHost,
    pub(super) wire: Wire,
    // Must be declared last so that it is dropped after the fields that use it.
    pub(super) lab: Lab,
}

impl Node {
    /// Starts a lab with three UDNs. Uses the kernel datapath when running in a VM.
    ///
    /// # Errors
    /// If the lab fails to start or its pods cannot reach the gateway.
    pub fn start(version: OvnVersion, mode: Mode) -> Result<Self> {
        let size = LabSize {
            udns: DEFAULT_UDNS,
            has_large_localnet: false,
        };
        Self::with_size(version, Release::V1_3, mode, size)
    }

    pub(super) fn with_size(
        version: OvnVersion,
        ovnkube: Release,
        mode: Mode,
        LabSize {
            udns,
            has_large_localnet,
        }: LabSize,
    ) -> Result<Self> {
        let mut builder = Lab::builder()
            .version(version)
            .release(ovnkube)
            .udns(udns.into());
        if vm::kernel().is_some() {
            builder = builder.kernel_datapath();
        }
        let lab = builder.pods_on_networks(0..=udns.into()).start()?;
        host::add_default_routes(&lab)?;
        let linux_host = LinuxHost::start(&lab)?;

        let mut node = Self {
            mode,
            udns,
            has_large_localnet,
            agent_state: Agent::Absent,
            has_run_without_steering: false,
            churn: None,
            threshold: DEFAULT_THRESHOLD,
            agent: None,
            lock_holder: None,
            started: Instant::now(),
            agent_has_run: false,
            has_steered: false,
            service_ips: Vec::new(),
            resolve_meter: Bucket::default(),
            manifests: lab.manifests()?,
            pods: Pods::open(&lab, &linux_host.netns)?,
            linux_host,
            wire: Wire::attach(&lab)?,
            lab,
        };

        // Check connectivity first, since two broken labs would trivially agree. This also lets the
        // pods resolve their routers.
        for address in [Address::Gateway4, Address::Gateway6] {
            let senders = || (0..=udns).chain([HOST_NETWORK]);
            let step = Step::Ping(address, senders().collect(), 1);
            wait_until(TIMEOUT, format_args!("replies to `{step}`"), || {
                let has_peer = false;
                let observation = node.step(&step, has_peer)?;
                let mut replies = senders().map(|network| observation.time_to_all_replies(network));
                let are_answered = replies.all(|reply| reply.is_some());
                ensure!(
                    are_answered && observation.linux_outage().is_zero(),
                    "{observation}"
                );
                Ok(())
            })?;
        }
        if has_large_localnet || udns > DEFAULT_UDNS {
            node.pin_port_numbers()?;
        }
        if has_large_localnet {
            node.lab
                .add_localnet_with_ports(LARGE_LOCALNET_PORTS, None)?;
        }
        Ok(node)
    }

    /// The order of a fan-out depends on the port numbers. With equal numbers, the same routers of
    /// both labs miss a frame that exceeds the meter or the resubmit limit.
    fn pin_port_numbers(&self) -> Result<()> {
        for network in self.lab.networks() {
            let number = format!("ofport_request={}", 100 + network.0);
            self.lab
                .vsctl(["set", "interface", &network.patch_port(), &number])?;
        }
        Ok(())
    }

    pub(super) fn size(&self) -> LabSize {
        LabSize {
            udns: self.udns,
            has_large_localnet: self.has_large_localnet,
        }
    }

    pub(super) fn udns(&self) -> u8 {
        self.udns
    }

    pub(super) fn address_plan(&self) -> AddressPlan {
        self.wire.state().address_plan
    }

    pub(super) fn has_agent(&self) -> bool {
        self.agent.is_some()
    }

    /// Runs a command, and returns its JSON output (or else its error text) and its exit code.
    pub(super) fn run_json(&self, arguments: &[&str]) -> Result<(Value, usize)> {
        let mut command = self.lab.neighsteer(arguments)?;
        command.envs(self.lab.shell_environment());
        let output = command.args(["--output", "json"]).output()?;
        let error_text = |_| String::from_utf8_lossy(&output.stderr).into();
        let value = serde_json::from_slice(&output.stdout).unwrap_or_else(error_text);
        let code = output
            .status
            .code()
            .context("the command was killed by a signal")?;
        Ok((value, code.try_into()?))
    }

    /// Returns the number of packets dropped by OVN's meters, or 0 if the agent has not run with
    /// the fan-out in place.
    pub(super) fn fan_out_drops(&self) -> Result<u64> {
        if !self.has_run_without_steering {
            return Ok(0);
        }
        let text = self
            .lab
            .ofctl_on("br-int", &["-OOpenFlow15", "meter-stats"], &[])?;
        // Each section of the output starts with the meter ID. Band 0 counts the drops.
        let is_ovn_meter = |meter: &&str| {
            let id = meter.split(' ').next().and_then(|id| id.parse().ok());
            id.is_some_and(|id| !neighsteer_ovn::mirroring::shared_lookup::is_meter(id))
        };
        let drops = text
            .split("meter:")
            .filter(is_ovn_meter)
            .flat_map(str::lines)
            .filter_map(|line| line.strip_prefix("0: packet_count:"))
            .map(|band| band.split(' ').next().unwrap_or_default().parse::<u64>());
        Ok(drops.sum::<Result<_, _>>()?)
    }

    /// Plays a history from the start.
    ///
    /// # Errors
    /// If the lab fails, or the agent fails to start or exits unexpectedly.
    pub fn play(&mut self, history: &History) -> Result<Record> {
        self.reset(history)?;
        let has_peer = history.addresses().iter().any(|address| address.is_peer());
        let steps = history
            .steps
            .iter()
            .map(|step| self.step(step, has_peer))
            .collect::<Result<_>>()?;
        self.set_churn(0)?;
        self.wire.check()?;
        self.linux_host.wire.check()?;
        self.check_agent()?;
        self.agent = None;
        self.wire.state().noise = None;
        Ok(Record { steps })
    }

    /// Restores the node to a clean ovnkube setup with no rows, and assigns fresh addresses to the
    /// hosts.
    pub(super) fn reset(&mut self, history: &History) -> Result<()> {
        let threshold = history.threshold;
        ensure!(
            history.size() == self.size(),
            "the history needs a lab of a different size"
        );
        self.wire.state().noise = None;
        self.agent = None;
        self.lock_holder = None;
        self.set_churn(0)?;
        if mem::take(&mut self.agent_has_run) {
            self.run("cleanup")?;
            // Don't let flags left behind by a buggy agent leak into the next history.
            self.lab.clear_no_flood()?;
        }
        let address_plan = self.wire.state().address_plan.next();
        self.service_ips = history
            .addresses()
            .into_iter()
            .filter(|address| address.is_service())
            .map(|address| address_plan.ip(address))
            .collect();
        self.lab.set_flows_with_service(&self.service_ips)?;
        self.lab.withdraw_node_routes()?;

        if self.threshold != threshold {
            self.threshold = threshold;
            let key = "mac_binding_age_threshold";
            let mutations = json!([
                ["options", "delete", ["set", [key]]],
                ["options", "insert", ["map", [[key, threshold.to_string()]]]],
            ]);
            let operation = json!({
                "op": "mutate", "table": "Logical_Router", "where": [], "mutations": mutations,
            });
            self.lab.with_database(Daemon::Northbound, |database| {
                database.transact(vec![operation])
            })?;
            // Otherwise northd would not expire any rows until the timer for the old threshold
            // fires.
            self.lab.restart_daemon(Daemon::Northd)?;
        }

        self.agent_state = Agent::Absent;
        self.has_run_without_steering = false;
        self.has_steered = false;
        host::reset_neighbours(&self.lab, history)?;
        // Retry, because a late reply to a probe can recreate a row.
        wait_until(TIMEOUT, "the MAC bindings to be cleared", || {
            self.lab.clear_mac_bindings()?;
            self.settle()?;
            let mut rows = self.rows()?;
            // Only the routers' external ports matter.
            rows.retain(|(port, _), _| port.starts_with("rtoe-"));
            ensure!(rows.is_empty(), "{rows:?}");
            Ok(())
        })?;
        self.linux_host.reset()?;
        for wire in self.wires() {
            *wire.state() = State {
                address_plan,
                hosts: Hosts::new(history),
                ..State::default()
            };
        }
        Ok(())
    }

    /// Plays one step. `has_peer` is whether the history uses another node's address.
    pub(super) fn step(&mut self, step: &Step, has_peer: bool) -> Result<Observation> {
        check_interrupted()?;
        let mut observation = Observation::default();
        let address_plan = self.wire.state().address_plan;
        // A step's address may stand for a block of several IPs.
        let ips: Vec<_> = match step.address() {
            Some(address) => address
                .ip_indexes()
                .map(|nth| address_plan.member(address, nth).to_string())
                .collect(),
            None => Vec::new(),
        };
        let last_ip = ips.last().cloned().unwrap_or_default();
        let rows = self.rows()?;
        for network in 0..=self.udns {
            let key = (Network(network.into()).external_port(), last_ip.clone());
            if let Some(mac) = rows.get(&key) {
                observation.rows.insert(network, *mac);
            }
        }
        if step.has_host_traffic()
            && let Some(mac) = self.lab.host_neighbour(last_ip.parse()?)?
        {
            observation.rows.insert(HOST_NETWORK, mac);
        }

        match *step {
            Step::Move(..)
            | Step::Share(..)
            | Step::Balance(..)
            | Step::Proxy(..)
            | Step::Hang(..)
            | Step::Refuse(..)
            | Step::Deliver(..)
            | Step::Leave(..) => {
                self.change_hosts(step);
                observation.at = self.started.elapsed();
                return Ok(observation);
            }
            Step::Agent(step) => {
                host::wait_for_resolutions(&self.lab)?;
                self.agent_step(step, has_peer)?;
            }
            Step::Churn(rate) => self.set_churn(rate)?,
            Step::ReplaceFlows => self.lab.set_flows_with_service(&self.service_ips)?,
            Step::DrainNode(address) => {
                self.lab.import_node_route(address_plan.ip(address))?;
                self.change_hosts(step);
            }
            Step::Connect(address, ref networks, seconds) => {
                let networks: Vec<_> = networks
                    .iter()
                    .map(|number| Network((*number).into()))
                    .collect();
                // Time out between TCP retransmissions so that both labs send the same number of
                // SYNs.
                let timeout = Duration::from_millis(u64::from(seconds) * 1_000 + 500);
                self.lab.connect_together(
                    &networks,
                    1,
                    address_plan.destination(address),
                    timeout,
                )?;
            }
            Step::Send(address, host, frame_kind) => self.send(address, host, frame_kind)?,
            Step::MissAnnouncement(address, host, ref networks) => {
                let networks = networks.iter().map(|number| Network((*number).into()));
                self.lab.while_routers_miss_broadcasts(networks, || {
                    self.send(address, host, FrameKind::Announcement)?;
                    self.settle()
                })??;
            }
            Step::SendAsNonOwner(address, host, frame_kind) => {
                let sender = self
                    .wire
                    .state()
                    .hosts
                    .seen_from_node(Owner::with_defaults(host));
                self.send_frames(&address_plan.unsolicited_frames(address, sender, frame_kind))?;
            }
            Step::Dispute(address, host, seconds) => self.dispute(address, host, seconds)?,
            Step::Noise(rate) => self.wire.state().noise = Noise::with_rate(rate),
            Step::Ping(address, ref networks, connections) => {
                self.ping(address, networks, connections, Pace::PING, &mut observation)?;
            }
            Step::PingFor(address, ref networks, seconds) => {
                let pace = Pace::continuous(seconds);
                self.ping(address, networks, 1, pace, &mut observation)?;
            }
            Step::Query(address, ref networks, count) => {
                self.ping(address, networks, 1, Pace::rare(count), &mut observation)?;
            }
            Step::ExpireRows(_, ref networks) => self.delete_rows(networks, &ips)?,
            Step::Learn(address, ref networks) => self.insert_rows(address, networks, &ips)?,
            Step::Wait(seconds) => thread::sleep(Duration::from_secs(seconds.into())),
        }

        // A step with pings has already recorded its time.
        if observation.echoes.is_empty() {
            observation.at = self.started.elapsed();
        }
        self.settle()?;
        // Start every step with full buckets so that meter drops are comparable between labs.
        let learning_meter = self.wire.state().learning_meter;
        learning_meter.wait_until_full();
        self.resolve_meter.wait_until_full();
        observation.requests = mem::take(&mut self.wire.state().requests);
        observation.sent = self.wire.state().log.take();
        observation.has_replied = mem::take(&mut self.wire.state().has_replied);
        observation.mirrors_on_demand = self.has_steered && self.mode == Mode::Asked;
        observation.shared_lookup = self.has_steered && self.mode == Mode::Auto;
        observation.only_heals = self.mode == Mode::Heal;
        Ok(observation)
    }

    /// Restarts the simulated flow manager at `rate`, or stops it if `rate` is 0.
    fn set_churn(&mut self, rate: u8) -> Result<()> {
        if let Some(manager) = self.churn.take() {
            manager.stop()?;
        }
        if rate > 0 {
            self.churn = Some(self.lab.churn(rate.into())?);
        }
        Ok(())
    }

    fn ping(
        &mut self,
        address: Address,
        networks: &Networks,
        connections: u8,
        pace: Pace,
        observation: &mut Observation,
    ) -> Result<()> {
        if self.agent_has_run && address.is_peer() {
            let ip = self.address_plan().ip(address).to_string();
            let rows = self.lab.static_bindings()?;
            let row = rows.iter().find(|row| row.ip == ip);
            observation.static_mac = row.map(|row| row.mac.parse()).transpose()?;
        }
        observation.redirected = self.agent_has_run && !redirects::flows(&self.lab)?.is_empty();
        let threads = self.threads();
        let before = threads.stall_time();
        let destinations = self.address_plan().destinations(address);
        observation.at = self.started.elapsed();
        observation.echoes = self.pods.ping(networks, &destinations, connections, pace)?;
        observation.linux_echoes = observation.echoes.remove(&LINUX_HOST).unwrap_or_default();
        observation.stall = threads.stall_time().saturating_sub(before);
        if !address.is_ipv6() {
            let routers_without_row = networks
                .iter()
                .filter(|network| !observation.rows.contains_key(network));
            let packets =
                routers_without_row.count() * destinations.len() * usize::from(connections);
            self.resolve_meter.take(packets.try_into()?, Instant::now());
        }
        Ok(())
    }

    fn threads(&self) -> Threads {
        let processes = Daemon::ALL
            .into_iter()
            .filter_map(|daemon| self.lab.pid(daemon).ok())
            .chain(self.agent.as_ref().map(AgentProcess::pid));
        Threads::new(
            processes,
            [nix::unistd::gettid().as_raw(), self.wire.thread_id],
        )
    }

    /// Waits until the rows have been stable for [`QUIET`] and all threads are idle.
    fn settle(&self) -> Result<()> {
        let threads = self.threads();
        let mut rows = self.rows()?;
        let start = Instant::now();
        let mut last_change = Instant::now();
        while start.elapsed() < TIMEOUT {
            thread::sleep(QUIET);
            // On a busy machine some thread is always runnable, even if it was only woken by its
            // own timer.
            let idle = threads.are_idle() || last_change.elapsed() >= BUSY_QUIET;
            let current_rows = self.rows()?;
            if current_rows != rows {
                rows = current_rows;
                last_change = Instant::now();
            } else if idle {
                return Ok(());
            }
        }
        bail!("the MAC bindings keep changing: {rows:?}")
    }
}
