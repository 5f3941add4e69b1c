//! Checks that the agent's diagnoses are accurate. Plays a history and compares the output of `why`
//! and `incidents` with actual pod connectivity and the injected faults.

use std::fmt;
use std::ops::AddAssign;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::faults::{Fault, Faults};
use super::history::{
    Address, AgentStep, DEFAULT_THRESHOLD, DEFAULT_UDNS, History, Networks, Step,
};
use super::node::Node;
use crate::lab::Network;

/// Persistent packet loss must be reported as an incident within this time.
const INCIDENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an incident may take to appear after the last step.
const FINAL_WAIT_SECONDS: u8 = 5;
/// Flow replacements per second, applied throughout each history.
const CHURN: u8 = 8;
/// Maximum number of control runs. When two replies race, the router may keep either, so a loss may
/// only appear in half of the runs.
const MAX_CONTROLS: usize = 6;
const ALL_FAULTS: [Fault; 4] = [
    Fault::NoOwner,
    Fault::TwoOwners,
    Fault::OldMac,
    Fault::UselessReplies,
];

// Exit codes of `why`.
const EXIT_OK: usize = 0;
const EXIT_FAULT: usize = 1;
const EXIT_UNKNOWN: usize = 2;

/// Results of checking the agent's diagnoses.
#[derive(Debug, Clone, Default)]
pub struct Diagnoses {
    /// Number of `why` invocations, indexed by exit code.
    pub answers: [usize; 3],
    /// Losses that were reported as an incident in time.
    pub named_losses: usize,
    /// Losses that followed `why` but also occurred in a control run without it.
    pub losses_without_why: usize,
    /// Wrong or missing diagnoses, as (step index, description).
    pub false_diagnoses: Vec<(usize, String)>,
    /// Wrong diagnoses that a rerun did not reproduce.
    pub unconfirmed: Vec<(usize, String)>,
}

impl AddAssign for Diagnoses {
    fn add_assign(&mut self, other: Self) {
        for (sum, count) in self.answers.iter_mut().zip(other.answers) {
            *sum += count;
        }
        self.named_losses += other.named_losses;
        self.losses_without_why += other.losses_without_why;
        self.unconfirmed.extend(other.unconfirmed);
        self.false_diagnoses.extend(other.false_diagnoses);
    }
}

impl fmt::Display for Diagnoses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ok, faults, unknown] = self.answers;
        let reported_losses = self.named_losses;
        let count = self.false_diagnoses.len();
        write!(
            f,
            "why: {ok} ok, {faults} faults, {unknown} unknown; losses reported: {reported_losses}; \
             losses not caused by why: {}; false diagnoses: {count} confirmed, {} unconfirmed",
            self.losses_without_why,
            self.unconfirmed.len()
        )
    }
}

/// A loss of connectivity that `why` may have caused: pings succeeded before it ran and failed
/// afterwards.
struct SuspectedLoss {
    /// The step's index.
    index: usize,
    address: Address,
    networks: Networks,
    /// How long `why` took.
    time: Duration,
}

/// Plays a history on a single lab and checks the agent's diagnoses.
///
/// # Errors
/// If the lab fails, or the agent fails to start or exits unexpectedly.
pub fn diagnose(node: &mut Node, history: &History) -> Result<Diagnoses> {
    // Skip address blocks, since `why` and incidents each cover a single address.
    let history = &history.filter_steps(|_, step| !step.address().is_some_and(Address::is_block));
    let (mut result, suspects) = play(node, history, None)?;
    for mut suspect in suspects {
        // Routers refresh their rows by broadcast, so they can learn a proxy's MAC even if `why`
        // never runs.
        for _ in 0..MAX_CONTROLS {
            let (_, losses) = play(node, history, Some(&suspect))?;
            for loss in losses.iter().filter(|loss| loss.index == suspect.index) {
                suspect.networks = &suspect.networks - &loss.networks;
            }
            if suspect.networks.is_empty() {
                break;
            }
        }
        if suspect.networks.is_empty() {
            result.losses_without_why += 1;
        } else {
            let lost = suspect.networks;
            let address = suspect.address;
            let text = format!("networks {lost:?} lost connectivity to {address} after why ran");
            result.false_diagnoses.push((suspect.index, text));
        }
    }
    Ok(result)
}

