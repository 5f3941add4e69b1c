//! Manages the agent's process lifecycle: it exits on SIGTERM or SIGINT, and re-executes itself on
//! SIGHUP or after a handover.

use std::{cell::Cell, os::unix::process::CommandExt as _, path::Path, pin::pin, process::Command};

use anyhow::Context as _;
use clap::FromArgMatches as _;

use super::{
    dry_run,
    handover::{Handover, STANDBY_VARIABLE},
    signals::Signals,
};
use crate::{
    agent::{
        self,
        config::Config,
        process::{lock::LockError, reload, watchdog},
    },
    cli::{
        args::{agent::AgentSettings, parse::parse},
        commands::why,
        output::log,
    },
};

/// Runs the daemon until SIGTERM or SIGINT. SIGHUP restarts it with the current settings, if they
/// are valid. With `--wait-for-lock`, it takes over from a running agent, and hands over to a new
/// one.
pub(super) async fn run(
    config: Config,
    waits_for_lock: bool,
    command: &clap::Command,
) -> anyhow::Result<()> {
    let signals = Signals::block().context("cannot catch signals")?;

    // `reload` checks the settings on each SIGHUP, and completes once they are valid.
    let old_config = config.clone();
    let should_restart = Cell::new(false);
    let reload = async {
        loop {
            signals.hangup().await?;
            reload::record_start();
            let Err(error) = check_settings(&old_config, command).await else {
                tracing::info!("restarting with the current settings");
                should_restart.set(true);
                return Ok(());
            };
            let error = agent::errors::format_error_chain(&*error);
            reload::record_refusal(error.clone());
            tracing::error!(%error, "not reloaded; keeping the previous settings");
        }
    };
    let stop = async {
        let result = tokio::select! {
            result = signals.termination() => result,
            result = reload => result,
            never = log::report_dropped_lines() => match never {},
        };
        if let Err(error) = result {
            tracing::error!(%error, "cannot wait for signals; stopping");
        }
    };

    watchdog::start().context("cannot start the watchdog's thread")?;
    // After a handover, this agent stays in standby, ready to resume if the new one exits.
    let should_stand_by = Cell::new(false);
    // An agent requests the node lock by locking a separate file. Holding that file during a reload
    // reserves the node lock for the restarted process.
    let lock_request = Cell::new(None);

    // SIGTERM or SIGINT may arrive after the agent has stopped for a reload.
    let will_restart = || should_restart.get() && !signals.is_terminated();
    // If another agent follows this one, our flows are left in place for it.
    let has_successor = || should_stand_by.get() || will_restart();
    // `why::run_passive` is the handler for the HTTP endpoint `/why`.
    let run_agent = async {
        if !waits_for_lock {
            return agent::run(config, why::run_passive, stop, has_successor).await;
        }

        // Wait for the node lock, then run until a signal arrives or a new agent requests the lock.
        let handover = Handover::new(&config);
        let mut stop = pin!(stop);
        loop {
            tokio::select! {
                waited = handover.wait_for_lock() => waited?,
                () = &mut stop => {
                    // After a reload, an agent in standby must not request the lock from its
                    // successor.
                    let was_in_standby = || std::env::var_os(STANDBY_VARIABLE).is_some();
                    should_stand_by.set(should_restart.get() && was_in_standby());
                    return Ok(());
                }
            }
            let stopped_by_signal = Cell::new(false);
            let stop_or_handover = async {
                tokio::select! {
                    () = &mut stop => stopped_by_signal.set(true),
                    () = handover.wait_for_request() => should_stand_by.set(true),
                }
                if should_restart.get() {
                    // Reserve the lock for our own restart. If a new agent has already requested
                    // it, enter standby instead.
                    match handover.request_for_reload().await {
                        None => should_stand_by.set(handover.is_requested()),
                        Some(file) => lock_request.set(Some(file)),
                    }
                }
            };
            let agent_run = agent::run(
                config.clone(),
                why::run_passive,
                stop_or_handover,
                has_successor,
            );
            match agent_run.await {
                // Another agent grabbed the lock after we saw that it was free, so go back to
                // waiting.
                Err(error) if is_lock_conflict(&error) && !stopped_by_signal.get() => {}
                result => return result,
            }
        }
    };
    watchdog::task("running the main loop", run_agent).await?;

    if (should_restart.get() || should_stand_by.get()) && !signals.is_terminated() {
        // Entering standby also requires an `exec`, so that none of our threads can keep writing.
        let mut command = current_command_line();
        if let Some(lock_request) = lock_request.take() {
            // As standard input, the request file stays open and locked across `exec`.
            command.stdin(lock_request);
        }
        if should_stand_by.get() {
            command.env(STANDBY_VARIABLE, "true");
        } else {
            command.env_remove(STANDBY_VARIABLE);
        }
        // `exec` keeps the PID and any pending signal, and the eBPF programs keep running.
        return Err(command.exec()).context("cannot restart");
    }
    Ok(())
}

/// Whether the agent failed because another process holds the node lock.
fn is_lock_conflict(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(LockError::Held { .. }))
}

fn current_command_line() -> Command {
    let mut arguments = std::env::args_os();
    let mut command = Command::new(arguments.next().unwrap_or_default());
    command.args(arguments);
    command
}

/// Checks that an agent with the reloaded settings could replace the one started with `old_config`.
async fn check_settings(old_config: &Config, command: &clap::Command) -> anyhow::Result<()> {
    let current = read_settings(command)?.config()?;
    anyhow::ensure!(
        current.state_directory == old_config.state_directory
            && current.connection.ovs_run_directory == old_config.connection.ovs_run_directory,
        "changing state-dir or ovs-rundir requires a restart"
    );
    dry_run::check(&current).await?;
    // The check can take seconds and the new agent will reread the configuration file, so make sure
    // that it is still valid.
    read_settings(command)?.config().map(drop)
}

/// Parses the command line, the environment and the configuration file again.
fn read_settings(command: &clap::Command) -> anyhow::Result<AgentSettings> {
    let matches = parse(command.clone())?.matches;
    let agent = matches
        .subcommand_matches("agent")
        .context("expected the `agent` subcommand")?;
    Ok(AgentSettings::from_arg_matches(agent)?)
}

/// Lets `status` compare the `running` settings with those that a reload would give.
pub(super) fn follow_file(path: &Path, running: &AgentSettings, command: &clap::Command) {
    // The debug form has every field, so no new setting can be forgotten here.
    let running = format!("{running:?}");
    let command = command.clone();
    let compare = move || {
        let current = read_settings(&command)?;
        if format!("{current:?}") == running {
            return Ok(true);
        }
        current.config().map(|_| false)
    };
    reload::set_file(path.to_owned(), Box::new(compare));
}
