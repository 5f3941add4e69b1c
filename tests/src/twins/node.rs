//! One lab, on which histories are played one after another.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant};
use std::{fmt, mem};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};

use super::history::{
    Address, Agent, Form, History, Host, Networks, Owner, Step, USUAL_THRESHOLD, USUAL_UDNS,
};
use super::hosts::Hosts;
use super::load::Threads;
use super::meter::Bucket;
use super::packets::Numbering;
use super::pods::{Pace, Pods};
use super::record::{Record, Seen};
use super::text::word;
use super::wire::{Noise, State, Wire};
use crate::frames::Mac;
use crate::lab::{
    AgentProcess, BRIDGE, Daemon, Lab, Manager, Manifests, Network, OvnVersion, Release,
    check_interrupted, wait_until,
};
use crate::rig::LockHolder;
use crate::southbound::now;
use crate::{redirects, vm};

/// How long the agent may take to start or to end on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a lab must be at rest before the next step. ovn-controller delays a row that it learns from a broadcast by
/// up to 50 ms, and the agent holds rows back for 100 ms after a request.
const QUIET: Duration = Duration::from_millis(130);
/// The quiet time for a lab whose threads wait for a processor.
const BUSY_QUIET: Duration = Duration::from_millis(750);
/// The time between two announcements of a dispute, which OVN's meter lets pass with three UDNs.
const DISPUTE_INTERVAL: Duration = Duration::from_millis(250);
/// The ports of a crowded localnet.
const CROWD: u16 = 300;

/// What runs on a lab: the agent with a value of `--mirror`, or nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Mode {
    /// The default: followers use the source's bindings, and get the rows that they keep using
    Auto,
    /// Every follower gets every row
    All,
    /// Followers get the rows that they use
    Asked,
    /// The agent has no gates on
    Observe,
    /// No agent: any difference is the harness's own
    NoAgent,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&word(self))
    }
}

/// A lab with its hosts and pods.
#[derive(Debug)]
pub struct Node {
    pub(super) mode: Mode,
    udns: u8,
    crowd: bool,
    /// The agent's state after the steps so far. It is also tracked on a lab without an agent.
    pub(super) phase: Agent,
    /// Whether an agent of this history has run beside the fan-out.
    pub(super) has_observed: bool,
    churn: Option<Manager>,
    threshold: u32,
    pub(super) agent: Option<AgentProcess>,
    /// The client that has taken the agent's lock.
    pub(super) lock_holder: Option<LockHolder>,
    started: Instant,
    /// Whether an agent has run since the last `cleanup`.
    pub(super) needs_cleanup: bool,
    /// Whether an agent of this history has steered.
    pub(super) has_steered: bool,
    /// The addresses of the history's service.
    service: Vec<IpAddr>,
    /// OVN's meter for the packets that make a router send an ARP request.
    resolving: Bucket,
    pub(super) manifests: Manifests,
    pods: Pods,
    pub(super) wire: Wire,
    // The last field, so that it is dropped after the fields that use it.
    pub(super) lab: Lab,
}

impl Node {
    /// Brings a lab with three UDNs up. In a virtual machine its bridges are the kernel's.
    ///
    /// # Errors
    /// When it does not come up, or its pods do not reach the gateway.
    pub fn start(version: OvnVersion, mode: Mode) -> Result<Self> {
        Self::with_size(version, Release::LATEST, mode, (USUAL_UDNS, false))
    }

