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
type Sources = BTreeMap<Arc<str>, (Arc<str>, usize)>;

struct Driver {
    config: Config,
    databases: Databases,
    model: Model,
    /// The monitored `Datapath_Binding` rows, which are the ones referenced by known port bindings.
    datapaths: BTreeSet<Uuid>,
    /// The DPU's host; `None` unless the agent runs on a DPU.
    host: Option<HostSide>,
    /// Netlink interface events that keep `host` up to date.
    links: Option<LinkWatch>,
    /// `None` if `disable-udn-arp-ndp-flood` is off, in which case the agent never writes to the
    /// southbound database.
    mirrors: Option<Mirrors>,
    lookup: SharedLookup,
    /// Bindings for node IPs. Only present if, at startup, steering was enabled, a node source or
    /// `--keep-rows` was configured, or an earlier run had left static bindings behind.
    nodes: Option<NodeBindings>,
    neighbours: Neighbours,
    /// Posts incidents as Kubernetes events; `None` unless the source of nodes is an API server.
    reporter: Option<Reporter>,
    resolvers: Resolvers,
    redirector: Redirector,
    healers: Healers,
    repairs: RepairLog,
    /// Gateway router routes, used for redirects and incident detection.
    routing: Routing,
    scans: Scans,
    attachments: Attachments,
    desired: watch::Sender<Arc<Desired>>,
    steering: watch::Receiver<Statuses>,
    managers: watch::Receiver<Managers>,
    losses: Losses,
    statuses: BTreeMap<&'static str, DatabaseStatus>,
    /// The groups as they were last logged.
    sources: Sources,
    control: Control,
    state: StateFile,
    /// The bridges to steer, mirror and write static bindings for, as of the last `reconcile`.
    duties: Duties,
    health_checks: HealthChecks,
    suspended: Suspended,
}

impl Driver {
    async fn drive(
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
                    tracing::info!("stopping; rows and pins stay for the next start");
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
                        self.resolver_event(report);
                    }
                    self.database_event(database, event);
                    self.update_redirects(None);
                }
                event = self.resolvers.next() => self.resolver_event(event),
                () = self.redirector.due() => self.update_redirects(None),
                () = self.healers.ready() => {}
                done = if_any(self.mirrors.as_mut().map(Mirrors::finished)) => {
                    if let Some(mirrors) = &mut self.mirrors {
                        mirrors.settle(done);
                    }
                }
                event = self.health_checks.next(), if self.mirrors.is_some() => self.health_event(event),
                () = self.lookup.changed() => self.apply_lookup_report(),
                are_nodes_new = if_any(self.nodes.as_mut().map(NodeBindings::next)) => if are_nodes_new? {
                    self.nodes_changed();
                },
                changed = if_any(self.links.as_mut().map(LinkWatch::changed)) => {
                    changed?;
                    self.links_changed();
                }
                read = if_any(self.host.as_mut().map(HostSide::read)) => {
                    read?;
                    self.host_read();
                }
                () = if_any(due.map(|due| sleep_until(due.into()))) => {}
                Some(outcome) = self.attachments.finished() => {
                    self.attachments.note(outcome);
                    self.serve_healers();
                }
                () = self.neighbours.ready() => self.update_monitor(),
                due = self.scans.due() => {
                    due?;
                    self.scans.tick(|ip| self.mirrors.as_ref().is_some_and(|mirrors| mirrors.source_knows(ip)));
                    self.scans.resolve_next_hops(self.model.topology());
                }
                call = self.control.next() => call?.answer(|command| self.handle_command(command)),
                Ok(()) = self.steering.changed() => self.steering_changed(),
                _ = check.tick() => {
                    lock::ensure_not_deleted(&self.config.connection.ovs_run_directory)?;
                    self.read_host_again();
                    self.survey_again();
                    self.attachments.check();
                }
                error = &mut steering_failed => return Err(error),
            }
            self.pump();
            self.control.heartbeat.end_turn().await;
        }
    }

    /// Runs after each event: updates the resolvers, reconciles if the static bindings need a new
    /// plan, and sends the transactions and probes that are due.
    fn pump(&mut self) {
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
