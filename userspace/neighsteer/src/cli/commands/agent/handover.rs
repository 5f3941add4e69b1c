//! Implements `--wait-for-lock`, which lets a new agent take over from a running one. The new agent
//! runs preflight checks and then requests the node lock.
//!
//! The running agent releases the lock and enters standby, ready to take it back if the new agent
//! exits. An agent started without this flag ignores the request, so the new agent has to wait for
//! it to exit.
//!
//! Both pods share the host's ports, so the agent that holds the lock answers the kubelet's health
//! probes for both.
//!
//! The new agent takes over before its pod is ready, so that a broken release fails while the old
//! pod still exists. If it exits within the initial delay of the chart's readiness probe,
//! Kubernetes keeps the old pod and halts the rollout. A failure after the old pod is gone would
//! not halt a DaemonSet rollout that uses `maxSurge`.

use std::{
    env,
    fs::{File, TryLockError},
    future::pending,
    io,
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    time::Duration,
};

use anyhow::Context as _;
use neighsteer_datapath::load;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::dry_run;
use crate::agent::{
    api::{
        agent_status::AgentStatus,
        http::probes,
        socket::{Command, request_as},
    },
    config::Config,
    mode::NodeMode,
    process::{
        lock::{self, LockError, NodeLock},
        systemd::Heartbeat,
    },
};

/// Timeout for the new agent's preflight checks.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// How often to retry the lock. The node may be without an agent for up to this long.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);
/// How often a running agent polls for a handover request.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a standby agent leaves its HTTP port unbound, so that a new agent using the same port
/// can bind it first.
const PORT_GRACE: Duration = Duration::from_secs(5);
/// The file in the state directory that a new agent locks to request the node's lock.
const REQUEST_FILE: &str = "handover.lock";
/// Environment variable set when an agent re-executes itself into standby after a handover. The
/// leading `_` distinguishes it from the `NEIGHSTEER_` settings.
pub(super) const STANDBY_VARIABLE: &str = "_NEIGHSTEER_STANDBY";

/// The handover of the node's lock from a running agent to a new one (`--wait-for-lock`). Both
/// agents use this type.
pub(super) struct Handover {
    config: Config,
    /// The open [`REQUEST_FILE`]. If this is `None`, the agent can neither make nor detect
    /// requests.
    request_file: Option<File>,
}

impl Handover {
    pub(super) fn new(config: &Config) -> Self {
        let directory = &config.state_directory;
        // Ignore errors here; a full or read-only directory is reported during startup.
        let request_file = lock::open(directory, &directory.join(REQUEST_FILE))
            .ok()
            .map(|file| inherited_request(&file).unwrap_or(file));
        let config = config.clone();
        Self {
            config,
            request_file,
        }
    }

    /// Waits until the node lock is free, but does not hold on to it. If the lock is held, a new
    /// agent runs its preflight checks and requests a handover, whereas a standby agent just waits.
    ///
    /// # Errors
    /// Fails if another agent is running and this one would be unable to replace it.
    pub(super) async fn wait_for_lock(&self) -> anyhow::Result<()> {
        if env::var_os(STANDBY_VARIABLE).is_some() {
            self.stand_by().await;
            return Ok(());
        }
        let config = &self.config;
        if !is_locked(config) {
            return Ok(());
        }
        tracing::info!(
            "another agent is running on this node: checking whether this one can replace it"
        );
        tokio::select! {
            // The running agent exited during the checks.
            () = wait_while(|| self.is_locked_or_requested()) => return Ok(()),
            checked = timeout(CHECK_TIMEOUT, run_preflight_checks(config)) => checked
                .context("the checks timed out")
                .flatten()
                .context("this agent cannot replace the running one, which keeps running")?,
        }
        tracing::info!(
            "the checks have passed: waiting for the running agent to hand over or exit"
        );
        let released = wait_while(|| {
            // Locking the file makes the request. Retry on every poll, since the other agent
            // briefly locks it to check for requests.
            if let Some(request_file) = &self.request_file {
                let _ = request_file.try_lock();
            }
            is_locked(config)
        });
        tokio::select! {
            () = released => Ok(()),
            never = probes::serve_if_port_is_free(config.http) => match never {},
        }
    }

    /// Returns once a new agent requests the node's lock. Poll this future while the agent starts
    /// and runs: it also withdraws this agent's own request.
    pub(super) async fn wait_for_request(&self) {
        let Some(request_file) = &self.request_file else {
            return pending().await;
        };
        // Our own request keeps a standby agent from taking the node lock. Give this agent time to
        // acquire that lock, and then withdraw the request.
        sleep(REQUEST_INTERVAL).await;
        let _ = request_file.unlock();
        while !self.is_requested() {
            sleep(REQUEST_INTERVAL).await;
        }
        tracing::info!("a new agent has passed its checks: handing over");
    }

