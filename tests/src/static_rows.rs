//! Runs the agent's static binding writer in-process against a private database, without OVN or a
//! switch.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use neighsteer::agent::{bindings::static_rows::StaticRows, clock::Clock, state::StateFile};
use neighsteer_common::backoff::Backoff;
use neighsteer_ovn::mirroring::statics::Settings;
use neighsteer_ovsdb::{
    client::{Client, Monitor},
    error::SessionError,
    options::Options,
    pending::Event,
    remote::Remote,
    wire::monitor::MonitorCondition,
};
use tokio::task::JoinHandle;

use crate::{mirroring::sleep_until, northbound, southbound::wait_for_snapshot};

/// Wraps [`StaticRows`] with a database connection and an event loop that mimics the agent's.
#[derive(Debug)]
pub struct StaticWriter {
    /// The component under test.
    pub rows: StaticRows,
    monitor: Monitor,
    driver: JoinHandle<()>,
}

impl StaticWriter {
    /// Connects to the database with an empty set of targets.
    ///
    /// The writer only writes while it holds `lock`, and persists its ports in `state_directory`.
    /// Idle connections are probed after two seconds.
    ///
    /// # Errors
    /// If the server does not answer, the lock's name is invalid, or the state cannot be read.
    pub async fn start(
        lock: &str,
        remotes: Vec<Remote>,
        state_directory: &Path,
        settings: Settings,
    ) -> anyhow::Result<Self> {
        let no_rows = MonitorCondition::AnyOf(Vec::new());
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
            ..northbound::options(remotes, no_rows)
        };
        let (client, mut monitor, driver) = Client::connect(options);
        let driver = tokio::spawn(driver.run());
        wait_for_snapshot(&mut monitor).await?;
        let lock = client.lock(lock)?;
        let state = StateFile::open(state_directory)?;
        Ok(Self {
            rows: StaticRows::new(client, Clock::start(), settings, lock, state),
            monitor,
            driver,
        })
    }

    /// Runs one iteration of the event loop. Returns the session error if the connection was lost.
    /// Cancel-safe.
    ///
    /// # Errors
    /// If the client has shut down.
    pub async fn handle_next_event(&mut self) -> anyhow::Result<Option<Arc<SessionError>>> {
        let deadline = self.rows.next_deadline();
        let mut session_error = None;
        tokio::select! {
            biased;
            event = self.monitor.next() => match event.context("the client shut down")? {
                Event::Changes(batch) => self.rows.apply(&batch.changes, batch.conditions),
                Event::Synced(batch) => {
                    self.rows.apply(&batch.changes, batch.conditions);
                    self.rows.on_synced();
                }
                Event::Disconnected { error } => {
                    self.rows.on_disconnected();
                    session_error = Some(error);
                }
            },
            write_event = self.rows.next_write_event() => self.rows.on_write_event(write_event),
            () = sleep_until(deadline) => {}
        }
        self.rows.send_due_writes();
        Ok(session_error)
    }
}

impl Drop for StaticWriter {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