    pub(super) fn with_size(
        version: OvnVersion,
        ovnkube: Release,
        mode: Mode,
        (udns, crowd): (u8, bool),
    ) -> Result<Self> {
        let mut builder = Lab::builder()
            .version(version)
            .release(ovnkube)
            .udns(udns.into());
        if vm::kernel().is_some() {
            builder = builder.kernel_datapath();
        }
        let lab = builder.pods(0..=udns.into()).start()?;
        for family in ["ipv4", "ipv6"] {
            // The host probes a neighbour 5 s after it has replied to it, which may be after the last step or not.
            let key = format!("net/{family}/neigh/{BRIDGE}/delay_first_probe_time");
            lab.node_netns().sysctl(&key, "86400")?;
        }

        let mut node = Self {
            mode,
            udns,
            crowd,
            phase: Agent::Absent,
            has_observed: false,
            churn: None,
            threshold: USUAL_THRESHOLD,
            agent: None,
            lock_holder: None,
            started: Instant::now(),
            needs_cleanup: false,
            has_steered: false,
            service: Vec::new(),
            resolving: Bucket::default(),
            manifests: lab.manifests()?,
            pods: Pods::open(&lab)?,
            wire: Wire::attach(&lab)?,
            lab,
        };

        // Two labs in which nothing works would agree. This also lets the pods resolve their routers.
        for address in [Address::Gateway4, Address::Gateway6] {
            let step = Step::Ping(address, (0..=udns).collect(), 1);
            wait_until(TIMEOUT, format_args!("replies to `{step}`"), || {
                let seen = node.step(&step, false)?;
                let mut replies = (0..=udns).map(|network| seen.all_replied(network));
                ensure!(replies.all(|reply| reply.is_some()), "{seen}");
                Ok(())
            })?;
        }
        if crowd {
            node.add_crowd()?;
        }
        Ok(node)
    }

    fn add_crowd(&mut self) -> Result<()> {
        // `FLOOD` goes by a hash of the port numbers. On both labs, the same routers must come after the crowd.
        for network in self.lab.networks() {
            let number = format!("ofport_request={}", 100 + network.0);
            self.lab
                .vsctl(["set", "interface", &network.patch_port(), &number])?;
        }
        self.lab.crowd_localnet(CROWD, None)?;
        Ok(())
    }

    pub(super) fn size(&self) -> (u8, bool) {
        (self.udns, self.crowd)
    }

    pub(super) fn udns(&self) -> u8 {
        self.udns
    }

    pub(super) fn numbering(&self) -> Numbering {
        self.wire.state().numbering
    }

    pub(super) fn has_agent(&self) -> bool {
        self.agent.is_some()
    }

    /// Runs a command, and returns its JSON output (or else its error text) and its exit code.
    pub(super) fn json(&self, arguments: &[&str]) -> Result<(Value, usize)> {
        let mut command = self.lab.neighsteer(arguments)?;
        command.envs(self.lab.shell_environment());
        let output = command.args(["--output", "json"]).output()?;
        let error = |_| String::from_utf8_lossy(&output.stderr).into();
        let value = serde_json::from_slice(&output.stdout).unwrap_or_else(error);
        let code = output
            .status
            .code()
            .context("a signal has ended the command")?;
        Ok((value, code.try_into()?))
    }

    /// How many packets OVN's meters have dropped so far, if the agent leaves the fan-out in place.
    pub(super) fn fan_out_drops(&self) -> Result<u64> {
        if !self.has_observed {
            return Ok(0);
        }
        let text = self
            .lab
            .ofctl_on("br-int", &["-OOpenFlow15", "meter-stats"], &[])?;
        // Each meter's part begins with its ID.
        let is_ovn_meter = |meter: &&str| {
            let id = meter.split(' ').next().and_then(|id| id.parse().ok());
            id.is_some_and(|id| !neighsteer_ovn::shared_lookup::is_meter(id))
        };
        let lines = text
            .split("meter:")
            .filter(is_ovn_meter)
            .flat_map(str::lines);
        let bands = lines.filter_map(|line| line.strip_prefix("0: packet_count:"));
        let drops = bands.map(|band| band.split(' ').next().unwrap_or_default().parse::<u64>());
        Ok(drops.sum::<Result<_, _>>()?)
    }

