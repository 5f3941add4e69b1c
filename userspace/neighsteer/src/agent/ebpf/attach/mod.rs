//! Attaches the eBPF datapath to each group's uplink interfaces using the group's policy. On a DPU,
//! it is also attached to the host representor.
//!
//! Work runs on a helper thread, one job at a time. A job is either an attach attempt or a survey,
//! which checks what is still attached.

mod order;
mod path_maps;
mod reporting;
mod survey;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use neighsteer_common::{abi::Direction, backoff::Backoff, check::Validate, policy::Policy};
use neighsteer_datapath::{
    attach::{AttachOptions, Attached, attach_member, attach_member_first},
    error::DatapathError,
    hook::{Hook, Mode},
    mac_changes::MacChangeMaps,
};
use neighsteer_ovn::model::topology::{BridgeGroup, Topology};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};

use self::{order::ProgramOrder, survey::Survey};
pub(crate) use self::{path_maps::PathMaps, reporting::MacChangeRing};
use crate::agent::{
    config::Config,
    ebpf::{datapath_status::DatapathStatus, visibility::Visibility},
    errors::format_error_chain,
};

/// Backoff between failed attempts, since each attempt runs the kernel verifier.
const RETRY: Backoff = Backoff {
    first: Duration::from_secs(5),
    longest: Duration::from_secs(300),
};

/// How long startup waits for the initial attach attempts. This is shorter than a liveness probe
/// allows; slower attempts continue in the background.
const FIRST_ATTEMPTS_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of queued interface renames. Any excess is picked up the next time the eBPF pins
/// are listed.
const MAX_RENAMES: usize = 256;

/// What is on the other side of an interface. This determines the program's direction and policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InterfacePeer {
    /// The external network. Incoming frames are classified with this policy.
    Network(Policy),
    /// Other hosts on the same bridge as OVN. Their frames are only counted.
    Hosts,
    /// The host of a DPU. The frames that it sends leave the node, and are counted as egress.
    Host,
}

/// The result of a background job.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The options and result of an attempt to attach the program to one interface.
    Attempted(AttachOptions, Result<Attached, DatapathError>),
    /// The result of checking in the kernel which programs are still attached.
    Surveyed(Survey),
    /// The [`Visibility`] of an uplink has changed.
    VisibilityChanged,
}

/// The last attempt to attach the eBPF program to an interface, with its result.
#[derive(Debug)]
struct Attempt {
    options: AttachOptions,
    /// The interface's bond members at the time of the attempt.
    bond: Vec<String>,
    result: Result<Attached, String>,
    /// Maps used by the program to report MAC changes.
    maps: Option<MacChangeMaps>,
    /// Number of consecutive failures. The next attempt waits until `retry_at`.
    failures: u32,
    retry_at: Instant,
}

/// Keeps the eBPF program attached to each wanted interface, and retries failed attempts.
#[derive(Debug)]
pub(crate) struct Attachments {
    /// `None` with `--datapath none`, in which case nothing is attached.
    hook: Option<Hook>,
    /// The packet mark from `--tag`. `None` disables marking.
    tag: Option<u32>,
    validate: Validate,
    bpffs: PathBuf,
    /// The interfaces that should have a program, and the options for each.
    wanted: BTreeMap<String, AttachOptions>,
    /// Sorted member lists for multi-interface uplinks. All members share the first member's MAC
    /// change maps.
    bonds: Vec<Vec<String>>,
    /// Bond members for the attempt in progress.
    attempted_bond: Vec<String>,
    has_hardware_offload: bool,
    /// Whether hardware offload goes through tc, as it does with the kernel datapath.
    has_tc_offload: bool,
    attempts: BTreeMap<String, Attempt>,
    /// Interfaces that may need an attempt.
    waiting: BTreeSet<String>,
    /// Pending `(old, new)` interface renames whose pins still need moving, oldest first.
    renames: Vec<(String, String)>,
    /// Interfaces that have lost their program. An interface's pins are removed once it no longer
    /// needs a program.
    lost: BTreeSet<String>,
    /// Interfaces found to have a shared tc block, until the driver takes them.
    pub(crate) shared_blocks: BTreeSet<String>,
    order: ProgramOrder,
    /// Interfaces on which the last survey has found another program ahead of ours.
    behind: BTreeSet<String>,
    is_survey_due: bool,
    /// The running job. Limited to one because each attach attempt briefly needs about 10 MB for
    /// kernel BTF.
    tasks: JoinSet<Outcome>,
    /// The task that drains each program's log, by interface.
    #[cfg(feature = "log")]
    logs: BTreeMap<String, tokio::task::AbortHandle>,
}

