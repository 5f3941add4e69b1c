//! The agent's static bindings on a private database: no OVN, no switch, no agent process.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use neighsteer::{
    agent::{clock::Clock, state::StateFile, static_rows::StaticRows},
    ovsdb::{Backoff, Client, Event, Monitor, MonitorCondition, Options, Remote, SessionError},
    statics::Settings,
};
use tokio::task::JoinHandle;

use crate::{mirroring::due, northbound, southbound::synced};

/// The static bindings, their database connection, and an event loop like that of the agent's driver.
#[derive(Debug)]
pub struct StaticWriter {
    /// The rows.
    pub rows: StaticRows,
    monitor: Monitor,
    driver: JoinHandle<()>,
}

impl StaticWriter {
    /// Connects, and has no targets yet. Writes while it holds `lock`, and keeps its ports in
    /// `state_directory`. A connection that is silent for two seconds is probed.
    ///
    /// # Errors
    /// If the server does not answer, the lock's name is invalid, or the state cannot be read.
    pub async fn start(
        lock: &str,
        remotes: Vec<Remote>,
        state_directory: &Path,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        let none = MonitorCondition::AnyOf(Vec::new());
        // These are the agent's options, except for the timeouts.
        let options = Options {
            transact_timeout: Duration::from_secs(30),
            leader_only: true,
            dedicated_writer: true,
            probe_interval: Some(Duration::from_secs(2)),
            backoff: Backoff {
                longest: Duration::from_millis(500),
                ..Backoff::default()
            },
            ..northbound::options(remotes, none)
        };
        let (client, mut monitor, driver) = Client::connect(options);
        let driver = tokio::spawn(driver.run());
        synced(&mut monitor).await?;
        let lock = client.lock(lock)?;
        let state = StateFile::open(state_directory)?;
        Ok(Self {
            rows: StaticRows::new(client, Clock::start(), settings, lock, state),
            monitor,
            driver,
        })
    }

    /// Runs one turn of the agent's loop, and returns the error if the connection was lost. Cancel-safe.
    ///
    /// # Errors
    /// If the client has ended.
    pub async fn turn(&mut self) -> anyhow::Result<Option<Arc<SessionError>>> {
        let deadline = self.rows.next_deadline();
        let mut lost = None;
        tokio::select! {
            biased;
            event = self.monitor.next() => match event.context("the client has ended")? {
                Event::Changes(batch) => self.rows.apply(&batch.changes, batch.conditions),
                Event::Synced(batch) => {
                    self.rows.apply(&batch.changes, batch.conditions);
                    self.rows.synced();
                }
                Event::Disconnected { error } => {
                    self.rows.disconnected();
                    lost = Some(error);
                }
            },
            done = self.rows.finished() => self.rows.settle(done),
            () = due(deadline) => {}
        }
        self.rows.pump();
        Ok(lost)
    }
}

impl Drop for StaticWriter {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
