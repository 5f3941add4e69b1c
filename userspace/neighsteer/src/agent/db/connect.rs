//! Connects to the Open_vSwitch, northbound and southbound databases, fetches their initial
//! snapshots and then streams updates.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::Context as _;
use neighsteer_common::backoff::Backoff;
use neighsteer_ovn::{
    mirroring::{
        mirror::{COLUMNS as MAC_BINDING_COLUMNS, TABLE as MAC_BINDING},
        statics::{COLUMNS as STATIC_MAC_BINDING_COLUMNS, TABLE as STATIC_MAC_BINDING},
    },
    model::{
        constants::SYSTEM_ID_KEY,
        routes::Routing,
        rows::{self, StringMap, monitored::Database},
    },
};
use neighsteer_ovsdb::{
    cache::Change,
    client::{Client, Monitor},
    error::SessionError,
    options::Options,
    pending::{Batch, Event},
    remote::Remote,
    tls::TlsFiles,
    wire::monitor::{MonitorCondition, MonitorRequest, TableRequest},
};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::agent::{
    config::{Connection, with_alternative_sockets},
    errors::format_error_chain,
};

/// If connecting takes longer than this, start watching the Open_vSwitch row in case the chassis
/// IDs change.
const SLOW_START: Duration = Duration::from_secs(1);

/// The `system-id` and `ovn-remote` values from the Open_vSwitch row.
#[derive(Default, PartialEq, Eq)]
struct ChassisIds {
    system_id: Option<Arc<str>>,
    ovn_remote: Option<Arc<str>>,
}

/// This node's chassis name and the southbound database it uses.
struct Chassis {
    name: String,
    southbound_remotes: Vec<Remote>,
}

/// Who is connecting to the databases.
#[derive(Clone, Copy)]
enum Role {
    /// Waits for servers that start late, and writes to the southbound database.
    Agent { writes_static_rows: bool },
    /// A read-only command, which fails if a server is missing.
    Reader,
}

/// A monitored database connection.
#[derive(Debug)]
pub(crate) struct MonitoredDatabase {
    /// Which of the three databases this is.
    pub(crate) database: Database,
    /// Sends transactions.
    pub(crate) client: Client,
    monitor: Monitor,
    task: JoinHandle<()>,
    pub(crate) remotes: Vec<Remote>,
}

impl MonitoredDatabase {
    fn start(
        database: Database,
        remotes: Vec<Remote>,
        request: MonitorRequest,
        tls: Option<&TlsFiles>,
        is_writer: bool,
    ) -> Self {
        let options = Options {
            tls: tls.cloned(),
            // Writers must use the leader because OVSDB locks are not shared between cluster
            // members. Readers can use any up-to-date member.
            leader_only: is_writer,
            // Avoid queueing transactions behind monitor updates.
            dedicated_writer: is_writer,
            // Keep the backoff short, since time spent reconnecting eats into `--mirror-grace`.
            backoff: Backoff {
                longest: Duration::from_secs(1),
                ..Backoff::default()
            },
            ..Options::new(remotes.clone(), database.name(), request)
        };
        let (client, monitor, driver) = Client::connect(options);
        Self {
            database,
            client,
            monitor,
            task: tokio::spawn(crate::agent::process::watchdog::task(
                "reading a database",
                driver.run(),
            )),
            remotes,
        }
    }

    fn open_vswitch(connection: &Connection) -> Self {
        let database = Database::OpenVSwitch;
        let remotes = connection.ovs.clone();
        let tls = connection.tls.as_ref();
        let is_writer = false;
        // The chassis name is read from this database, so its request does not depend on it.
        let no_chassis = "";
        Self::start(
            database,
            remotes,
            rows::monitored::monitored(database, no_chassis),
            tls,
            is_writer,
        )
    }