    /// Plays a history from the start.
    ///
    /// # Errors
    /// When the lab fails, or the agent does not start or ends by itself.
    pub fn play(&mut self, history: &History) -> Result<Record> {
        self.reset(history)?;
        let has_peer = history.addresses().iter().any(|address| address.is_peer());
        let steps = history.steps.iter().map(|step| self.step(step, has_peer));
        let steps = steps.collect::<Result<_>>()?;
        self.set_churn(0)?;
        self.wire.check()?;
        self.check_agent()?;
        self.agent = None;
        self.wire.state().noise = None;
        Ok(Record { steps })
    }

    /// Leaves the node as ovnkube would have it, without rows, and gives the hosts new addresses.
    pub(super) fn reset(&mut self, history: &History) -> Result<()> {
        let threshold = history.threshold;
        ensure!(
            history.size() == self.size(),
            "the history needs a lab of another size"
        );
        self.wire.state().noise = None;
        self.agent = None;
        self.lock_holder = None;
        self.set_churn(0)?;
        if mem::take(&mut self.needs_cleanup) {
            self.run("cleanup")?;
            // Flags that a faulty agent leaves must not reach the next history.
            self.lab.clear_no_flood()?;
        }
        let numbering = self.wire.state().numbering.next();
        let service = history
            .addresses()
            .into_iter()
            .filter(|address| address.is_service());
        self.service = service.map(|address| numbering.ip(address)).collect();
        self.lab.set_flows_with_service(&self.service)?;
        self.lab.withdraw_node_routes()?;

        if mem::replace(&mut self.threshold, threshold) != threshold {
            let key = "mac_binding_age_threshold";
            let mutations = json!([
                ["options", "delete", ["set", [key]]],
                ["options", "insert", ["map", [[key, threshold.to_string()]]]],
            ]);
            let operation = json!({"op": "mutate", "table": "Logical_Router", "where": [], "mutations": mutations});
            self.lab.with_database(Daemon::Northbound, |database| {
                database.transact(vec![operation])
            })?;
            // northd would expire no row until its timer for the former threshold fires.
            self.lab.restart_daemon(Daemon::Northd)?;
        }

        self.phase = Agent::Absent;
        self.has_observed = false;
        self.has_steered = false;
        // The reply to a last probe may bring a row back.
        wait_until(TIMEOUT, "a node without rows", || {
            self.lab.clear_mac_bindings()?;
            self.settle()?;
            let mut rows = self.rows()?;
            rows.retain(|(port, _), _| port.starts_with("rtoe-"));
            ensure!(rows.is_empty(), "{rows:?}");
            Ok(())
        })?;
        *self.wire.state() = State {
            numbering,
            hosts: Hosts::before(history),
            ..State::default()
        };
        Ok(())
    }

