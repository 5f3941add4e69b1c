//! The agent's main event loop. It owns the cached database rows and dispatches each event to the
//! relevant component.

mod commands;
mod databases;
mod healing;
mod host;
mod monitor;
mod nodes;
mod reconcile;
mod redirects;
mod resolvers;
mod shared_lookup;
mod start;
mod suspension;

pub(crate) use start::run_with;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep_until},
};

use self::suspension::{HealthChecks, Suspended};
use super::{
    api::{agent_status::DatabaseStatus, socket::Control},
    bindings::{
        mirrors::Mirrors, node_ips::NodeBindings, redirector::Redirector, resolvers::Resolvers,
        scan_limits::Scans, shared_lookup::SharedLookup,
    },
    config::Config,
    db::connect::Databases,
    dpu::representors::HostSide,
    ebpf::attach::Attachments,
    healing::{Healers, RepairLog},
    model::Model,
    monitor::Neighbours,
    process::{lock, watchdog::Activity},
    state::StateFile,
    steering::{Managers, Statuses, lasting::Losses},
};
use crate::{
    agent::{model::Desired, tasks::if_any},
    datapath::netlink::LinkWatch,
    ovsdb::Uuid,
    redirect::Routing,
    sources::Reporter,
    stand_down::Duties,
};

/// Maps each bridge to its source router name and follower count.
type GroupSummaries = BTreeMap<Arc<str>, (Arc<str>, usize)>;

struct Driver {
    config: Config,
    databases: Databases,
    model: Model,
    /// The monitored `Datapath_Binding` rows, which are the ones referenced by known port bindings.
    monitored_datapaths: BTreeSet<Uuid>,
    /// The DPU's host; `None` unless the agent runs on a DPU.
    dpu_host: Option<HostSide>,
    /// Netlink interface events that keep `dpu_host` up to date.
    link_watch: Option<LinkWatch>,
    /// `None` if `disable-udn-arp-ndp-flood` is off, in which case the agent never writes to the
    /// southbound database.
    mirrors: Option<Mirrors>,
    lookup: SharedLookup,
    /// Bindings for node IPs. Only present if, at startup, steering was enabled, a node source or
    /// `--keep-rows` was configured, or an earlier run had left static bindings behind.
    nodes: Option<NodeBindings>,
    neighbours: Neighbours,
    /// Posts incidents as Kubernetes events; `None` unless the source of nodes is an API server.
    event_reporter: Option<Reporter>,
    resolvers: Resolvers,
    redirector: Redirector,
    healers: Healers,
    repair_log: RepairLog,
    /// Gateway router routes, used for redirects and incident detection.
    routing: Routing,
    scans: Scans,
    attachments: Attachments,
    /// Sends the desired state of each bridge to the steering thread.
    desired: watch::Sender<Arc<Desired>>,
    steering_statuses: watch::Receiver<Statuses>,
    /// What the steering thread has found in ovnkube-node's flows on each bridge.
    managers: watch::Receiver<Managers>,
    flow_losses: Losses,
    database_statuses: BTreeMap<&'static str, DatabaseStatus>,
    /// The groups as they were last logged.
    logged_groups: GroupSummaries,
    control: Control,
    state: StateFile,
    /// The bridges to steer, mirror and write static bindings for, as of the last `reconcile`.
    duties: Duties,
    health_checks: HealthChecks,
    suspended: Suspended,
}

impl Driver {
    async fn run_event_loop(
        &mut self,
        shutdown: impl Future<Output = ()>,
        steering_failed: impl Future<Output = anyhow::Error>,
    ) -> anyhow::Result<()> {
        tokio::pin!(shutdown, steering_failed);
        let mut check = interval(self.config.check_interval);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mirrors_due = self.mirrors.as_ref().and_then(Mirrors::next_deadline);
            let rows_due = self
                .nodes
                .as_ref()
                .and_then(|nodes| nodes.rows.next_deadline());
            let due = [mirrors_due, rows_due].into_iter().flatten().min();
            tokio::select! {
                biased;
                () = &mut shutdown => {
                    tracing::info!("stopping; keeping rows and eBPF pins for the next start");
                    tokio::join!(self.resolvers.stop(), self.redirector.stop());
                    return Ok(());
                }
                // Pending database updates are coalesced into one event, so this branch cannot
                // starve the others.
                event = self.databases.next() => {
                    let (database, event) = event?;
                    // Handle the resolver's report for a frame before the row that the source
                    // learnt from it.
                    if let Some(report) = self.resolvers.try_next() {
                        self.on_resolver_event(report);
                    }
                    self.on_database_event(database, event);
                    self.update_redirects(None);
                }
                event = self.resolvers.next() => self.on_resolver_event(event),
                () = self.redirector.wait_until_due() => self.update_redirects(None),
                () = self.healers.ready() => {}
                done = if_any(self.mirrors.as_mut().map(Mirrors::finished)) => {
                    if let Some(mirrors) = &mut self.mirrors {
                        mirrors.settle(done);
                    }
                }
                event = self.health_checks.next(), if self.mirrors.is_some() => self.on_health_event(event),
                () = self.lookup.changed() => self.apply_lookup_report(),
                needs_replan = if_any(self.nodes.as_mut().map(NodeBindings::next)) => if needs_replan? {
                    self.on_nodes_changed();
                },
                changed = if_any(self.link_watch.as_mut().map(LinkWatch::changed)) => {
                    changed?;
                    self.on_links_changed();
                }
                read = if_any(self.dpu_host.as_mut().map(HostSide::read)) => {
                    read?;
                    self.on_sysfs_read();
                }
                () = if_any(due.map(|due| sleep_until(due.into()))) => {}
                Some(outcome) = self.attachments.finished() => {
                    self.attachments.note(outcome);
                    self.configure_healers();
                }
                () = self.neighbours.ready() => self.update_monitor(),
                due = self.scans.wait_for_tick() => {
                    due?;
                    self.scans.tick(|ip| self.mirrors.as_ref().is_some_and(|mirrors| mirrors.source_knows(ip)));
                    self.scans.resolve_next_hops(self.model.topology());
                }
                call = self.control.next() => call?.answer(|command| self.handle_command(command)),
                Ok(()) = self.steering_statuses.changed() => self.on_steering_changed(),
                _ = check.tick() => {
                    lock::ensure_not_deleted(&self.config.connection.ovs_run_directory)?;
                    self.retry_sysfs_reads();
                    self.retry_inherited_row_survey();
                    self.attachments.check();
                }
                error = &mut steering_failed => return Err(error),
            }
            self.run_pending_work();
            self.control.heartbeat.end_turn().await;
        }
    }

    /// Runs after each event: updates the resolvers, reconciles if the static bindings need a new
    /// plan, and sends the transactions and probes that are due.
    fn run_pending_work(&mut self) {
        let _activity = Activity::begin("making transactions");
        self.update_suspension();
        self.run_healers();
        self.update_resolvers();
        self.update_lookup_groups();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.pump();
        }
        if self.nodes.as_mut().is_some_and(NodeBindings::follow_rows) {
            self.reconcile();
        }
        if let Some(nodes) = &mut self.nodes {
            nodes.rows.pump();
        }
    }
}
