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
mod report_order;
mod resolvers;
mod shared_lookup;
mod start;
mod suspension;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_datapath::netlink::LinkWatch;
use neighsteer_ovn::{model::routes::Routing, steering::stand_down::OperatingState};
use neighsteer_ovsdb::value::Uuid;
use neighsteer_sources::kubernetes::Reporter;
pub(crate) use start::run;
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep_until},
};

use self::suspension::{HealthChecks, SuspendedBridges};
use super::{
    api::{agent_status::DatabaseStatus, socket::Control},
    bindings::{
        mirrors::Mirrors, node_ips::NodeBindings, redirector::Redirector, resolvers::Resolvers,
        scan_limits::ScanLimiter, shared_lookup::SharedLookup,
    },
    config::Config,
    db::connect::Databases,
    dpu::representors::HostSide,
    ebpf::attach::Attachments,
    healing::{Healers, RepairLog},
    host_ports::HostPortWatch,
    model::Model,
    monitor::NeighbourMonitor,
    process::{lock, watchdog::Activity},
    state::StateFile,
    steering::{Managers, Statuses, lasting::Losses},
};
use crate::agent::{model::Desired, tasks::or_pending};

/// What is logged about a bridge's group of gateway routers.
struct GroupSummary {
    /// The router whose MAC bindings are mirrored to the others, its followers.
    source: Arc<str>,
    followers: usize,
}

type GroupSummaries = BTreeMap<Arc<str>, GroupSummary>;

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
    host_ports: HostPortWatch,
    /// `None` if `disable-udn-arp-ndp-flood` is off, in which case the agent never writes to the
    /// southbound database.
    mirrors: Option<Mirrors>,
    /// The flows that let followers use the source's bindings without rows of their own.
    lookup: SharedLookup,
    /// Bindings for node IPs. Only present if, at startup, steering was enabled, a node source or
    /// `--keep-rows` was configured, or an earlier run had left static bindings behind.
    nodes: Option<NodeBindings>,
    monitor: NeighbourMonitor,
    /// Posts incidents as Kubernetes events; `None` unless the source of nodes is an API server.
    event_reporter: Option<Reporter>,
    resolvers: Resolvers,
    /// How long database updates may still wait for the resolvers' reports.
    wait_budget: report_order::WaitBudget,
    redirector: Redirector,
    healers: Healers,
    repair_log: RepairLog,
    /// Gateway router routes, used for redirects and incident detection.
    routing: Routing,
    scans: ScanLimiter,
    attachments: Attachments,
    /// Sends the desired state of each bridge to the steering thread.
    desired: watch::Sender<Arc<Desired>>,
    steering_statuses: watch::Receiver<Statuses>,
    /// What the steering thread has found in ovnkube-node's flows on each bridge.
    manager_behaviours: watch::Receiver<Managers>,
    /// Tracks how often another program removes our flows.
    flow_losses: Losses,
    database_statuses: BTreeMap<&'static str, DatabaseStatus>,
    /// The groups as they were last logged.
    logged_groups: GroupSummaries,
    /// Receives commands from the control socket and the HTTP ports.
    control: Control,
    state: StateFile,
    /// The bridges to steer, mirror and write static bindings for, as of the last `reconcile`.
    operating_state: OperatingState,
    health_checks: HealthChecks,
    suspended: SuspendedBridges,
}

impl Driver {
    async fn run_event_loop(
        &mut self,
        shutdown: impl Future<Output = ()>,
        steering_failed: impl Future<Output = anyhow::Error>,
    ) -> anyhow::Result<()> {
        tokio::pin!(shutdown, steering_failed);
        let mut check_timer = interval(self.config.check_interval);
        check_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mirrors_due = self.mirrors.as_ref().and_then(Mirrors::next_deadline);
            let static_rows_due = self
                .nodes
                .as_ref()
                .and_then(|nodes| nodes.rows.next_deadline());
            let next_write_due = [mirrors_due, static_rows_due].into_iter().flatten().min();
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
                    self.handle_reports_before(&event).await;
                    self.on_database_event(database, event);
                    self.update_redirects();
                }
                event = self.resolvers.next() => self.on_resolver_event(event),
                () = self.redirector.wait_until_due() => self.update_redirects(),
                // Only wakes the loop; `run_pending_work` runs the healers.
                () = self.healers.ready() => {}
                event = or_pending(self.mirrors.as_mut().map(Mirrors::next_write_event)) => {
                    if let Some(mirrors) = &mut self.mirrors {
                        mirrors.on_write_event(event);
                    }
                }
                event = self.health_checks.next(), if self.mirrors.is_some() => self.on_health_event(event),
                first_packets = self.lookup.changed() => self.on_lookup_changed(first_packets),
                result = or_pending(self.nodes.as_mut().map(NodeBindings::next)) => {
                    let needs_replan = result?;
                    if needs_replan {
                        self.on_nodes_changed();
                    }
                }
                changed = or_pending(self.link_watch.as_mut().map(LinkWatch::changed)) => {
                    changed?;
                    self.on_links_changed();
                }
                read = or_pending(self.dpu_host.as_mut().map(HostSide::finish_sysfs_read)) => {
                    read?;
                    self.on_sysfs_read();
                }
                Ok(()) = self.host_ports.answers.changed() => self.on_host_ports_read(),
                // Only wakes the loop; `run_pending_work` sends the writes.
                () = or_pending(next_write_due.map(|due| sleep_until(due.into()))) => {}
                outcome = self.attachments.next_outcome() => {
                    self.attachments.on_job_finished(outcome);
                    self.exclude_shared_blocks();
                    self.configure_healers();
                }
                () = self.monitor.ready() => self.update_monitor(),
                tick = self.scans.wait_for_tick() => {
                    tick?;
                    let mirrors = self.mirrors.as_ref();
                    let is_resolved =
                        |ip| mirrors.is_some_and(|mirrors| mirrors.source_has_binding(ip));
                    self.scans.tick(is_resolved);
                    self.scans.resolve_next_hops(self.model.topology());
                }
                call = self.control.next() => call?.answer(|command| self.handle_command(command)),
                Ok(()) = self.steering_statuses.changed() => self.on_steering_changed(),
                _ = check_timer.tick() => {
                    lock::ensure_not_deleted(&self.config.connection.ovs_run_directory)?;
                    self.retry_sysfs_reads();
                    self.retry_inherited_row_survey();
                    self.attachments.check();
                }
                error = &mut steering_failed => return Err(error),
            }
            self.run_pending_work();
            self.control.heartbeat.end_iteration().await;
        }
    }

    /// Runs after each event: updates the resolvers, reconciles if the static bindings need a new
    /// plan, and sends the transactions and probes that are due.
    fn run_pending_work(&mut self) {
        let _activity = Activity::begin("building transactions");
        self.host_ports.set_queries(&self.model.host_queries);
        self.update_suspension();
        self.run_healers();
        self.update_resolvers();
        self.update_lookup_groups();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.send_due_writes();
        }
        let needs_replan = self
            .nodes
            .as_mut()
            .is_some_and(NodeBindings::sync_with_rows);
        if needs_replan {
            self.reconcile();
        }
        if let Some(nodes) = &mut self.nodes {
            nodes.rows.send_due_writes();
        }
    }
}
