//! Checks that the agent's diagnoses are accurate. Plays a history and compares the output of `why`
//! and `incidents` with actual pod connectivity and the injected faults.
//!
//! A *history* is a scripted sequence of network events, and a *row* is a router's MAC binding.
//!
//! `why` sends probes, so it could itself cause a loss. A *control run* checks for that by
//! repeating the history without the suspected `why` call.
//!
//! The rules:
//!
//! * If `why` exits with 0, the pod's next ping gets a reply.
//! * If `why` exits with 1, the ping gets no reply, or the history has injected the fault that
//!   `why` names. For an incident of two replies, two hosts must still have the address.
//! * Pings that got replies before `why` get them afterwards, unless the control run loses them
//!   too.
//! * While an incident names a lasting loss, `why --passive` does not exit with 0.
//! * Each incident is about an address with an injected fault. An observer's `rate-limit` is true
//!   if the fan-out exceeds the meter and Open vSwitch has counted drops.
//! * Unanswered pings raise an incident within 10 s. The exception is a next hop that dies silently
//!   before any remote address has answered, which looks like blocked egress.

use std::{
    fmt,
    ops::AddAssign,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::{
    faults::{Fault, Faults},
    history::{Address, AgentStep, DEFAULT_UDNS, HOST_NETWORK, History, Networks, Step},
    node::Node,
};
use crate::lab::Network;

/// Persistent packet loss must be reported as an incident within this time.
const INCIDENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an incident may take to appear after the last step.
const FINAL_WAIT_SECONDS: u8 = 5;
/// Flow replacements per second, applied throughout each history.
const CHURN_RATE: u8 = 8;
/// Maximum number of control runs. When two replies race, the router may keep either, so a loss may
/// only appear in half of the runs.
const MAX_CONTROL_RUNS: usize = 6;
const ONE_CONNECTION: u8 = 1;
const ONE_SECOND: u8 = 1;
const ALL_FAULTS: [Fault; 4] = [
    Fault::NoOwner,
    Fault::TwoOwners,
    Fault::OldMac,
    Fault::RepliesWithoutMac,
];

// Exit codes of `why`.
const EXIT_OK: usize = 0;
const EXIT_FAULT: usize = 1;
const EXIT_UNKNOWN: usize = 2;

/// Results of checking the agent's diagnoses.
#[derive(Debug, Clone, Default)]
pub struct Diagnoses {
    /// Number of `why` invocations, indexed by exit code.
    pub why_runs_by_exit_code: [usize; 3],
    /// Losses that were reported as an incident in time.
    pub reported_losses: usize,
    /// Losses that followed `why` but also occurred in a control run without it.
    pub losses_not_caused_by_why: usize,
    /// Wrong or missing diagnoses, as (step index, description).
    pub false_diagnoses: Vec<(usize, String)>,
    /// Wrong diagnoses that a rerun did not reproduce.
    pub unconfirmed: Vec<(usize, String)>,
}

impl AddAssign for Diagnoses {
    fn add_assign(&mut self, other: Self) {
        for (sum, count) in self
            .why_runs_by_exit_code
            .iter_mut()
            .zip(other.why_runs_by_exit_code)
        {
            *sum += count;
        }
        self.reported_losses += other.reported_losses;
        self.losses_not_caused_by_why += other.losses_not_caused_by_why;
        self.unconfirmed.extend(other.unconfirmed);
        self.false_diagnoses.extend(other.false_diagnoses);
    }
}

impl fmt::Display for Diagnoses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ok, faults, unknown] = self.why_runs_by_exit_code;
        let reported_losses = self.reported_losses;
        let count = self.false_diagnoses.len();
        write!(
            f,
            "why: {ok} ok, {faults} faults, {unknown} unknown; losses reported: {reported_losses}; \
             losses not caused by `why`: {}; false diagnoses: {count} confirmed, {} unconfirmed",
            self.losses_not_caused_by_why,
            self.unconfirmed.len()
        )
    }
}

/// A loss of connectivity that `why` may have caused: pings succeeded before it ran and failed
/// afterwards.
struct SuspectedLoss {
    step_index: usize,
    address: Address,
    networks: Networks,
    /// How long `why` took.
    why_duration: Duration,
}