    /// Reserves the node lock across a reload, so that a standby agent does not mistake the reload
    /// for an exit. Pass the returned file as standard input to keep the request alive across
    /// `exec`.
    pub(super) async fn request_for_reload(&self) -> Option<File> {
        let request_file = self.request_file.as_ref()?;
        // Retry, since another agent may have briefly locked the file to check for requests.
        let locked = wait_while(|| request_file.try_lock().is_err());
        timeout(REQUEST_INTERVAL, locked).await.ok()?;
        request_file.try_clone().ok()
    }

    /// Whether another agent holds the node's lock, or is about to take it.
    fn is_locked_or_requested(&self) -> bool {
        // Check for a request again, because a reload can begin between the first two checks.
        self.is_requested() || is_locked(&self.config) || self.is_requested()
    }

    /// Whether another agent has an exclusive lock on the request file. Also releases this agent's
    /// own lock on it.
    pub(super) fn is_requested(&self) -> bool {
        self.request_file.as_ref().is_some_and(|request_file| {
            let lock_attempt = request_file.try_lock_shared();
            let _ = request_file.unlock();
            matches!(lock_attempt, Err(TryLockError::WouldBlock))
        })
    }

    /// Waits for the agent that took over to exit.
    async fn stand_by(&self) {
        tracing::info!("standing by until the new agent exits");
        let serve_probes = async {
            sleep(PORT_GRACE).await;
            probes::serve_if_port_is_free(self.config.http).await
        };
        tokio::select! {
            () = wait_while(|| self.is_locked_or_requested()) => {}
            never = serve_probes => match never {},
        }
        tracing::warn!("the new agent has exited: taking the node back");
    }
}

/// Returns standard input if it refers to the same file as `request_file`. This is how an agent
/// recovers its own request after a reload.
fn inherited_request(request_file: &File) -> Option<File> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let identity = |file: &File| {
        file.metadata()
            .ok()
            .map(|metadata| (metadata.dev(), metadata.ino()))
    };
    if identity(&input)? == identity(request_file)? {
        Some(input)
    } else {
        None
    }
}

/// Waits for `condition` to become false, feeding the watchdogs in the meantime.
async fn wait_while(condition: impl Fn() -> bool) {
    let mut heartbeat = Heartbeat::new();
    while condition() {
        heartbeat.feed();
        sleep(LOCK_INTERVAL).await;
    }
}

/// Checks whether an agent holds the node lock by briefly trying to acquire it. Returns `false` on
/// any other error, since startup will report the error or wait for it to clear.
fn is_locked(config: &Config) -> bool {
    let has_switch = config.connection.host.mode != NodeMode::DpuHost;
    let ovs_run_dir = if has_switch {
        Some(&*config.connection.ovs_run_directory)
    } else {
        None
    };
    let lock = NodeLock::acquire(&config.state_directory, ovs_run_dir);
    matches!(lock, Err(LockError::Held { .. }))
}

async fn run_preflight_checks(config: &Config) -> anyhow::Result<()> {
    dry_run::check_with_bridges(config).await?;
    let Some(hook) = config.hook else {
        return Ok(());
    };
    // The agent can run without its eBPF program, so don't block the upgrade if the kernel already
    // rejected the running agent's program.
    let running = request_as::<AgentStatus>(&config.state_directory, Command::Status).await;
    // An interface has no attach `mode` if the program is not attached to it.
    let lacks_program = |status: AgentStatus| {
        !status.datapath.is_empty()
            && status
                .datapath
                .iter()
                .all(|interface| interface.mode.is_none())
    };
    if running.is_ok_and(lacks_program) {
        return Ok(());
    }
    spawn_blocking(move || load::check_program(hook)).await??;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_delay_outlasts_check_and_watchdog_timeouts() {
        let manifest = include_str!("../../../../../../deploy/manifests/steer.yaml");
        let seconds = manifest
            .lines()
            .find_map(|line| line.trim().strip_prefix("initialDelaySeconds: "));
        let readiness_delay = Duration::from_secs(seconds.unwrap().parse().unwrap());
        let longest = CHECK_TIMEOUT.max(crate::agent::process::watchdog::LONGEST_HANG);
        assert!(readiness_delay >= longest + Duration::from_secs(5));
    }
}