impl Attachments {
    /// Creates an empty set of attachments.
    #[must_use]
    pub(crate) fn from_config(config: &Config) -> Self {
        Self {
            hook: config.hook,
            tag: config.tag,
            validate: config.validate,
            bpffs: config.bpffs.clone(),
            wanted: BTreeMap::new(),
            bonds: Vec::new(),
            attempted_bond: Vec::new(),
            has_hardware_offload: false,
            has_tc_offload: false,
            attempts: BTreeMap::new(),
            waiting: BTreeSet::new(),
            renames: Vec::new(),
            lost: BTreeSet::new(),
            shared_blocks: BTreeSet::new(),
            order: ProgramOrder::new(config.bpffs.clone()),
            behind: BTreeSet::new(),
            is_survey_due: false,
            tasks: JoinSet::new(),
            #[cfg(feature = "log")]
            logs: BTreeMap::new(),
        }
    }

    /// Selects the interfaces to attach to from the topology: each group's uplink, its other ports
    /// and, on a DPU, the host representor. An interface that stops being an uplink keeps its
    /// program and settings until `cleanup` detaches it.
    pub(crate) fn set_topology(&mut self, topology: &Topology) {
        let groups = &topology.groups;
        self.has_hardware_offload = topology.hardware_offload;
        self.has_tc_offload =
            topology.hardware_offload && groups.iter().all(|group| group.has_kernel_datapath());
        let members = groups.iter().map(|group| {
            let sorted: BTreeSet<_> = group
                .counted_interfaces()
                .map(ToString::to_string)
                .collect();
            sorted.into_iter().collect::<Vec<_>>()
        });
        self.bonds = members.filter(|members| members.len() > 1).collect();

        let representors = groups
            .iter()
            .filter_map(|group| group.counted_representor())
            .map(|name| (Arc::clone(name), InterfacePeer::Host));
        let other_ports = groups
            .iter()
            .flat_map(|group| &group.other_ports)
            .map(|name| (Arc::clone(name), InterfacePeer::Hosts));
        let uplinks = groups.iter().flat_map(|group| {
            let peer = InterfacePeer::Network(group.wire_policy());
            group
                .counted_interfaces()
                .map(move |name| (Arc::clone(name), peer))
        });
        self.set_interfaces(representors.chain(other_ports).chain(uplinks));
    }

    /// Replaces the wanted interfaces with these. [`Attachments::check`] then attaches their
    /// programs.
    pub(crate) fn set_interfaces(
        &mut self,
        interfaces: impl Iterator<Item = (Arc<str>, InterfacePeer)>,
    ) {
        let wanted = interfaces
            .filter_map(|(name, peer)| Some((name.to_string(), self.options(&name, peer)?)));
        self.wanted = wanted.collect();
        // Discard failed attempts for interfaces we no longer need.
        let wanted = &self.wanted;
        self.attempts
            .retain(|interface, attempt| attempt.result.is_ok() || wanted.contains_key(interface));
    }

