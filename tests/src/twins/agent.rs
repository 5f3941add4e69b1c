//! Executes the history steps that act on the agent: starting it, stopping it and injecting
//! failures.
//!
//! A *history* is a scripted sequence of network events. It is played on *twin* labs, one with the
//! agent and a baseline without it.

use std::{net::IpAddr, path::Path, thread, time::Duration};

use anyhow::{Result, ensure};
use neighsteer_datapath::{bpffs, pins::DEFAULT_BPFFS};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{
    history::{Address, Agent, AgentStep, Host},
    node::{Mode, Node, TIMEOUT},
};
use crate::{
    lab::{self, BRIDGE, Daemon, node_manifest, wait_until},
    rig::LockHolder,
};

/// The other node's name.
const PEER: &str = "ovn-worker2.lab";
const STEERING_COOKIE: &str = "cookie=0x6e65696768737472";
/// The maximum time until a dead agent's steering flows expire.
const MAX_EXPIRY: Duration = Duration::from_secs(30);
/// Typical time for those flows to expire. Every lab waits this long so that rows age equally in
/// both twins.
const USUAL_EXPIRY: Duration = Duration::from_secs(4);
/// Time the agent needs after SIGCONT to renew its leases and refresh its status.
const STATUS_REFRESH_TIME: Duration = Duration::from_secs(1);

/// How the wait for the agent ended.
enum Startup {
    Ready,
    Failed(anyhow::Error),
}

impl Node {
    /// Applies `step` to the agent. `has_peer` says whether the history involves another node, for
    /// which the agent should write static bindings.
    pub(super) fn agent_step(&mut self, step: AgentStep, has_peer: bool) -> Result<()> {
        self.check_agent()?;
        let previous_state = self.agent_state;
        self.agent_state = previous_state.after(step);
        let steers = self.mode.steers();
        match (previous_state, step) {
            (Agent::Dead, AgentStep::Expire) => self.wait_for_expiry()?,
            // The baseline lab waits for the expiry too, but skips every other step.
            _ if self.mode == Mode::NoAgent => {}
            (Agent::Running, AgentStep::Pause) => {
                self.has_run_without_steering = true;
                self.run("pause")?;
            }
            (Agent::Paused, AgentStep::Resume) => self.resume_and_wait(steers)?,
            (Agent::Running, AgentStep::Freeze) => self.signal(Signal::SIGSTOP)?,
            (Agent::Running, AgentStep::LoseDatabase) => {
                // The agent has its own socket to the database, so closing it leaves OVN connected.
                self.lab.close_second_socket(Daemon::Southbound)?;
            }
            (Agent::Running, AgentStep::LoseLock) => {
                self.lock_holder = Some(LockHolder::for_lab(&self.lab, "steal"));
            }
            // The process still exists, so it was only frozen or cut off from its database or lock.
            (Agent::Dead | Agent::Expired, AgentStep::Start) if self.has_agent() => {
                self.restore_southbound()?;
                self.signal(Signal::SIGCONT)?;
                // The status may still date from before the SIGSTOP.
                thread::sleep(STATUS_REFRESH_TIME);
                self.resume_and_wait(steers)?;
            }
            // The step has no effect in this state.
            (Agent::Running, AgentStep::Start)
            | (
                _,
                AgentStep::Pause
                | AgentStep::Resume
                | AgentStep::Freeze
                | AgentStep::LoseDatabase
                | AgentStep::LoseLock
                | AgentStep::Expire,
            ) => {}
            (_, AgentStep::Start) => self.start_agent(self.mode, has_peer)?,
            (_, AgentStep::SteerOff) => self.start_agent(Mode::Observe, has_peer)?,
            (_, AgentStep::Stop) => self.stop_agent()?,
            (_, AgentStep::Cleanup) => {
                self.stop_agent()?;
                self.run("cleanup")?;
            }
            (_, AgentStep::Kill) => {
                if let Some(mut agent) = self.agent.take() {
                    agent.kill()?;
                }
            }
        }
        Ok(())
    }

    /// Runs a neighsteer subcommand and checks that it succeeds.
    pub(super) fn run(&self, subcommand: &str) -> Result<()> {
        let mut command = self.lab.neighsteer(&[subcommand])?;
        lab::run(command.envs(self.lab.shell_environment()))?;
        Ok(())
    }

    /// Restores the agent's southbound socket and releases the stolen lock. Returns the socket's
    /// remote address.
    fn restore_southbound(&mut self) -> Result<String> {
        self.lock_holder = None;
        Ok(self.lab.open_second_socket(Daemon::Southbound)?)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        if let Some(agent) = &self.agent {
            agent.signal(signal)?;
        }
        Ok(())
    }

    fn stop_agent(&mut self) -> Result<()> {
        self.signal(Signal::SIGCONT)?;
        if let Some(mut agent) = self.agent.take() {
            agent.terminate(TIMEOUT)?;
        }
        Ok(())
    }

    fn wait_for_expiry(&self) -> Result<()> {
        thread::sleep(USUAL_EXPIRY);
        Ok(wait_until(
            MAX_EXPIRY.saturating_sub(USUAL_EXPIRY),
            "the steering flows to expire",
            || {
                let mut flows = self.lab.flows(BRIDGE)?;
                flows.retain(|flow| flow.contains(STEERING_COOKIE));
                ensure!(flows.is_empty(), "{flows:?}");
                Ok(())
            },
        )?)
    }