    pub(super) fn step(&mut self, step: &Step, has_peer: bool) -> Result<Seen> {
        check_interrupted()?;
        let mut seen = Seen::default();
        let numbering = self.wire.state().numbering;
        let ips: Vec<_> = match step.address() {
            Some(address) => address
                .members()
                .map(|nth| numbering.member(address, nth).to_string())
                .collect(),
            None => Vec::new(),
        };
        let ip = ips.last().cloned().unwrap_or_default();
        let rows = self.rows()?;
        for network in 0..=self.udns {
            let key = (Network(network.into()).external_port(), ip.clone());
            if let Some(mac) = rows.get(&key) {
                seen.rows.insert(network, *mac);
            }
        }

        match *step {
            Step::Move(..)
            | Step::Share(..)
            | Step::Balance(..)
            | Step::Proxy(..)
            | Step::Leave(..) => {
                self.wire.state().hosts.apply(step);
                seen.at = self.started.elapsed();
                return Ok(seen);
            }
            Step::Agent(step) => self.agent_step(step, has_peer)?,
            Step::Churn(rate) => self.set_churn(rate)?,
            Step::ReplaceFlows => self.lab.set_flows_with_service(&self.service)?,
            Step::Drain(address) => {
                self.lab.import_node_route(numbering.ip(address))?;
                self.wire.state().hosts.apply(step);
            }
            Step::Connect(address, ref networks, seconds) => {
                let networks: Vec<_> = networks
                    .iter()
                    .map(|number| Network((*number).into()))
                    .collect();
                // Ends between two of TCP's retries, so that both labs send as many.
                let time = Duration::from_millis(u64::from(seconds) * 1_000 + 500);
                self.lab
                    .connect_together(&networks, 1, numbering.destination(address), time)?;
            }
            Step::Send(address, host, form) => self.send(address, host, form)?,
            Step::Stray(address, host, form) => {
                let sender = self.wire.state().hosts.visible(Owner::plain(host));
                self.wire
                    .send(&numbering.unsolicited(address, sender, form))?;
            }
            Step::Dispute(address, host, seconds) => self.dispute(address, host, seconds)?,
            Step::Noise(rate) => self.wire.state().noise = Noise::at(rate),
            Step::Ping(address, ref networks, each) => {
                self.echo(address, networks, each, Pace::PING, &mut seen)?;
            }
            Step::Talk(address, ref networks, seconds) => {
                self.echo(address, networks, 1, Pace::talk(seconds), &mut seen)?;
            }
            Step::Age(_, ref networks) => self.delete_rows(networks, &ips)?,
            Step::Learn(address, ref networks) => self.insert_rows(address, networks, &ips)?,
            Step::Wait(seconds) => thread::sleep(Duration::from_secs(seconds.into())),
        }

        if seen.echoes.is_empty() {
            seen.at = self.started.elapsed();
        }
        self.settle()?;
        // Each step begins with full buckets. What the meters drop within it is compared.
        let learning = self.wire.state().learning;
        learning.wait_until_full();
        self.resolving.wait_until_full();
        seen.requests = mem::take(&mut self.wire.state().requests);
        seen.has_replied = mem::take(&mut self.wire.state().has_replied);
        seen.on_demand = self.has_steered && self.mode == Mode::Asked;
        seen.shared_lookup = self.has_steered && self.mode == Mode::Auto;
        Ok(seen)
    }

    fn set_churn(&mut self, rate: u8) -> Result<()> {
        if let Some(manager) = self.churn.take() {
            manager.stop()?;
        }
        if rate > 0 {
            self.churn = Some(self.lab.churn(rate.into())?);
        }
        Ok(())
    }

    fn echo(
        &mut self,
        address: Address,
        networks: &Networks,
        each: u8,
        pace: Pace,
        seen: &mut Seen,
    ) -> Result<()> {
        if self.needs_cleanup && address.is_peer() {
            let ip = self.numbering().ip(address).to_string();
            let rows = self.lab.static_bindings()?;
            let row = rows.iter().find(|row| row.ip == ip);
            seen.static_mac = row.map(|row| row.mac.parse()).transpose()?;
        }
        seen.redirected = self.needs_cleanup && !redirects::flows(&self.lab)?.is_empty();
        let threads = self.threads();
        let before = threads.stall();
        let destinations = self.numbering().destinations(address);
        seen.at = self.started.elapsed();
        seen.echoes = self.pods.echo(networks, &destinations, each, pace)?;
        seen.stall = threads.stall().saturating_sub(before);
        if !address.is_ipv6() {
            let routers = networks
                .iter()
                .filter(|network| !seen.rows.contains_key(network));
            let packets = routers.count() * destinations.len() * usize::from(each);
            self.resolving.take(packets.try_into()?, Instant::now());
        }
        Ok(())
    }

    fn delete_rows(&self, networks: &Networks, ips: &[String]) -> Result<()> {
        let deletions = ports(networks).flat_map(|port| {
            ips.iter().map(move |ip| {
                let row = json!([["logical_port", "==", port], ["ip", "==", ip]]);
                json!({"op": "delete", "table": "MAC_Binding", "where": row})
            })
        });
        self.lab.with_database(Daemon::Southbound, |database| {
            database.transact(deletions.collect())
        })?;
        Ok(())
    }