    /// Switches to `remotes` and logs the change. Does nothing if they are already in use.
    fn set_remotes(&mut self, remotes: Vec<Remote>) {
        if remotes != self.remotes {
            let database = self.database.name();
            let from = self.format_remotes();
            self.remotes.clone_from(&remotes);
            tracing::warn!(database, %from, to = %self.format_remotes(), "a database's remote has changed");
            self.client.set_remotes(remotes);
        }
    }

    /// Waits for the OVSDB monitor's next snapshot, row changes or disconnect. Cancel-safe.
    ///
    /// # Errors
    /// If the connection task has exited.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Event> {
        let database = self.database.name();
        let event = self.monitor.next().await;
        event.with_context(|| format!("the task that monitors database {database} has ended"))
    }

    /// Waits up to `max_wait` for the first snapshot.
    ///
    /// Fails early on errors that a retry is unlikely to fix, such as a permission error or a
    /// missing table. A missing socket or database is also fatal unless `wait_for_server` is set,
    /// which allows for the server starting after the agent at boot.
    async fn first_snapshot(
        &mut self,
        max_wait: Duration,
        wait_for_server: bool,
    ) -> anyhow::Result<Batch> {
        let database = self.database.name();
        let remotes = self.format_remotes();
        let mut last_error = None;
        // Each round tries the n remotes in random order, so 2n - 1 attempts in a row include all
        // of them. Give up after that many consecutive fatal errors.
        let mut fatal_errors = 0;
        let max_fatal_errors = 2 * self.remotes.len() - 1;
        // Some remotes are only guesses at the socket path, so don't warn until all have been
        // tried.
        let mut failures = 0_usize;
        let remote_count = self.remotes.len();

        let snapshot = timeout(max_wait, async {
            while fatal_errors < max_fatal_errors {
                match self.next().await? {
                    Event::Synced(batch) => return Ok(Some(batch)),
                    Event::Changes(_) => {}
                    Event::Disconnected { error } => {
                        fatal_errors = if is_fatal(&error, wait_for_server) {
                            fatal_errors + 1
                        } else {
                            0
                        };
                        failures = failures.saturating_add(1);
                        let first_round_just_ended = failures == remote_count;
                        let will_retry = fatal_errors < max_fatal_errors;
                        if wait_for_server && first_round_just_ended && will_retry {
                            tracing::warn!(database, remotes, %error, "waiting up to {max_wait:?} for a database");
                        }
                        last_error = Some(error);
                    }
                }
            }
            anyhow::Ok(None)
        });
        // A timeout and too many fatal errors both yield `None`.
        if let Some(batch) = snapshot.await.unwrap_or(Ok(None))? {
            return Ok(batch);
        }
        let Some(error) = last_error else {
            anyhow::bail!("database {database} at {remotes} did not respond within {max_wait:?}");
        };
        Err(error).context(format!("cannot read database {database} at {remotes}"))
    }

    fn format_remotes(&self) -> String {
        let remotes: Vec<_> = self.remotes.iter().map(ToString::to_string).collect();
        remotes.join(",")
    }
}

