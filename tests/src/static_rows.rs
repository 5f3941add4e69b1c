//! The agent's static bindings on a database of one's own: no OVN, no switch, no agent process.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use neighsteer::{
    agent::{clock::Clock, state::StateFile, static_rows::StaticRows},
    ovsdb::{Backoff, Client, Event, Monitor, MonitorCondition, Options, Remote, SessionError},
    statics::Settings,
};
use tokio::task::JoinHandle;

use crate::{mirroring::due, northbound, southbound::synced};

/// The static bindings with their connection, and the loop that an agent's driver is to them.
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
    /// If the server does not answer, the lock's name is none, or the state cannot be read.
    pub async fn start(
        lock: &str,
        remotes: Vec<Remote>,
        state_directory: &Path,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        let none = MonitorCondition::AnyOf(Vec::new());
        // As the agent has it, but for the times.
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

    /// One turn of the agent's loop; the error of a connection that was lost in it. Cancel-safe.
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
