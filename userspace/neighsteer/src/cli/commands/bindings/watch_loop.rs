//! The event loop for `neighsteer bindings --watch`. It monitors the databases and prints binding
//! changes as they happen.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use neighsteer_ovn::{
    mirroring::mirror::{BindingRow, GroupMembers, Settings, TABLE as MAC_BINDING},
    model::rows::monitored::Database,
};
use neighsteer_ovsdb::pending::{Batch, Event};
use tokio::time::{Instant, sleep_until};

use super::{args::BindingsArgs, not_mirrored::MirrorExclusions, watch::Watch};
use crate::{
    agent::{
        self,
        clock::Clock,
        db::{conditions::CoveredPorts, connect::Databases},
        dpu::representors::{self, HostSide},
        host_ports,
        mode::{ModeError, NodeMode},
        model::Model,
    },
    cli::{
        output::{Finding, print::Output, terminal::print_to_stderr},
        signals,
    },
};

/// How long to batch changes before printing. A neighbour that is learnt and mirrored within this
/// window produces a single line.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Prints changes until SIGTERM or SIGINT, or until standard output is closed.
pub(super) async fn run(args: &BindingsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    tokio::select! {
        () = signals::termination_or_stdout_closed()? => Ok(Finding::Clean),
        error = watch(args, output) => error,
    }
}

/// Prints binding changes from the OVSDB monitors. Only returns on error.
async fn watch(args: &BindingsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    if connection.host.mode == NodeMode::DpuHost {
        return Err(ModeError::NoDatabase.into());
    }
    let (databases, batches) = Databases::connect_to_read(&connection).await?;
    let mut watcher = Watcher {
        args,
        databases,
        model: Model::default(),
        run_directory: &connection.ovs_run_directory,
        dpu_host: HostSide::from_config(&connection.host),
        watch: Watch::new(Settings::default()),
        clock: Clock::start(),
        exclusions: MirrorExclusions::query(&args.state).await,
        groups: BTreeMap::new(),
        covered_ports: CoveredPorts::new(MAC_BINDING),
        print_at: None,
        disconnected_databases: BTreeSet::new(),
    };
    watcher
        .watch
        .shared_lookup_bridges
        .clone_from(&watcher.exclusions.shared_lookup_bridges);
    for batch in &batches {
        watcher.model.apply(&batch.changes);
    }
    watcher.rebuild_topology().await?;
    watcher.rebuild_groups()?;
    if watcher.groups.is_empty() {
        let name = args.bridge.as_deref().unwrap_or("a bridge");
        print_to_stderr(&format!("no gateway routers of this node share {name} yet"));
    }
    loop {
        watcher.step(output).await?;
    }
}

struct Watcher<'a> {
    args: &'a BindingsArgs,
    databases: Databases,
    model: Model,
    run_directory: &'a Path,
    /// The host's representors, if this machine is a DPU.
    dpu_host: Option<HostSide>,
    watch: Watch,
    clock: Clock,
    /// The node IPs and followers that the running agent left out of mirroring when this command
    /// started.
    exclusions: MirrorExclusions,
    /// The routers of each selected bridge. Copied to `self.watch` once their `MAC_Binding` rows
    /// have arrived.
    groups: BTreeMap<Arc<str>, GroupMembers>,
    /// Tracks the router ports whose rows we have requested, and whether they have arrived.
    covered_ports: CoveredPorts,
    /// When to print the collected changes; `None` if there are none, or requested `MAC_Binding`
    /// rows have yet to arrive.
    print_at: Option<Instant>,
    /// The names of the databases that are disconnected.
    disconnected_databases: BTreeSet<&'static str>,
}