/// Plays a history on a single lab and checks the agent's diagnoses.
///
/// # Errors
/// If the lab fails, or the agent fails to start or exits unexpectedly.
pub fn diagnose(node: &mut Node, history: &History) -> Result<Diagnoses> {
    // Skip steps that act on many addresses at once, since `why` and incidents each cover only one.
    let history = &history.filter_steps(|_, step| !step.address().is_some_and(Address::is_block));
    let (mut result, suspects) = play(node, history, None)?;
    for mut suspect in suspects {
        // Routers refresh their rows by broadcast, so they can learn a proxy's MAC even if `why`
        // never runs.
        for _ in 0..MAX_CONTROL_RUNS {
            let (_, losses) = play(node, history, Some(&suspect))?;
            for loss in losses
                .iter()
                .filter(|loss| loss.step_index == suspect.step_index)
            {
                suspect.networks = &suspect.networks - &loss.networks;
            }
            if suspect.networks.is_empty() {
                break;
            }
        }
        if suspect.networks.is_empty() {
            result.losses_not_caused_by_why += 1;
        } else {
            let lost = suspect.networks;
            let address = suspect.address;
            let text = format!("networks {lost:?} lost connectivity to {address} after `why` ran");
            result.false_diagnoses.push((suspect.step_index, text));
        }
    }
    Ok(result)
}

/// Plays a history once. If `skip_why_for` is set, the step it refers to sleeps instead of running
/// `why`.
fn play(
    node: &mut Node,
    history: &History,
    skip_why_for: Option<&SuspectedLoss>,
) -> Result<(Diagnoses, Vec<SuspectedLoss>)> {
    node.reset(history)?;
    let mut run = DiagnosisRun {
        skip_why_for,
        suspects: Vec::new(),
        routers_refresh_rows: history.has_short_threshold(),
        initial_meter_drops: node.fan_out_drops()?,
        node,
        addresses: history.addresses().into_iter().collect(),
        faults: Faults::default(),
        responsive_addresses: Vec::new(),
        step_index: 0,
        result: Diagnoses::default(),
    };
    run.play_step(&Step::Churn(CHURN_RATE))?;
    let final_steps = [Step::Wait(FINAL_WAIT_SECONDS), Step::Agent(AgentStep::Stop)];
    for (index, step) in history.steps.iter().chain(&final_steps).enumerate() {
        run.step_index = index;
        run.faults.record(step);
        match step {
            // `why` follows only the path of a pod.
            Step::Ping(address, networks, _) if networks.first() != Some(&HOST_NETWORK) => {
                let pods = networks.range(..HOST_NETWORK).copied().collect();
                run.check_why_against_ping(*address, &pods)?;
            }
            // Keep the flow replacements at `CHURN_RATE` throughout.
            Step::Churn(_) => {}
            // Kill the agent instead. A frozen agent cannot be queried, and being unable to mirror
            // is itself a fault.
            Step::Agent(AgentStep::Freeze | AgentStep::LoseDatabase | AgentStep::LoseLock) => {
                run.check_incidents()?;
                run.play_step(&Step::Agent(AgentStep::Kill))?;
            }
            Step::Agent(_) => {
                run.check_incidents()?;
                run.play_step(step)?;
            }
            _ => {
                run.play_step(step)?;
            }
        }
    }
    run.play_step(&Step::Churn(0))?;
    Ok((run.result, run.suspects))
}

/// The state of one pass through a history.
struct DiagnosisRun<'a> {
    node: &'a mut Node,
    /// In a control run, the loss whose `why` call is skipped.
    skip_why_for: Option<&'a SuspectedLoss>,
    suspects: Vec<SuspectedLoss>,
    /// Whether routers refresh their rows during the history.
    routers_refresh_rows: bool,
    addresses: Vec<Address>,
    faults: Faults,
    /// Addresses from which the eBPF program has seen a response. Reset by `cleanup`, which removes
    /// the maps.
    responsive_addresses: Vec<Address>,
    initial_meter_drops: u64,
    /// Index of the step being played.
    step_index: usize,
    result: Diagnoses,
}

