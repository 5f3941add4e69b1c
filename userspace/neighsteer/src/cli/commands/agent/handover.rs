//! `--wait-for-lock`: an agent that starts beside another one checks that it could work, and requests the node's lock.
//!
//! The running agent releases the lock and stands by. If the new agent ends, the old one takes the lock back. An agent
//! without this flag ignores the request, so the new one waits until that agent ends.
//!
//! Both pods share the host's ports, and the agent with the lock answers the probes of both. Kubernetes keeps the old pod, and
//! stops the rollout, as long as the new agent ends within the initial delay of the chart's readiness probe. Once the old pod is gone,
//! a failure of the new one no longer stops a DaemonSet with `maxSurge`. That is why the new agent takes over so early.

use std::{
    env,
    fs::{File, TryLockError},
    future::pending,
    io,
    os::{fd::AsFd as _, unix::fs::MetadataExt as _},
    time::Duration,
};

use anyhow::Context as _;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::dry_run;
use crate::{
    agent::{
        Config, NodeMode,
        api::{
            agent_status::AgentStatus,
            http::probes,
            socket::{Command, request_as},
        },
        process::{
            lock::{self, LockError, NodeLock},
            systemd::Heartbeat,
        },
    },
    datapath::load,
};

/// The timeout for a new agent's checks that it could replace the running one.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// How often the lock is tried. The node has no agent for up to this time.
const LOCK_INTERVAL: Duration = Duration::from_millis(50);
/// How often a running agent checks whether a new agent requests the node's lock.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long an agent in standby leaves its HTTP port free, so that the new agent gets the port if both have the same.
const PORT_GRACE: Duration = Duration::from_secs(5);
/// The file in the state directory that a new agent locks to request the node's lock.
const REQUEST_FILE: &str = "handover.lock";
/// The environment variable that marks an agent that has handed over, and re-executed itself to stand by. The leading
/// `_` keeps it apart from the `NEIGHSTEER_` settings.
pub(super) const STANDBY_VARIABLE: &str = "_NEIGHSTEER_STANDBY";

/// The handover of the node's lock from a running agent to a new one (`--wait-for-lock`). Both agents use this type.
pub(super) struct Handover {
    config: Config,
    /// The open [`REQUEST_FILE`]. Without this file, the agent makes no request and sees none.
    requests: Option<File>,
}

impl Handover {
    pub(super) fn new(config: &Config) -> Self {
        let directory = &config.state_directory;
        // The start reports a directory that is full or read-only.
        let requests = lock::open(directory, &directory.join(REQUEST_FILE)).ok();
        let requests = requests.map(|file| inherited(&file).unwrap_or(file));
        let config = config.clone();
        Self { config, requests }
    }