impl Watcher<'_> {
    async fn step(&mut self, output: &mut Output<'_>) -> anyhow::Result<()> {
        tokio::select! {
            // Printing comes first, so that a flood of changes cannot delay it.
            biased;
            () = sleep_until(self.print_at.unwrap_or_else(Instant::now)), if self.print_at.is_some() => self.print(output)?,
            event = self.databases.next() => {
                let (database, event) = event?;
                self.handle_event(database, event).await?;
            }
        }
        // Wait for all rows, which may be spread over several updates after the monitor conditions
        // change.
        if self.print_at.is_none() && self.covered_ports.has_all_rows() && self.watch.is_pending() {
            self.print_at = Some(Instant::now() + DEBOUNCE);
        }
        Ok(())
    }

    async fn handle_event(&mut self, database: Database, event: Event) -> anyhow::Result<()> {
        let name = database.name();
        let is_incremental_update = matches!(event, Event::Changes(_));
        let batch = match event {
            Event::Disconnected { error } => {
                let was_connected = self.disconnected_databases.insert(name);
                if was_connected {
                    let error = agent::errors::format_error_chain(&*error);
                    print_to_stderr(&format!("lost {name}: {error}; trying again"));
                }
                return Ok(());
            }
            Event::Synced(batch) | Event::Changes(batch) => batch,
        };
        if self.disconnected_databases.remove(name) {
            print_to_stderr(&format!("{name} is back"));
        }
        if database == Database::Southbound {
            self.apply_binding_changes(&batch, is_incremental_update);
        }
        // Rebuild the topology if its input rows changed, and the groups if the topology did.
        let rows_changed = self.model.apply(&batch.changes);
        if rows_changed && self.rebuild_topology().await? {
            self.rebuild_groups()?;
        }
        Ok(())
    }

    /// Returns whether the topology has changed.
    async fn rebuild_topology(&mut self) -> anyhow::Result<bool> {
        let changed =
            representors::read_and_rebuild(&mut self.model, self.dpu_host.as_mut()).await?;
        Ok(host_ports::read_missing(&mut self.model, self.run_directory).await || changed)
    }

    fn apply_binding_changes(&mut self, batch: &Batch, is_incremental_update: bool) {
        let now = self.clock.now();
        for change in batch
            .changes
            .iter()
            .filter(|change| &*change.table == MAC_BINDING)
        {
            let row = change.new.as_ref();
            // Match the mirror, which ignores rows without an address, and ignores IPv6 on a DPU.
            match row.map(|row| BindingRow::parse(change.uuid, row)) {
                Some(Ok(row)) if self.dpu_host.is_some() && row.ip.is_ipv6() => {}
                Some(Ok(row)) => self.watch.upsert(row, is_incremental_update, now),
                Some(Err(_)) | None => self.watch.remove(change.uuid, now),
            }
        }
        let requested_rows_arrived = self.covered_ports.on_batch_applied(batch.conditions);
        if requested_rows_arrived {
            self.watch.set_groups(self.groups.clone(), now);
        }
    }

    /// Rebuilds `groups` from the topology, and sets the OVSDB monitor's condition to those
    /// routers' `MAC_Binding` rows.
    fn rebuild_groups(&mut self) -> anyhow::Result<()> {
        let is_selected =
            |bridge: &str| self.args.bridge.as_ref().is_none_or(|name| name == bridge);
        self.groups = self
            .model
            .topology()
            .groups
            .iter()
            .filter(|group| is_selected(&group.bridge))
            .map(|group| {
                let members = self.exclusions.members(group, &self.args.node_address);
                (Arc::clone(&group.bridge), members)
            })
            .collect();

        let ports = self
            .groups
            .values()
            .flat_map(|members| members.source.iter().chain(&members.followers))
            .map(|member| Arc::clone(&member.port));
        let southbound = &self.databases.southbound.client;
        let has_all_rows = self.covered_ports.cover(southbound, ports.collect())?;
        if has_all_rows {
            let now = self.clock.now();
            self.watch.set_groups(self.groups.clone(), now);
        } else {
            // Postpone printing until the newly requested rows arrive.
            self.print_at = None;
        }
        Ok(())
    }

    fn print(&mut self, output: &mut Output<'_>) -> io::Result<()> {
        self.print_at = None;
        for record in self.watch.take(self.clock.now()) {
            // Use `node_name`, because `node` is already a boolean field in the stable output
            // format.
            output.record_with_node_field(Some("node_name"), &record, |output| {
                writeln!(output, "{record}")
            })?;
        }
        output.writer.flush()
    }
}