impl DiagnosisRun<'_> {
    /// Plays a step, and returns the networks that got no reply.
    fn play_step(&mut self, step: &Step) -> Result<Networks> {
        let uses_other_node = self.addresses.iter().any(|address| address.is_peer());
        let observation = self.node.step(step, uses_other_node)?;
        let lost: Networks = observation
            .echoes
            .keys()
            .copied()
            .filter(|network| observation.time_to_all_replies(*network).is_none())
            .collect();
        let has_reply = lost.len() < observation.echoes.len();

        if matches!(step, Step::Agent(AgentStep::Cleanup)) {
            self.responsive_addresses.clear();
        } else if self.node.has_agent() && has_reply {
            self.responsive_addresses.extend(step.address());
        }
        Ok(lost)
    }

    /// Whether copying replies to every router (the fan-out) has exceeded OVN's rate limit. That is
    /// a real fault even though no step injects it.
    ///
    /// The default lab has only four routers, so it needs an address with two owners for this. When
    /// the routers refresh their rows, the 4 requests get 8 replies, which fan out into 32 copies.
    fn is_rate_limited(&self) -> Result<bool> {
        let mut addresses = self.addresses.iter();
        let has_two_replies = self.routers_refresh_rows
            && addresses.any(|address| self.faults.has(*address, &[Fault::TwoOwners]));
        let can_exceed_limit = self.node.udns() > DEFAULT_UDNS || has_two_replies;
        Ok(can_exceed_limit && self.node.fan_out_drops()? > self.initial_meter_drops)
    }

    fn report_false_diagnosis(&mut self, text: String) {
        self.result.false_diagnoses.push((self.step_index, text));
    }

    /// Runs `why` and checks its verdict against a ping.
    ///
    /// The order alternates because each affects the other: the probe sent by `why` may heal a
    /// loss, and a ping creates the rows that `why` reads.
    fn check_why_against_ping(&mut self, address: Address, networks: &Networks) -> Result<()> {
        let mut lost_before = Networks::new();
        let is_ping_before_why = self.step_index.is_multiple_of(2);
        if is_ping_before_why {
            lost_before = self.ping_until_reported(address, networks)?;
        }
        // Prefer a network that has just lost a ping.
        let network = *lost_before
            .first()
            .or(networks.last())
            .context("the set of networks is empty")?;
        let destination = self.node.address_plan().destination(address).to_string();
        let start = Instant::now();
        let skipped_call = self
            .skip_why_for
            .filter(|suspect| suspect.step_index == self.step_index);
        let (why_output, code) = match skipped_call {
            Some(suspect) => {
                // Sleep for as long as `why` took, so that OVN's timers advance equally in the
                // control run.
                thread::sleep(suspect.why_duration);
                (Value::Null, EXIT_UNKNOWN)
            }
            None => self
                .node
                .run_json(&["why", &Network(network.into()).name(), &destination])?,
        };
        let why_duration = start.elapsed();
        let lost_after = self.ping_until_reported(address, networks)?;
        if is_ping_before_why {
            self.record_persistent_loss(address, &lost_after - &lost_before, why_duration)?;
        }

        let is_lost = lost_after.contains(&network);
        let runs_with_code = self
            .result
            .why_runs_by_exit_code
            .get_mut(code)
            .context("`why` exited with a code above 2")?;
        *runs_with_code += 1;
        let is_correct = match code {
            EXIT_OK => !is_lost,
            EXIT_FAULT => {
                let is_conflict_over =
                    reports_two_replies(&why_output) && self.faults.owner_count(address) < 2;
                let reports_real_fault =
                    self.faults.has(address, reported_faults(&why_output)) && !is_conflict_over;
                is_lost
                    || lost_before.contains(&network)
                    || reports_real_fault
                    || (reports_rate_limit(&why_output) && self.is_rate_limited()?)
            }
            // An inconclusive verdict cannot contradict the ping.
            _ => true,
        };
        if !is_correct {
            self.report_false_diagnosis(format!(
                "`why` exited with {code} for network {network}, \
                 which contradicts the ping result: {why_output}"
            ));
        }
        Ok(())
    }

    /// Pings `address`, then keeps retrying from the failing networks until an incident is reported
    /// for it. Returns the networks whose first ping failed.
    fn ping_until_reported(&mut self, address: Address, networks: &Networks) -> Result<Networks> {
        let start = Instant::now();
        let initially_lost =
            self.play_step(&Step::Ping(address, networks.clone(), ONE_CONNECTION))?;
        let ip = self.node.address_plan().ip(address).to_string();
        let mut lost = initially_lost.clone();
        while !lost.is_empty() && self.node.has_agent() {
            let (incidents, _) = self.node.run_json(&["incidents"])?;
            let mut open_incidents = incidents["open"].as_array().into_iter().flatten();
            if open_incidents.any(|incident| incident["subject"] == ip) {
                self.result.reported_losses += 1;
                self.check_passive(address, &lost)?;
                break;
            }
            if start.elapsed() > INCIDENT_TIMEOUT {
                let has_owner = !self.faults.is_unowned(address);
                // `uses_other_node` only affects agent steps.
                let uses_other_node = false;
                let observation = self.node.step(
                    &Step::PingFor(address, lost.clone(), ONE_SECOND),
                    uses_other_node,
                )?;
                let has_rows = !observation.rows.is_empty();
                // If a dead next hop still has rows and was never seen responding, it is
                // indistinguishable from blocked egress.
                let is_dead_next_hop = address.is_gateway() && !has_owner;
                let looks_like_blocked_egress =
                    is_dead_next_hop && has_rows && !self.responsive_addresses.contains(&address);
                if looks_like_blocked_egress {
                    break;
                }
                self.report_false_diagnosis(format!(
                    "networks {lost:?} cannot reach {address} (has an owner: {has_owner}), \
                     but no incident reports it: {incidents}"
                ));
                break;
            }
            lost = self.play_step(&Step::PingFor(address, lost, ONE_SECOND))?;
        }
        Ok(initially_lost)
    }

    /// Retries from the networks whose pings failed right after `why`, and records the loss if it
    /// persists.
    fn record_persistent_loss(
        &mut self,
        address: Address,
        networks: Networks,
        why_duration: Duration,
    ) -> Result<()> {
        if networks.is_empty() {
            return Ok(());
        }
        let networks = self.play_step(&Step::Ping(address, networks, ONE_CONNECTION))?;
        if !networks.is_empty() {
            self.suspects.push(SuspectedLoss {
                step_index: self.step_index,
                address,
                networks,
                why_duration,
            });
        }
        Ok(())
    }

    /// Checks that `why --passive` also fails while an incident is open for the loss.
    fn check_passive(&mut self, address: Address, lost: &Networks) -> Result<()> {
        let network = *lost.first().context("the set of networks is empty")?;
        let destination = self.node.address_plan().destination(address).to_string();
        let name = Network(network.into()).name();
        let (why_output, code) = self
            .node
            .run_json(&["why", &name, &destination, "--passive"])?;
        if code != EXIT_OK {
            return Ok(());
        }
        let still_lost = self.play_step(&Step::Ping(address, [network].into(), ONE_CONNECTION))?;
        if !still_lost.is_empty() {
            self.report_false_diagnosis(format!(
                "`why --passive` exited with 0 for network {network}, \
                 despite an open incident: {why_output}"
            ));
        }
        Ok(())
    }

    /// Checks that every incident so far refers to an address with an injected fault.
    fn check_incidents(&mut self) -> Result<()> {
        if !self.node.has_agent() {
            return Ok(());
        }
        let (incidents, _) = self.node.run_json(&["incidents", "--all"])?;
        let mut all_incidents = Vec::new();
        // `over` lists the incidents that have ended.
        for key in ["open", "over"] {
            let listed = incidents[key]
                .as_array()
                .with_context(|| format!("{incidents}"))?;
            all_incidents.extend(listed);
        }

        for incident in all_incidents {
            if incident["cause"] == "rate-limit" && self.is_rate_limited()? {
                continue;
            }
            let address_plan = self.node.address_plan();
            let mut faulty_addresses = self
                .addresses
                .iter()
                .filter(|address| self.faults.has(**address, &ALL_FAULTS));
            if !faulty_addresses
                .any(|address| incident["subject"] == address_plan.ip(*address).to_string())
            {
                self.report_false_diagnosis(format!(
                    "this incident matches no injected fault: {incident}"
                ));
            }
        }
        Ok(())
    }
}