    /// Starts or restarts the agent and waits until it is ready.
    fn start_agent(&mut self, mode: Mode, has_peer: bool) -> Result<()> {
        let steers = mode.steers();
        self.stop_agent()?;
        let mut command = self.lab.neighsteer(&["agent"])?;
        command.envs(self.lab.shell_environment());
        command.env("NEIGHSTEER_OVN_SB", self.restore_southbound()?);
        command.arg(format!("--steer={steers}"));
        if !steers {
            self.has_run_without_steering = true;
        }
        if mode == Mode::Heal {
            command.arg("--heal");
        }
        if self.mode.steers() {
            command.arg(format!("--mirror={}", self.mode));
        }

        let address_plan = self.wire.state().address_plan;
        let ipv4 = address_plan.ipv4(Address::Peer4);
        let ipv6 = address_plan.ipv6(Address::Peer6);
        if has_peer && let Some(host) = Address::Peer4.initial_owner() {
            let manifest = node_manifest(PEER, "chassis-2", host.mac(), ipv4, ipv6);
            self.manifests.write_object(PEER, &manifest)?;
            command.arg("--nodes").arg(self.manifests.directory());
            command.arg("--node-bindings=static");
        }
        bpffs::ensure(Path::new(DEFAULT_BPFFS))?;
        let has_proxy_fabric = self.wire.state().hosts.has_proxy_fabric();
        let is_first_start = !self.agent_has_run;
        self.agent_has_run = true;
        // Static bindings are only written once the MAC is confirmed. On a real node, tunnel
        // traffic confirms it immediately.
        let expects_static_rows = steers && has_peer && is_first_start && !has_proxy_fabric;
        let confirmed_mac = if expects_static_rows {
            Address::Peer4.initial_owner().map(Host::mac)
        } else {
            None
        };
        if let Some(mac) = confirmed_mac {
            self.lab
                .add_host_neighbours(BRIDGE, [ipv4.into(), ipv6.into()], mac)?;
        }

        self.agent = Some(self.lab.start_agent(command)?);
        self.resume_and_wait_for(steers, |lab, status| {
            if steers && has_peer && has_proxy_fabric {
                // The MAC in the Node object is unreachable behind a fabric, so don't require a
                // row.
                ensure!(status["nodes"]["static_rows"]["synced"] == true, "{status}");
            } else if let Some(mac) = confirmed_mac {
                // Expect a static binding, unless OVN has learnt a MAC that contradicts it.
                let static_rows = lab.static_bindings()?;
                let learnt = lab.mac_bindings(ipv4.into())?;
                ensure!(
                    static_rows.iter().any(|row| row.ip == ipv4.to_string())
                        || learnt.iter().any(|row| row.mac != mac.to_string()),
                    "the peer has no static binding yet"
                );
            }
            Ok(())
        })?;

        if confirmed_mac.is_some() {
            // Remove the permanent entries, which would go stale if the peer's MAC changed.
            let delete = |ip: IpAddr| format!("neigh del {ip} dev {BRIDGE}\n");
            self.lab
                .node_netns()
                .ip(&[ipv4.into(), ipv6.into()].map(delete).concat())?;
        }
        Ok(())
    }

    fn resume_and_wait(&mut self, steers: bool) -> Result<()> {
        self.resume_and_wait_for(steers, |_lab, _status| Ok(()))
    }

    /// Resumes the agent if it is paused, then waits until it is ready and `check` passes.
    fn resume_and_wait_for(
        &mut self,
        steers: bool,
        check: impl Fn(&lab::Lab, &Value) -> Result<()>,
    ) -> Result<()> {
        // An `Err` makes `wait_until` poll again, so a fatal error is returned as a value.
        let startup = wait_until(TIMEOUT, "the agent to be ready", || {
            if let Err(error) = self.check_agent() {
                return Ok(Startup::Failed(error));
            }
            let status = self.lab.status()?;
            if status["paused"] == true {
                self.run("resume")?;
            }
            let is_ready = if steers {
                is_fully_steering(&status, self.udns())
            } else {
                let should_heal = self.mode == Mode::Heal && self.agent_state == Agent::Running;
                status["settled"] == true
                    && (!should_heal || status["healing"][BRIDGE]["state"] == "active")
            };
            ensure!(is_ready, "{status}");
            check(&self.lab, &status)?;
            Ok(Startup::Ready)
        })?;
        if let Startup::Failed(error) = startup {
            return Err(error);
        }
        if steers {
            self.has_steered = true;
        }
        Ok(())
    }

    /// Fails if the agent has exited unexpectedly.
    pub(super) fn check_agent(&mut self) -> Result<()> {
        if let Some(agent) = &mut self.agent {
            let exit_status = agent.try_wait()?;
            ensure!(exit_status.is_none(), "the agent exited:\n{}", agent.log());
        }
        Ok(())
    }
}

fn is_fully_steering(status: &Value, udns: u8) -> bool {
    let mut bridges = status["steering"].as_array().into_iter().flatten();
    let mirror = &status["mirror"][BRIDGE];
    // `NEIGHSTEER_BIN` may point to a release that predates the shared lookup.
    let lookup_state = status["shared_lookup"][BRIDGE]["state"].as_str();
    let is_steering =
        bridges.any(|bridge| bridge["bridge"] == BRIDGE && bridge["converged"] == true);
    let is_mirroring = mirror["synced"] == true && mirror["followers"] == udns;
    let is_lookup_ready = matches!(lookup_state, None | Some("active" | "off"));
    let has_lease = status["resolver"][BRIDGE]["lease"] == true;
    is_steering && is_mirroring && is_lookup_ready && has_lease && status["settled"] == true
}
