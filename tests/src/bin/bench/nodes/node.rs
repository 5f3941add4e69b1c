//! A real node: a lab, its agent and the manifests that it reads.

use std::{
    collections::BTreeMap,
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer::agent::control::{Command, request};
use neighsteer_tests::lab::{
    AgentProcess, Daemon, FlowSet, Lab, LabError, Manifests, OvnVersion, STEERING, wait_until,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::nodes::{
    others::{FAMILIES, Others},
    process::{Cpu, Memory},
    size::Size,
};

/// How long anything may take; OVN's own share of that is minutes on the largest node.
const TIMEOUT: Duration = Duration::from_secs(900);
/// How long OVN is waited for; in pieces of the lab's own patience.
const FOLLOWING: Duration = Duration::from_secs(300);
/// How often the agent is asked: that costs it something.
const PACE: Duration = Duration::from_millis(100);
/// How long the agent may take to end.
const END: Duration = Duration::from_secs(30);
/// As upstream ages bindings, seconds.
const AGE_S: u32 = 300;
/// The file that names all other nodes.
const FILE: &str = "others";

/// A lab with an agent that knows of no other node at first.
pub(crate) struct Bench {
    pub(crate) lab: Lab,
    pub(crate) size: Size,
    pub(crate) others: Others,
    manifests: Manifests,
    runtime: tokio::runtime::Runtime,
    agent: Option<AgentProcess>,
    /// Whether OVN has followed so far.
    follows: bool,
}

impl Bench {
    /// Brings lab and agent up.
    ///
    /// # Errors
    /// When one of them does not come up.
    pub(crate) fn start(ovn: OvnVersion, size: Size) -> anyhow::Result<Self> {
        eprintln!("OVN {ovn}: bringing up {} UDNs", size.followers);
        let lab = Lab::builder()
            .for_measuring()
            .udns(size.followers)
            .age_threshold(AGE_S)
            .flows(FlowSet::Base)
            .version(ovn)
            .start()?;
        // Every node of OVN-Kubernetes has these rows. There are no others yet.
        let mut bench = Self {
            manifests: lab.manifests()?,
            lab,
            size,
            others: Others::new(size.nodes),
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            agent: None,
            follows: true,
        };
        bench.start_agent()?;
        bench.settle("the agent to steer", |state| state.rows == 0)?;
        bench.lab.sync()?;
        Ok(bench)
    }

    /// Starts the agent.
    ///
    /// # Errors
    /// When it cannot be run.
    pub(crate) fn start_agent(&mut self) -> anyhow::Result<()> {
        let nodes = self.manifests.directory().display().to_string();
        // However many rows an old OVN can bear.
        let of_nodes = ["--nodes", &nodes, "--node-static-rows=10000000"];
        let agent = self.lab.agent(STEERING.into_iter().chain(of_nodes))?;
        self.agent = Some(agent);
        Ok(())
    }

    /// Ends the agent; its rows stay.
    ///
    /// # Errors
    /// When it does not end.
    pub(crate) fn stop_agent(&mut self) -> anyhow::Result<()> {
        if let Some(mut agent) = self.agent.take() {
            agent.terminate(END)?;
        }
        Ok(())
    }

    fn agent(&self) -> anyhow::Result<&AgentProcess> {
        self.agent.as_ref().context("no agent runs")
    }

    /// Tells the agent of the other nodes as they are.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub(crate) fn tell(&self) -> anyhow::Result<()> {
        Ok(self.manifests.write(FILE, &self.others.list())?)
    }

    /// Rows that the followers need in all.
    pub(crate) fn wanted(&self) -> usize {
        self.size.rows()
    }

    /// Rows that one node needs.
    pub(crate) fn rows_of_a_node(&self) -> u64 {
        u64::from(self.size.followers) * u64::try_from(FAMILIES).unwrap_or(u64::MAX)
    }

    /// What the agent says of the rows.
    ///
    /// # Errors
    /// When it does not answer.
    pub(crate) fn state(&self) -> anyhow::Result<State> {
        let directory = self.lab.state_directory();
        let status = self
            .runtime
            .block_on(request(&directory, Command::Status))?;
        State::read(status)
    }

    /// Waits until nothing is left to do, and the rows are as wanted; how they are.
    ///
    /// # Errors
    /// When the agent ends, or that takes too long.
    pub(crate) fn settle(
        &mut self,
        what: &str,
        wanted: impl Fn(&State) -> bool,
    ) -> anyhow::Result<State> {
        let mut ended = None;
        let state = wait_until(TIMEOUT, what, || {
            if let Some(agent) = &mut self.agent
                && let Ok(Some(status)) = agent.try_wait()
            {
                ended = Some(format!("the agent has ended, {status}: {}", agent.log()));
                return Ok(None);
            }
            // Between two questions: each costs the agent something.
            thread::sleep(PACE);
            match self.state() {
                Ok(state) if state.idle && wanted(&state) => Ok(Some(state)),
                Ok(state) => Err(format!("{state:?}")),
                Err(error) => Err(format!("{error:#}")),
            }
        })?;
        state.with_context(|| ended.unwrap_or_default())
    }

    /// Waits until northd and ovn-controller have followed; the seconds since `start` then. [`None`] where
    /// they have not after [`FOLLOWING`], and from then on: that is a result, too.
    ///
    /// # Errors
    /// When a daemon ends.
    pub(crate) fn followed(&mut self, start: Instant) -> anyhow::Result<Option<f64>> {
        let waited = Instant::now();
        while self.follows {
            match self.lab.sync() {
                Ok(()) => return Ok(Some(start.elapsed().as_secs_f64())),
                Err(LabError::Deadline { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            let waited = waited.elapsed();
            eprintln!("OVN has not followed for {} s", waited.as_secs());
            self.follows = waited < FOLLOWING;
        }
        Ok(None)
    }

    /// The CPU time that OVN's daemons and the agent have used so far.
    ///
    /// # Errors
    /// When one of them has ended.
    pub(crate) fn cpu(&self) -> anyhow::Result<Cpu> {
        let of = |daemon| anyhow::Ok(self.lab.cpu(daemon)?.as_secs_f64());
        let agent = self.agent.as_ref().map(AgentProcess::cpu).transpose()?;
        Ok(Cpu {
            northbound: of(Daemon::Northbound)?,
            southbound: of(Daemon::Southbound)?,
            northd: of(Daemon::Northd)?,
            controller: of(Daemon::Controller)?,
            agent: agent.unwrap_or_default().as_secs_f64(),
        })
    }

    /// The agent's memory.
    ///
    /// # Errors
    /// When it has ended.
    pub(crate) fn agent_memory(&self) -> anyhow::Result<Memory> {
        Memory::of(self.agent()?.pid())
    }

    /// The memory of OVN's daemons, by name.
    ///
    /// # Errors
    /// When one of them has ended.
    pub(crate) fn memory(&self) -> anyhow::Result<BTreeMap<&'static str, Memory>> {
        let daemons = [
            Daemon::Northbound,
            Daemon::Southbound,
            Daemon::Northd,
            Daemon::Controller,
        ];
        let of = |daemon: Daemon| Ok((daemon.name(), Memory::of(self.lab.pid(daemon)?)?));
        daemons.into_iter().map(of).collect()
    }

    /// The size of the northbound server's log, in bytes: whatever is written goes there.
    ///
    /// # Errors
    /// When it is not there.
    pub(crate) fn northbound_log(&self) -> anyhow::Result<u64> {
        let file = self.lab.directory().join("nb.db");
        Ok(fs::metadata(&file)
            .with_context(|| format!("no {}", file.display()))?
            .len())
    }
}

/// What the agent says of node IPs' rows.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct State {
    /// Whether everything is done that there is to do now.
    pub(crate) idle: bool,
    /// Right rows that it knows of.
    pub(crate) rows: usize,
    /// Rows written since its start, by why or how.
    pub(crate) written: BTreeMap<String, u64>,
    /// Transactions committed since its start.
    pub(crate) transactions: u64,
    /// What went wrong since its start, where anything did.
    pub(crate) errors: BTreeMap<String, u64>,
}

impl State {
    /// Rows written since the agent's start, by kind. A kind without rows is left out.
    pub(crate) fn written_at_all(&self) -> BTreeMap<String, u64> {
        self.since(&Self::default())
    }

    /// Rows written since an earlier look, by kind. A kind without rows is left out.
    pub(crate) fn since(&self, earlier: &Self) -> BTreeMap<String, u64> {
        let before = |how: &String| earlier.written.get(how).copied().unwrap_or_default();
        let written = self.written.iter();
        written
            .map(|(how, rows)| (how.clone(), rows.saturating_sub(before(how))))
            .filter(|(_, rows)| *rows > 0)
            .collect()
    }

    fn read(status: Value) -> anyhow::Result<Self> {
        let status: Status = serde_json::from_value(status).context("the agent's status")?;
        let nodes = status.nodes.context("the agent knows nothing of nodes")?;
        let ready = status.settled && nodes.lock == "held";
        let rows = nodes.static_rows;
        let errors = rows.counters.errors.into_iter();
        Ok(Self {
            idle: ready && rows.synced && !rows.waiting && rows.in_flight == 0,
            rows: rows.ours,
            written: rows.counters.writes,
            transactions: rows.counters.transactions,
            errors: errors.filter(|(_, count)| *count > 0).collect(),
        })
    }
}

/// What is read of the agent's status.
#[derive(Deserialize)]
struct Status {
    settled: bool,
    nodes: Option<NodesStatus>,
}

#[derive(Deserialize)]
struct NodesStatus {
    lock: String,
    static_rows: StaticStatus,
}

#[derive(Deserialize)]
struct StaticStatus {
    synced: bool,
    ours: usize,
    waiting: bool,
    in_flight: usize,
    counters: StaticCounters,
}

#[derive(Deserialize)]
struct StaticCounters {
    transactions: u64,
    writes: BTreeMap<String, u64>,
    errors: BTreeMap<String, u64>,
}