    fn insert_rows(&self, address: Address, networks: &Networks, ips: &[String]) -> Result<()> {
        let Some(owner) = self.wire.state().hosts.responders(address).pop() else {
            return Ok(());
        };
        let mac = owner.mac_for(address).to_string();
        // The agent may insert one of them meanwhile, which fails the transaction.
        Ok(wait_until(
            TIMEOUT,
            format_args!("rows for {address}"),
            || {
                let rows = self.rows()?;
                self.lab.with_database(Daemon::Southbound, |southbound| {
                    let mut inserts = Vec::new();
                    for port in ports(networks) {
                        let filter = json!([["logical_port", "==", port]]);
                        for binding in southbound.select("Port_Binding", filter, &["datapath"])? {
                            let missing = ips
                                .iter()
                                .filter(|ip| !rows.contains_key(&(port.clone(), (*ip).clone())));
                            inserts.extend(missing.map(|ip| {
                            let row = json!({"logical_port": port, "datapath": binding["datapath"],
                                "ip": ip, "mac": mac, "timestamp": now()});
                            json!({"op": "insert", "table": "MAC_Binding", "row": row})
                        }));
                        }
                    }
                    southbound.transact(inserts)
                })?;
                anyhow::Ok(self.lab.sync()?)
            },
        )?)
    }

    fn send(&self, address: Address, host: Host, form: Form) -> Result<()> {
        let state = self.wire.state();
        let owner = match form {
            Form::Probe => Some(Owner::plain(host)),
            _ => state.hosts.owner(address, host),
        };
        let owner = owner.map(|owner| state.hosts.visible(owner));
        let frames = owner.map(|owner| state.numbering.unsolicited(address, owner, form));
        drop(state);
        self.wire.send(&frames.unwrap_or_default())
    }

    fn dispute(&self, address: Address, other: Host, seconds: u8) -> Result<()> {
        let state = self.wire.state();
        let numbering = state.numbering;
        let owner = state.hosts.owners(address).first().copied();
        drop(state);
        let Some(owner) = owner else {
            return Ok(());
        };
        let turns = [Owner::plain(other), owner].repeat(2 * usize::from(seconds));
        for (left, claimant) in (0..turns.len()).rev().zip(turns) {
            thread::sleep(DISPUTE_INTERVAL);
            // OVN ignores a claim for the MAC that its flows have, even if it is about to change them.
            if left == 0 {
                self.settle()?;
            }
            let claimant = self.wire.state().hosts.visible(claimant);
            self.wire
                .send(&numbering.unsolicited(address, claimant, Form::Announcement))?;
        }
        Ok(())
    }

    /// All `MAC_Binding` rows, by port and address.
    fn rows(&self) -> Result<BTreeMap<(String, String), Mac>> {
        let rows = self.lab.all_mac_bindings()?.into_iter();
        rows.map(|row| Ok(((row.logical_port, row.ip), row.mac.parse()?)))
            .collect()
    }

    fn threads(&self) -> Threads {
        let daemons = Daemon::ALL.into_iter();
        let daemons = daemons.filter_map(|daemon| self.lab.pid(daemon).ok());
        let processes = daemons.chain(self.agent.as_ref().map(AgentProcess::pid));
        Threads::new(
            processes,
            [nix::unistd::gettid().as_raw(), self.wire.thread_id],
        )
    }

    /// Waits until no row has changed for [`QUIET`], and no process waits for a processor.
    fn settle(&self) -> Result<()> {
        let threads = self.threads();
        let mut rows = self.rows()?;
        let start = Instant::now();
        let mut changed = Instant::now();
        while start.elapsed() < TIMEOUT {
            thread::sleep(QUIET);
            // On a busy machine some thread always waits, if only after a timer of its own.
            let idle = threads.are_idle() || changed.elapsed() >= BUSY_QUIET;
            if mem::replace(&mut rows, self.rows()?) != rows {
                changed = Instant::now();
            } else if idle {
                return Ok(());
            }
        }
        bail!("rows keep changing: {rows:?}")
    }
}

/// The external ports of these networks' routers.
fn ports(networks: &Networks) -> impl Iterator<Item = String> {
    networks
        .iter()
        .map(|network| Network((*network).into()).external_port())
}