/// Plays a history once. If `control` is set, the step it refers to sleeps instead of running
/// `why`.
fn play(
    node: &mut Node,
    history: &History,
    control: Option<&SuspectedLoss>,
) -> Result<(Diagnoses, Vec<SuspectedLoss>)> {
    node.reset(history)?;
    let mut play = Play {
        control,
        suspects: Vec::new(),
        has_timers: history.threshold < DEFAULT_THRESHOLD,
        drops_before: node.fan_out_drops()?,
        node,
        addresses: history.addresses().into_iter().collect(),
        faults: Faults::default(),
        answered: Vec::new(),
        index: 0,
        result: Diagnoses::default(),
    };
    play.step(&Step::Churn(CHURN))?;
    let end = [Step::Wait(FINAL_WAIT_SECONDS), Step::Agent(AgentStep::Stop)];
    for (index, step) in history.steps.iter().chain(&end).enumerate() {
        play.index = index;
        play.faults.record(step);
        match step {
            Step::Ping(address, networks, _) => play.ping(*address, networks)?,
            Step::Churn(_) => {}
            // Kill the agent instead. A frozen agent cannot be queried, and being unable to mirror
            // is itself a fault.
            Step::Agent(AgentStep::Freeze | AgentStep::LoseDatabase | AgentStep::LoseLock) => {
                play.check_incidents()?;
                play.step(&Step::Agent(AgentStep::Kill))?;
            }
            Step::Agent(_) => {
                play.check_incidents()?;
                play.step(step)?;
            }
            _ => drop(play.step(step)?),
        }
    }
    play.step(&Step::Churn(0))?;
    Ok((play.result, play.suspects))
}

struct Play<'a> {
    node: &'a mut Node,
    control: Option<&'a SuspectedLoss>,
    suspects: Vec<SuspectedLoss>,
    /// Whether routers refresh their rows during the history.
    has_timers: bool,
    addresses: Vec<Address>,
    faults: Faults,
    /// Addresses from which the eBPF program has seen a response. Reset by `cleanup`, which removes
    /// the maps.
    answered: Vec<Address>,
    drops_before: u64,
    index: usize,
    result: Diagnoses,
}