impl Drop for MonitoredDatabase {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Extracts `system-id` and `ovn-remote` if `changes` includes the Open_vSwitch row. Empty values
/// are treated as unset.
fn chassis_ids(changes: &[Change]) -> Option<ChassisIds> {
    let ids = external_ids(changes)?;
    let id = |key: &str| ids.get(key).filter(|value| !value.is_empty()).cloned();
    Some(ChassisIds {
        system_id: id(SYSTEM_ID_KEY),
        ovn_remote: id("ovn-remote"),
    })
}

/// Returns the chassis name and the southbound remotes.
fn resolve_chassis(connection: &Connection, ids: &ChassisIds) -> anyhow::Result<Chassis> {
    let missing = |key| {
        format!(
            "external_ids:{key} of the Open_vSwitch row is not set: is this node an OVN chassis?"
        )
    };
    let remote = ids.ovn_remote.as_deref();
    let name = ids
        .system_id
        .as_deref()
        .context(missing(SYSTEM_ID_KEY))?
        .to_owned();
    if let Some(remotes) = &connection.southbound {
        return Ok(Chassis {
            name,
            southbound_remotes: remotes.clone(),
        });
    }
    let remotes = Remote::parse_list(remote.context(missing("ovn-remote"))?).context(
        "cannot parse external_ids:ovn-remote of the Open_vSwitch row; use --ovn-sb instead",
    )?;
    let directory = &connection.ovs_run_directory;
    Ok(Chassis {
        name,
        southbound_remotes: with_alternative_sockets(remotes, directory),
    })
}

/// Sleeps for `SLOW_START`, then waits until `system-id` or `ovn-remote` differs from `ids`. On a
/// new node, OVN may set them after the agent has started.
async fn wait_for_new_ids(connection: &Connection, ids: &ChassisIds) -> anyhow::Result<()> {
    sleep(SLOW_START).await;
    let mut ovs = MonitoredDatabase::open_vswitch(connection);
    loop {
        if let Event::Synced(batch) | Event::Changes(batch) = ovs.next().await?
            && chassis_ids(&batch.changes).is_some_and(|current| current != *ids)
        {
            return Ok(());
        }
    }
}

/// Returns `true` if reconnecting is unlikely to fix `error`.
fn is_fatal(error: &SessionError, wait_for_server: bool) -> bool {
    use neighsteer_ovsdb::remote::ConnectError::{NoPermission, NoTlsFiles, SocketMissing};
    match error {
        SessionError::Connect(SocketMissing { .. }) => !wait_for_server,
        SessionError::Refused { error, .. } if error.error == "unknown database" => {
            !wait_for_server
        }
        SessionError::Connect(NoPermission { .. } | NoTlsFiles { .. })
        | SessionError::Schema(_)
        | SessionError::Refused { .. } => true,
        _ => false,
    }
}

/// Connections to all three databases, each of which has delivered its initial snapshot.
#[derive(Debug)]
pub(crate) struct Databases {
    /// Open_vSwitch.
    pub(crate) ovs: MonitoredDatabase,
    /// OVN_Northbound.
    pub(crate) northbound: MonitoredDatabase,
    /// OVN_Southbound.
    pub(crate) southbound: MonitoredDatabase,
    /// `external_ids:system-id` of the Open_vSwitch row.
    pub(crate) chassis: String,
    /// Whether the southbound remotes come from `ovn-remote` rather than from `--ovn-sb`.
    uses_ovn_remote: bool,
    ovs_run_directory: PathBuf,
}

impl Databases {
    /// Connects to all three databases, waiting for servers that start late. Returns the first
    /// snapshots in the order Open_vSwitch, northbound, southbound.
    ///
    /// `MAC_Binding`, `Static_MAC_Binding`, `Datapath_Binding` and `Logical_Router_Policy` start
    /// out empty, because the agent needs the snapshots to work out which of their rows to monitor.
    ///
    /// # Errors
    /// If a database does not answer, or this node is not an OVN chassis.
    pub(crate) async fn connect(
        connection: &Connection,
        writes_static_rows: bool,
    ) -> anyhow::Result<(Self, [Batch; 3])> {
        let max_wait = connection.startup_timeout;
        loop {
            let mut ovs = MonitoredDatabase::open_vswitch(connection);
            let wait_for_server = true;
            let batch = ovs.first_snapshot(max_wait, wait_for_server).await?;
            let ids = chassis_ids(&batch.changes).unwrap_or_default();
            let connect_to_ovn = async {
                let chassis = resolve_chassis(connection, &ids);
                if let Err(error) = &chassis {
                    tracing::warn!(error = %format_error_chain(&**error), "waiting up to {max_wait:?} for a chassis");
                    // If the IDs are set meanwhile, the `select!` below cancels this and retries.
                    sleep(max_wait).await;
                }
                Self::start(
                    connection,
                    ovs,
                    batch,
                    chassis?,
                    Role::Agent { writes_static_rows },
                )
                .await
            };
            tokio::select! {
                result = connect_to_ovn => return result,
                changed = wait_for_new_ids(connection, &ids) => changed?,
            }
        }
    }