    /// Waits until the node's lock is free, without keeping it. If it is held, a new agent first checks that it could
    /// take over, and requests a handover; an agent in standby only waits.
    ///
    /// # Errors
    /// If another agent runs, and this one could not take its place.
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
            "another agent runs on this node: checking that this one could take its place"
        );
        tokio::select! {
            () = wait_while(|| self.is_taken()) => return Ok(()),
            checked = timeout(CHECK_TIMEOUT, check(config)) => checked
                .context("the checks have taken too long")
                .flatten()
                .context("this agent could not take the place of the running one, which stays")?,
        }
        tracing::info!(
            "the checks have passed: waiting for the running agent to hand over or to end"
        );
        let released = wait_while(|| {
            // A request that collides with another agent's look at the file is repeated.
            drop(self.requests.as_ref().map(File::try_lock));
            is_locked(config)
        });
        tokio::select! {
            () = released => Ok(()),
            never = probes::answer_if_free(config.http) => match never {},
        }
    }

    /// Returns once a new agent requests the node's lock. Poll this future while the agent starts and runs: it also
    /// withdraws this agent's own request.
    pub(super) async fn requested(&self) {
        let Some(requests) = &self.requests else {
            return pending().await;
        };
        // By now this agent has the node's lock, so an agent in standby no longer needs the request to stay away.
        sleep(REQUEST_INTERVAL).await;
        drop(requests.unlock());
        while !self.is_requested() {
            sleep(REQUEST_INTERVAL).await;
        }
        tracing::info!("a new agent has passed its checks: handing over");
    }

    /// Requests the node's lock for this agent's next program, so that an agent in standby does not mistake a reload for
    /// this agent's end. The request lasts across `exec` if the returned file becomes the standard input.
    pub(super) async fn request_for_reload(&self) -> Option<File> {
        let requests = self.requests.as_ref()?;
        // A request that collides with another agent's look at the file is repeated.
        let locked = wait_while(|| requests.try_lock().is_err());
        timeout(REQUEST_INTERVAL, locked).await.ok()?;
        requests.try_clone().ok()
    }

    /// Whether another agent holds the node's lock, or is about to take it.
    fn is_taken(&self) -> bool {
        // A reload can begin between the first two checks.
        self.is_requested() || is_locked(&self.config) || self.is_requested()
    }

    /// Whether another agent has an exclusive lock on the request file. Also releases this agent's own lock on it.
    pub(super) fn is_requested(&self) -> bool {
        self.requests.as_ref().is_some_and(|requests| {
            let lock_attempt = requests.try_lock_shared();
            drop(requests.unlock());
            matches!(lock_attempt, Err(TryLockError::WouldBlock))
        })
    }

    /// Returns once the agent that has taken over has ended.
    async fn stand_by(&self) {
        tracing::info!("standing by until the new agent ends");
        let answering = async {
            sleep(PORT_GRACE).await;
            probes::answer_if_free(self.config.http).await
        };
        tokio::select! {
            () = wait_while(|| self.is_taken()) => {}
            never = answering => match never {},
        }
        tracing::warn!("the new agent has ended: taking the node back");
    }
}

/// The standard input, if that is the same file as `requests`. After a reload, the standard input holds this agent's request.
fn inherited(requests: &File) -> Option<File> {
    let input = File::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
    let identity = |file: &File| file.metadata().ok().map(|file| (file.dev(), file.ino()));
    if identity(&input)? == identity(requests)? {
        Some(input)
    } else {
        None
    }
}

/// Waits while a condition holds, and feeds the watchdogs meanwhile.
async fn wait_while(condition: impl Fn() -> bool) {
    let mut heartbeat = Heartbeat::new();
    while condition() {
        heartbeat.feed();
        sleep(LOCK_INTERVAL).await;
    }
}

/// Whether an agent holds the node's lock; a free lock is taken briefly. Other errors give `false`: the start reports
/// them or waits.
fn is_locked(config: &Config) -> bool {
    let has_switch = config.connection.host.mode != NodeMode::DpuHost;
    let switch = if has_switch {
        Some(&*config.connection.ovs_run_directory)
    } else {
        None
    };
    let lock = NodeLock::acquire(&config.state_directory, switch);
    matches!(lock, Err(LockError::Held { .. }))
}

async fn check(config: &Config) -> anyhow::Result<()> {
    dry_run::check_with_bridges(config).await?;
    let Some(hook) = config.hook else {
        return Ok(());
    };
    // An agent works without its eBPF program. If the kernel rejected the running agent's program too, do not block the upgrade.
    let running = request_as::<AgentStatus>(&config.state_directory, Command::Status).await;
    let lacks_program = |status: AgentStatus| {
        let mut interfaces = status.datapath.iter();
        !status.datapath.is_empty() && interfaces.all(|interface| interface.mode.is_none())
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
    fn the_chart_keeps_the_old_pod_for_longer_than_the_checks_or_a_hang_can_take() {
        let manifest = include_str!("../../../../../../deploy/manifests/steer.yaml");
        let mut lines = manifest.lines();
        let seconds = lines.find_map(|line| line.trim().strip_prefix("initialDelaySeconds: "));
        let kept = Duration::from_secs(seconds.unwrap().parse().unwrap());
        let longest = CHECK_TIMEOUT.max(crate::agent::process::watchdog::LONGEST_HANG);
        assert!(kept >= longest + Duration::from_secs(5));
    }
}