impl Play<'_> {
    /// Plays a step, and returns the networks that got no reply.
    fn step(&mut self, step: &Step) -> Result<Networks> {
        let has_peer = self.addresses.iter().any(|address| address.is_peer());
        let seen = self.node.step(step, has_peer)?;
        let lost: Networks = seen
            .echoes
            .keys()
            .copied()
            .filter(|network| seen.time_to_all_replies(*network).is_none())
            .collect();
        let has_reply = lost.len() < seen.echoes.len();

        if matches!(step, Step::Agent(AgentStep::Cleanup)) {
            self.answered.clear();
        } else if self.node.has_agent() && has_reply {
            self.answered.extend(step.address());
        }
        Ok(lost)
    }

    /// Whether the fan-out has exceeded OVN's meter, which is a real fault even though no step
    /// injects it.
    ///
    /// With few networks, this only happens if every refresh draws two replies: 4 requests produce
    /// 8 replies and a burst of 32 copies.
    fn is_rate_limited(&self) -> Result<bool> {
        let mut addresses = self.addresses.iter();
        let has_two_replies = self.has_timers
            && addresses.any(|address| self.faults.has(*address, &[Fault::TwoOwners]));
        Ok((self.node.udns() > DEFAULT_UDNS || has_two_replies)
            && self.node.fan_out_drops()? > self.drops_before)
    }

    fn report_false(&mut self, text: String) {
        self.result.false_diagnoses.push((self.index, text));
    }

    /// Runs `why` and checks its verdict against a ping.
    ///
    /// The order alternates because each affects the other: the probe sent by `why` may heal a
    /// loss, and a ping creates the rows that `why` reads.
    fn ping(&mut self, address: Address, networks: &Networks) -> Result<()> {
        let mut lost = Networks::new();
        let pings_first = self.index.is_multiple_of(2);
        if pings_first {
            lost = self.ping_until_reported(address, networks)?;
        }
        let network = *lost.first().or(networks.last()).context("no network")?;
        let destination = self.node.numbering().destination(address).to_string();
        let start = Instant::now();
        let (answer, code) = match self.control.filter(|suspect| suspect.index == self.index) {
            Some(suspect) => {
                // Sleep for as long as `why` took, so that OVN's timers advance equally in the
                // control run.
                thread::sleep(suspect.time);
                (Value::Null, EXIT_UNKNOWN)
            }
            None => self
                .node
                .json(&["why", &Network(network.into()).name(), &destination])?,
        };
        let time = start.elapsed();
        let lost_after = self.ping_until_reported(address, networks)?;
        if pings_first {
            self.record_persistent_loss(address, &lost_after - &lost, time)?;
        }

        let is_lost = lost_after.contains(&network);
        *self
            .result
            .answers
            .get_mut(code)
            .context("an exit code above 2")? += 1;
        let is_correct = match code {
            EXIT_OK => !is_lost,
            EXIT_FAULT => {
                let is_repaired =
                    reports_two_replies(&answer) && self.faults.owner_count(address) < 2;
                let reports_real_fault =
                    self.faults.has(address, reported_faults(&answer)) && !is_repaired;
                is_lost
                    || lost.contains(&network)
                    || reports_real_fault
                    || (reports_rate_limit(&answer) && self.is_rate_limited()?)
            }
            _ => true,
        };
        if !is_correct {
            self.report_false(format!(
                "why exited with {code} for network {network}, which contradicts the ping result: {answer}"
            ));
        }
        Ok(())
    }

    /// Pings `address`, then keeps retrying from the failing networks until an incident is reported
    /// for it. Returns the networks whose first ping failed.
    fn ping_until_reported(&mut self, address: Address, networks: &Networks) -> Result<Networks> {
        let start = Instant::now();
        let first = self.step(&Step::Ping(address, networks.clone(), 1))?;
        let ip = self.node.numbering().ip(address).to_string();
        let mut lost = first.clone();
        while !lost.is_empty() && self.node.has_agent() {
            let (incidents, _) = self.node.json(&["incidents"])?;
            let mut open_incidents = incidents["open"].as_array().into_iter().flatten();
            if open_incidents.any(|incident| incident["subject"] == ip) {
                self.result.named_losses += 1;
                self.check_passive(address, &lost)?;
                break;
            }
            if start.elapsed() > INCIDENT_TIMEOUT {
                let has_owner = !self.faults.is_vacant(address);
                // If a dead next hop still has rows and was never seen responding, it is
                // indistinguishable from blocked egress.
                let has_rows = !self
                    .node
                    .step(&Step::Talk(address, lost.clone(), 1), false)?
                    .rows
                    .is_empty();
                if address.is_gateway()
                    && !has_owner
                    && has_rows
                    && !self.answered.contains(&address)
                {
                    break;
                }
                self.report_false(format!(
                    "no incident names {address} (has an owner: {has_owner}), \
                     which networks {lost:?} do not reach: {incidents}"
                ));
                break;
            }
            lost = self.step(&Step::Talk(address, lost, 1))?;
        }
        Ok(first)
    }

    /// Retries from the networks whose pings failed right after `why`, and records the loss if it
    /// persists.
    fn record_persistent_loss(
        &mut self,
        address: Address,
        networks: Networks,
        time: Duration,
    ) -> Result<()> {
        if networks.is_empty() {
            return Ok(());
        }
        let networks = self.step(&Step::Ping(address, networks, 1))?;
        if !networks.is_empty() {
            self.suspects.push(SuspectedLoss {
                index: self.index,
                address,
                networks,
                time,
            });
        }
        Ok(())
    }

    /// Checks that `why --passive` also fails while an incident is open for the loss.
    fn check_passive(&mut self, address: Address, lost: &Networks) -> Result<()> {
        let network = *lost.first().context("no network")?;
        let destination = self.node.numbering().destination(address).to_string();
        let name = Network(network.into()).name();
        let (answer, code) = self.node.json(&["why", &name, &destination, "--passive"])?;
        if code == EXIT_OK
            && !self
                .step(&Step::Ping(address, [network].into(), 1))?
                .is_empty()
        {
            self.report_false(format!(
                "why --passive exited with 0 for network {network}, \
                 despite an open incident: {answer}"
            ));
        }
        Ok(())
    }

    /// Checks that every incident so far refers to an address with an injected fault.
    fn check_incidents(&mut self) -> Result<()> {
        if !self.node.has_agent() {
            return Ok(());
        }
        let (incidents, _) = self.node.json(&["incidents", "--all"])?;
        let mut all = Vec::new();
        for key in ["open", "over"] {
            let listed = incidents[key]
                .as_array()
                .with_context(|| format!("{incidents}"))?;
            all.extend(listed);
        }

        for incident in all {
            if incident["cause"] == "rate-limit" && self.is_rate_limited()? {
                continue;
            }
            let numbering = self.node.numbering();
            let mut faulty = self
                .addresses
                .iter()
                .filter(|address| self.faults.has(**address, &ALL_FAULTS));
            if !faulty.any(|address| incident["subject"] == numbering.ip(*address).to_string()) {
                self.report_false(format!("an incident without a fault: {incident}"));
            }
        }
        Ok(())
    }
}

fn first_failing_step(answer: &Value) -> Option<&Value> {
    answer["steps"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|step| step["is_right"] == false)
}

fn reports_rate_limit(answer: &Value) -> bool {
    let found = first_failing_step(answer).and_then(|step| step["found"].as_str());
    found.is_some_and(|found| found.starts_with("rate-limit is open"))
}

/// Whether `why` failed because of a duplicate-reply incident. Such an incident stays open after
/// the fault is fixed, so the probe has to detect the fix.
fn reports_two_replies(answer: &Value) -> bool {
    let found = first_failing_step(answer).and_then(|step| step["found"].as_str());
    found.is_some_and(|found| found.contains("each replies to the same request"))
}

/// Returns the faults that could explain the first failing step in the output of `why`.
fn reported_faults(answer: &Value) -> &'static [Fault] {
    match first_failing_step(answer).and_then(|step| step["part"].as_str()) {
        Some("wire") => &[Fault::NoOwner, Fault::TwoOwners, Fault::UselessReplies],
        Some("binding") => &[Fault::OldMac],
        Some("incident") => &ALL_FAULTS,
        _ => &[],
    }
}