    /// Like [`Databases::connect`], for a command that only reads: it accepts any member of a
    /// cluster, and does not wait for a missing socket.
    ///
    /// # Errors
    /// As [`Databases::connect`].
    pub(crate) async fn connect_to_read(
        connection: &Connection,
    ) -> anyhow::Result<(Self, [Batch; 3])> {
        let mut ovs = MonitoredDatabase::open_vswitch(connection);
        let max_wait = connection.startup_timeout;
        let wait_for_server = false;
        let batch = ovs.first_snapshot(max_wait, wait_for_server).await?;
        let chassis =
            resolve_chassis(connection, &chassis_ids(&batch.changes).unwrap_or_default())?;
        Self::start(connection, ovs, batch, chassis, Role::Reader).await
    }

    async fn start(
        connection: &Connection,
        ovs: MonitoredDatabase,
        ovs_batch: Batch,
        chassis: Chassis,
        role: Role,
    ) -> anyhow::Result<(Self, [Batch; 3])> {
        let is_agent = matches!(role, Role::Agent { .. });
        let writes_static_rows = match role {
            Role::Agent { writes_static_rows } => writes_static_rows,
            Role::Reader => false,
        };
        let max_wait = connection.startup_timeout;
        let tls = connection.tls.as_ref();
        let no_rows = |table: TableRequest| table.filter(MonitorCondition::AnyOf(Vec::new()));

        // These tables start with no rows. The agent selects rows once it knows its routers.
        let statics = TableRequest::new(STATIC_MAC_BINDING, STATIC_MAC_BINDING_COLUMNS);
        let database = Database::Northbound;
        let northbound_remotes = connection.northbound.clone();
        let tables =
            Routing::add_northbound_tables(rows::monitored::monitored(database, &chassis.name))
                .table(no_rows(statics));
        let mut northbound = MonitoredDatabase::start(
            database,
            northbound_remotes,
            tables,
            tls,
            writes_static_rows,
        );

        let bindings = TableRequest::new(MAC_BINDING, MAC_BINDING_COLUMNS);
        let table = rows::monitored::Table::DatapathBinding;
        let datapaths = TableRequest::new(table.name(), table.columns().iter().copied());
        let tables = Routing::add_southbound_tables(rows::monitored::monitored(
            Database::Southbound,
            &chassis.name,
        ));
        let tables = tables.table(no_rows(bindings)).table(no_rows(datapaths));
        let is_writer = is_agent;
        let mut southbound = MonitoredDatabase::start(
            Database::Southbound,
            chassis.southbound_remotes,
            tables,
            tls,
            is_writer,
        );

        let wait_for_server = is_agent;
        let northbound_batch = northbound.first_snapshot(max_wait, wait_for_server).await?;
        let southbound_batch = southbound.first_snapshot(max_wait, wait_for_server).await?;
        let databases = Self {
            ovs,
            northbound,
            southbound,
            chassis: chassis.name,
            uses_ovn_remote: connection.southbound.is_none(),
            ovs_run_directory: connection.ovs_run_directory.clone(),
        };
        Ok((databases, [ovs_batch, northbound_batch, southbound_batch]))
    }

    /// Reconnects to the southbound database when `ovn-remote` changes, as ovn-controller does.
    /// Does nothing if the value is missing or invalid, or if `--ovn-sb` was passed.
    pub(crate) fn follow_ovn_remote(&mut self, changes: &[Change]) {
        if !self.uses_ovn_remote {
            return;
        }
        let ids = external_ids(changes);
        let Some(text) = ids.as_ref().and_then(|ids| ids.get("ovn-remote")) else {
            return;
        };
        match Remote::parse_list(text) {
            Ok(remotes) => {
                let remotes = with_alternative_sockets(remotes, &self.ovs_run_directory);
                self.southbound.set_remotes(remotes);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot parse ovn-remote; keeping the previous remote");
            }
        }
    }