    fn options(&self, interface: &str, peer: InterfacePeer) -> Option<AttachOptions> {
        let (policy, direction) = match peer {
            InterfacePeer::Network(policy) => (Some(policy), Direction::Ingress),
            InterfacePeer::Hosts => (None, Direction::Ingress),
            InterfacePeer::Host => (None, Direction::Egress),
        };
        Some(AttachOptions {
            interface: interface.to_owned(),
            hook: self.hook?,
            direction,
            policy,
            tag: if policy.is_some() { self.tag } else { None },
            // Only uplinks have a policy. Never drop frames from local hosts, even invalid ones.
            validate: match self.validate {
                Validate::Drop if policy.is_none() => Validate::Count,
                validate => validate,
            },
            bpffs: self.bpffs.clone(),
            clsact: false,
        })
    }

    /// Returns `true` if any of `interfaces` is wanted or has had an attach attempt, successful or
    /// not.
    pub(crate) fn manages_any<'a>(
        &self,
        mut interfaces: impl Iterator<Item = &'a Arc<str>>,
    ) -> bool {
        interfaces
            .any(|name| self.wanted.contains_key(&**name) || self.attempts.contains_key(&**name))
    }

    /// Records an interface rename. The next survey moves the pins, preserving the program and its
    /// counters.
    pub(crate) fn on_interface_renamed(&mut self, from: &str, to: &str) {
        // A running job may be attaching to the old name.
        let may_have_pins = self.attempts.contains_key(from)
            || !self.tasks.is_empty()
            || self.renames.iter().any(|(_, new_name)| new_name == from);
        if may_have_pins && self.renames.len() < MAX_RENAMES {
            self.renames.push((from.to_owned(), to.to_owned()));
        }
    }

    /// Schedules background jobs that find lost programs, and attach to each wanted interface whose
    /// program is missing or outdated. An outdated program is replaced without a gap.
    pub(crate) fn check(&mut self) {
        self.is_survey_due = true;
        self.start_next();
    }

    /// Returns the attach options if an attempt is due, or `None` if the interface is unwanted, up
    /// to date or backing off.
    fn options_if_due(&self, interface: &str) -> Option<AttachOptions> {
        let options = self.wanted.get(interface)?;
        let bond = self.bond_members(interface);
        let shared_maps = bond
            .first()
            .and_then(|first| self.attempts.get(first)?.maps);
        let is_due = self.attempts.get(interface).is_none_or(|attempt| {
            if attempt.options != *options {
                return true;
            }
            if attempt.result.is_err() {
                return Instant::now() >= attempt.retry_at;
            }
            let has_outdated_maps = shared_maps.is_some() && attempt.maps != shared_maps;
            attempt.bond != bond || has_outdated_maps
        });
        if is_due { Some(options.clone()) } else { None }
    }

    /// Returns the members of the bond containing `interface`, or an empty slice if it is not
    /// bonded.
    fn bond_members(&self, interface: &str) -> &[String] {
        self.bonds
            .iter()
            .find(|members| members.iter().any(|member| member == interface))
            .map_or(&[], Vec::as_slice)
    }

    /// Starts the next job, unless one is running. Renames come first, so that an attempt finds the
    /// moved pins. Attempts come before surveys, so that frequent checks cannot starve them.
    fn start_next(&mut self) {
        while self.tasks.is_empty() {
            if self.renames.is_empty()
                && let Some(interface) = self.waiting.pop_first()
            {
                let is_behind = self.behind.remove(&interface);
                let is_moved = self.order.take_move(&interface, is_behind);
                let moved = self.wanted.get(&interface).filter(|_| is_moved).cloned();
                let Some(options) = moved.or_else(|| self.options_if_due(&interface)) else {
                    continue;
                };
                let attach = if is_moved {
                    tracing::info!(%interface, "attaching the eBPF program again, to run before other programs");
                    attach_member_first
                } else {
                    attach_member
                };
                let bond = self.bond_members(&interface).to_vec();
                self.attempted_bond.clone_from(&bond);
                let is_offloaded = self.has_tc_offload;
                self.tasks.spawn_blocking(move || {
                    let result = attach(&options, &bond, is_offloaded);
                    Outcome::Attempted(options, result)
                });
            } else if self.is_survey_due || !self.renames.is_empty() {
                self.is_survey_due = false;
                self.start_survey();
            } else {
                return;
            }
        }
    }

    fn start_survey(&mut self) {
        let attached = self
            .attempts
            .iter()
            .filter(|(_, attempt)| attempt.result.is_ok());
        let survey = Survey {
            bpffs: self.bpffs.clone(),
            renames: mem::take(&mut self.renames),
            attached: attached.map(|(name, _)| name.clone()).collect(),
            lost: self.lost.clone(),
            wanted: self.wanted.keys().cloned().collect(),
            behind: BTreeSet::new(),
        };
        if survey.attached.is_empty() && survey.lost.is_empty() {
            // There is nothing to survey, so go straight to the attach attempts.
            self.waiting.extend(survey.wanted);
            return;
        }
        self.tasks
            .spawn_blocking(|| Outcome::Surveyed(survey.run()));
    }

    /// Performs the initial attach, waiting up to 5 s. Failures are not fatal, because flows and
    /// mirroring work without the program; they are reported in the status and retried later.
    pub(crate) async fn attach_first(&mut self) {
        self.check();
        let deadline = Instant::now() + FIRST_ATTEMPTS_TIMEOUT;
        while let Ok(Some(outcome)) = timeout_at(deadline, finished_job(&mut self.tasks)).await {
            self.on_job_finished(outcome);
        }
    }

    /// Waits for the running job's result, or for a change of visibility. Cancel-safe.
    pub(crate) async fn next_outcome(&mut self) -> Outcome {
        tokio::select! {
            Some(outcome) = finished_job(&mut self.tasks) => outcome,
            () = self.order.changed() => Outcome::VisibilityChanged,
        }
    }

    /// Returns the worst visibility among the interfaces of a group's uplink.
    pub(crate) fn visibility(&self, group: &BridgeGroup) -> Visibility {
        let states = group
            .counted_interfaces()
            .map(|name| self.order.visibility(name));
        states.max().unwrap_or_default()
    }

    /// Records the result of a job, and starts the next one.
    pub(crate) fn on_job_finished(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Attempted(options, result) => self.record_attempt(options, result),
            Outcome::Surveyed(survey) => {
                self.lost = survey.lost;
                self.behind = survey.behind;
                for (from, to) in survey.renames {
                    self.order.rename(&from, &to);
                    if let Some(mut attempt) = self.attempts.remove(&from) {
                        to.clone_into(&mut attempt.options.interface);
                        self.attempts.insert(to, attempt);
                    }
                }
                // Forget successful attempts whose program is gone, so that they are repeated.
                self.attempts.retain(|name, attempt| {
                    attempt.result.is_err() || survey.attached.contains(name)
                });
                self.waiting.extend(self.wanted.keys().cloned());
            }
            Outcome::VisibilityChanged => self.waiting.extend(self.wanted.keys().cloned()),
        }
        // Offloaded packets are in the interface's statistics, and reach no program.
        self.order.retain(|name| {
            let attempt = self.attempts.get(name);
            let options = self.wanted.get(name);
            attempt.is_some_and(|attempt| attempt.result.is_ok())
                && options.is_some_and(|options| options.policy.is_some())
                && !self.has_hardware_offload
        });
        self.start_next();
    }

    fn record_attempt(&mut self, options: AttachOptions, result: Result<Attached, DatapathError>) {
        let interface = options.interface.clone();
        let wanted = self.wanted.get(&interface);
        let bond = mem::take(&mut self.attempted_bond);
        let is_outdated = wanted
            .is_some_and(|wanted| *wanted != options || bond != self.bond_members(&interface));
        if is_outdated {
            // The MAC, the VLAN or the bond changed during the attempt.
            self.waiting.insert(interface.clone());
        }

        let mut attempt = Attempt {
            options,
            bond,
            // A placeholder; both arms below overwrite it.
            result: Err(String::new()),
            maps: None,
            failures: 0,
            retry_at: Instant::now(),
        };
        match result {
            Ok(attached) => {
                tracing::info!(%interface, mode = %attached.mode, replaced = attached.replaced, "datapath attached");
                for warning in &attached.warnings {
                    tracing::warn!(%interface, %warning, "the eBPF program is attached with a warning");
                }
                #[cfg(feature = "log")]
                self.follow_log(&interface, attached.program_id);
                if matches!(attached.mode, Mode::Tcx | Mode::Clsact) {
                    self.order.watch(&attached);
                }
                attempt.result = Ok(attached);
                attempt.maps = MacChangeMaps::for_interface(&interface, &self.bpffs);
                // The other bond members share the first member's maps, so recheck them.
                if let [first, others @ ..] = &*attempt.bond
                    && *first == interface
                {
                    self.waiting.extend(others.iter().cloned());
                }
            }
            Err(error) => {
                if error.is_shared_block() {
                    self.shared_blocks.insert(interface.clone());
                }
                let message = format_error_chain(&error);
                let previous = self.attempts.get(&interface);
                let previous_error = previous.and_then(|previous| previous.result.as_ref().err());
                if previous_error != Some(&message) {
                    tracing::warn!(%interface, error = %message, "cannot attach the eBPF program; continuing without it");
                }
                if wanted.is_none() {
                    return;
                }
                attempt.failures = previous
                    .map_or(0, |previous| previous.failures)
                    .saturating_add(1);
                // Skip the backoff for a missing interface, since retrying is free.
                if !matches!(error, DatapathError::NoInterface { .. }) {
                    let jitter = 0.0;
                    attempt.retry_at += RETRY.wait(attempt.failures, jitter);
                }
                attempt.result = Err(message);
            }
        }
        self.attempts.insert(interface, attempt);
    }

    #[cfg(feature = "log")]
    fn follow_log(&mut self, interface: &str, program_id: u32) {
        let name = interface.to_owned();
        let task = tokio::spawn(async move {
            let Err(error) = neighsteer_datapath::log::drain(program_id).await;
            tracing::warn!(interface = %name, error = %format_error_chain(&error), "cannot read the eBPF program's log");
        });
        let previous = self.logs.insert(interface.to_owned(), task.abort_handle());
        if let Some(previous) = previous {
            previous.abort();
        }
    }

    /// Returns the status of every interface we have tried to attach to. Any other interface in
    /// `expected` is reported as nonexistent.
    #[must_use]
    pub(crate) fn status(&self, expected: &[Arc<str>]) -> Vec<DatapathStatus> {
        let base_status = |interface: &str, direction: Direction| DatapathStatus {
            interface: interface.to_owned(),
            direction: direction.name(),
            mode: None,
            validate: self.validate.name(),
            error: None,
            warnings: Vec::new(),
            hidden: self.order.visibility(interface).into_reason(),
        };
        let attempted = self.attempts.iter().map(|(interface, attempt)| {
            let mut status = base_status(interface, attempt.options.direction);
            status.validate = attempt.options.validate.name();
            match &attempt.result {
                Ok(attached) => {
                    status.mode = Some(attached.mode);
                    status.warnings = attached.warnings.iter().map(ToString::to_string).collect();
                }
                Err(error) => status.error = Some(error.clone()),
            }
            status
        });

        let absent = expected
            .iter()
            .map(Arc::as_ref)
            .filter(|&name| !self.attempts.contains_key(name))
            .map(|interface| DatapathStatus {
                error: Some("the interface does not exist".to_owned()),
                ..base_status(interface, Direction::Ingress)
            });
        attempted.chain(absent).collect()
    }
}

/// Waits for the running job's result; `None` if no job is running. Cancel-safe.
async fn finished_job(tasks: &mut JoinSet<Outcome>) -> Option<Outcome> {
    loop {
        match tasks.join_next().await? {
            Ok(outcome) => return Some(outcome),
            Err(error) => tracing::error!(%error, "an eBPF background job ended unexpectedly"),
        }
    }
}