fn first_failing_step(why_output: &Value) -> Option<&Value> {
    why_output["steps"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|step| step["is_right"] == false)
}

fn reports_rate_limit(why_output: &Value) -> bool {
    let found = first_failing_step(why_output).and_then(|step| step["found"].as_str());
    found.is_some_and(|found| found.starts_with("rate-limit is open"))
}

/// Whether `why` failed because of a duplicate-reply incident. Such an incident stays open after
/// the fault is fixed, so the probe has to detect the fix.
fn reports_two_replies(why_output: &Value) -> bool {
    let found = first_failing_step(why_output).and_then(|step| step["found"].as_str());
    found.is_some_and(|found| found.contains("each replies to the same request"))
}

/// Returns the faults that could explain the first failing step in the output of `why`.
fn reported_faults(why_output: &Value) -> &'static [Fault] {
    let step = first_failing_step(why_output);
    let found = step.and_then(|step| step["found"].as_str());
    match step.and_then(|step| step["part"].as_str()) {
        Some("wire") if found.is_some_and(|found| found.contains("does not answer at")) => {
            &[Fault::NoOwner, Fault::OldMac]
        }
        Some("wire") => &[Fault::NoOwner, Fault::TwoOwners, Fault::RepliesWithoutMac],
        Some("binding") => &[Fault::OldMac],
        Some("incident") => &ALL_FAULTS,
        _ => &[],
    }
}
