//! The agent's process: it ends at a signal, and re-executes itself at SIGHUP.

use std::{
    cell::Cell,
    io,
    os::unix::process::CommandExt as _,
    pin::pin,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::Context as _;
use clap::FromArgMatches as _;
use nix::sys::signal::{SigSet, Signal};
use tokio::signal::unix::{SignalKind, signal};

use super::{
    dry_run,
    handover::{Handover, STANDBY_VARIABLE},
};
use crate::{
    agent::{
        self, Config,
        process::{lock::LockError, watchdog},
    },
    cli::{
        args::{agent::AgentSettings, parse::parse},
        commands::why,
        output::log,
        signals,
    },
};

/// Runs the daemon until SIGTERM or SIGINT. SIGHUP restarts it with the current settings, if they are valid. With
/// `waits_for_lock`, it takes over from a running agent, and hands over to a new one.
pub(super) async fn run(
    config: Config,
    waits_for_lock: bool,
    command: &clap::Command,
) -> anyhow::Result<()> {
    let ended = signals::ended()?;
    let mut hangup = signal(SignalKind::hangup()).context("cannot catch SIGHUP")?;
    // SIGTERM or SIGINT may arrive after the agent has stopped for a reload.
    let is_ending = Arc::new(AtomicBool::new(false));
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        signal_hook::flag::register(signal as i32, Arc::clone(&is_ending))
            .context("cannot catch SIGTERM and SIGINT")?;
    }
    handled_signals()
        .thread_unblock()
        .context("cannot catch signals")?;

    let former = config.clone();
    let restarts = Cell::new(false);
    let reload = async {
        loop {
            hangup.recv().await;
            let Err(error) = check_settings(&former, command).await else {
                tracing::info!("restarting with the current settings");
                return restarts.set(true);
            };
            let error = agent::chain(&*error);
            tracing::error!(%error, "not reloaded; keeping the former settings");
        }
    };
    let stop = async {
        tokio::select! {
            () = ended => {}
            () = reload => {}
            never = log::report_losses() => match never {},
        }
    };

    watchdog::start().context("cannot start the watchdog's thread")?;
    let stands_by = Cell::new(false);
    let request = Cell::new(None);
    let has_successor = || stands_by.get() || (restarts.get() && !is_ending.load(Ordering::SeqCst));
    let running = async {
        if !waits_for_lock {
            return agent::run_with(config, why::passive, stop, has_successor).await;
        }
        let handover = Handover::new(&config);
        let mut stop = pin!(stop);
        loop {
            tokio::select! {
                waited = handover.wait_for_lock() => waited?,
                () = &mut stop => {
                    // After a reload, an agent in standby must not request the lock from its successor.
                    stands_by.set(restarts.get() && std::env::var_os(STANDBY_VARIABLE).is_some());
                    return Ok(());
                }
            }
            let has_stopped = Cell::new(false);
            let stop = async {
                tokio::select! {
                    () = &mut stop => has_stopped.set(true),
                    () = handover.requested() => stands_by.set(true),
                }
                if restarts.get() {
                    match handover.request_for_reload().await {
                        None => stands_by.set(handover.is_requested()),
                        file => request.set(file),
                    }
                }
            };
            let is_held = |error: &anyhow::Error| {
                matches!(error.downcast_ref(), Some(LockError::Held { .. }))
            };
            match agent::run_with(config.clone(), why::passive, stop, has_successor).await {
                // Another agent has taken the lock since this one found it free.
                Err(error) if is_held(&error) && !has_stopped.get() => {}
                ended => return ended,
            }
        }
    };
    watchdog::task("running the main loop", running).await?;

    if restarts.get() || stands_by.get() {
        // A standby needs a new process too: no thread of this one may go on writing.
        let mut command = this_command();
        if let Some(request) = request.take() {
            command.stdin(request);
        }
        if stands_by.get() {
            command.env(STANDBY_VARIABLE, "true");
        } else {
            command.env_remove(STANDBY_VARIABLE);
        }
        restart(&mut command, &is_ending).context("cannot restart")?;
    }
    Ok(())
}

/// The signals that the agent acts on.
fn handled_signals() -> SigSet {
    [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM]
        .into_iter()
        .collect()
}

fn this_command() -> Command {
    let mut arguments = std::env::args_os();
    let mut command = Command::new(arguments.next().unwrap_or_default());
    command.args(arguments);
    command
}

/// Replaces this process by `exec`, unless SIGTERM or SIGINT has arrived. The new program inherits the PID; signals
/// stay blocked until it has handlers. The eBPF programs keep running.
fn restart(command: &mut Command, is_ending: &AtomicBool) -> io::Result<()> {
    // Only this thread blocks the signals. If another thread gets one, `exec` would discard the flag.
    for signal in [Signal::SIGTERM, Signal::SIGINT] {
        signal_hook::flag::register_conditional_shutdown(signal as i32, 0, Arc::new(true.into()))?;
    }
    handled_signals().thread_block()?;
    if is_ending.load(Ordering::SeqCst) {
        Ok(())
    } else {
        Err(command.exec())
    }
}

/// Fails if an agent with the current settings could not replace the running one, whose settings are `former`.
async fn check_settings(former: &Config, command: &clap::Command) -> anyhow::Result<()> {
    let current = read_settings(command)?;
    anyhow::ensure!(
        current.state_directory == former.state_directory
            && current.connection.ovs_run_directory == former.connection.ovs_run_directory,
        "state-dir and ovs-rundir change only with a restart"
    );
    dry_run::check(&current).await?;
    // The check may have taken seconds, and the new agent reads the configuration file again.
    read_settings(command).map(drop)
}

/// Parses the command line, the environment and the configuration file again.
fn read_settings(command: &clap::Command) -> anyhow::Result<Config> {
    let matches = parse(command.clone())?.matches;
    let agent = matches
        .subcommand_matches("agent")
        .context("the command is not agent")?;
    AgentSettings::from_arg_matches(agent)?.config()
}