    /// Waits for the next event from any database. Cancel-safe.
    ///
    /// # Errors
    /// If a connection task has exited or the node's `system-id` has changed.
    pub(crate) async fn next(&mut self) -> anyhow::Result<(Database, Event)> {
        tokio::select! {
            // Southbound first: a packet may be waiting for a binding.
            biased;
            event = self.southbound.next() => Ok((Database::Southbound, event?)),
            event = self.ovs.next() => {
                let event = event?;
                if let Event::Synced(batch) | Event::Changes(batch) = &event
                    && let Some(ids) = chassis_ids(&batch.changes)
                    && let Some(chassis) = ids.system_id
                    && *chassis != self.chassis
                {
                    // The monitors and locks were set up for the old chassis name.
                    anyhow::bail!(
                        "external_ids:system-id of the Open_vSwitch row has changed to {chassis}: \
                         restart the agent"
                    );
                }
                Ok((Database::OpenVSwitch, event))
            }
            event = self.northbound.next() => Ok((Database::Northbound, event?)),
        }
    }
}

/// Extracts `external_ids` from the singleton Open_vSwitch row.
fn external_ids(changes: &[Change]) -> Option<StringMap> {
    changes
        .iter()
        .filter(|change| &*change.table == rows::monitored::Table::OpenVSwitch.name())
        .find_map(|change| change.new.as_ref())?
        .string_map("external_ids")
        .ok()
}

#[cfg(test)]
mod tests {
    use neighsteer_ovsdb::value::{Atom, Datum, Row, Uuid};

    use super::*;

    /// Returns a change that sets `ovn-remote` in the Open_vSwitch row; `None` deletes the row.
    fn ovs_row(remote: Option<&str>) -> Change {
        let new = remote.map(|remote| {
            let ids = [(
                Atom::String("ovn-remote".into()),
                Atom::String(remote.into()),
            )];
            let columns: [Arc<str>; 1] = ["external_ids".into()];
            Row::new(columns.into(), vec![Datum::map(ids)]).unwrap()
        });
        Change {
            table: rows::monitored::Table::OpenVSwitch.name().into(),
            uuid: Uuid(uuid::Uuid::nil()),
            old: None,
            new,
        }
    }

    fn databases() -> Databases {
        let start = |database: Database| {
            let remotes = vec!["unix:/nowhere".parse().unwrap()];
            let is_writer = false;
            MonitoredDatabase::start(
                database,
                remotes,
                rows::monitored::monitored(database, "a"),
                None,
                is_writer,
            )
        };
        Databases {
            ovs: start(Database::OpenVSwitch),
            northbound: start(Database::Northbound),
            southbound: start(Database::Southbound),
            chassis: "a".to_owned(),
            uses_ovn_remote: true,
            ovs_run_directory: PathBuf::new(),
        }
    }

    #[tokio::test]
    async fn southbound_follows_ovn_remote_unless_overridden() {
        let mut explicit = databases();
        explicit.uses_ovn_remote = false;
        explicit.follow_ovn_remote(&[ovs_row(Some("unix:/a"))]);
        assert_eq!(explicit.southbound.format_remotes(), "unix:/nowhere");
        let mut followed = databases();
        // A recreated row arrives as a delete and an insert.
        followed.follow_ovn_remote(&[ovs_row(None), ovs_row(Some("unix:/a,tcp:b:1"))]);
        assert_eq!(followed.southbound.format_remotes(), "unix:/a,tcp:b:1");
        for ignored in [ovs_row(Some("garbage")), ovs_row(Some("")), ovs_row(None)] {
            followed.follow_ovn_remote(&[ignored]);
            assert_eq!(followed.southbound.format_remotes(), "unix:/a,tcp:b:1");
        }
    }
}
