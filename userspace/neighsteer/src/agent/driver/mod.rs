//! The agent's one loop: news in, desired state out.

mod commands;
mod host;
mod nodes;
mod packet_ins;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{MissedTickBehavior, interval, sleep_until},
};

use super::{
    api::{http, socket::Control, status::DatabaseStatus},
    bindings::{
        mirrors::Mirrors, node_ips::NodeBindings, packet_ins::Questions, scan_limits::Scans,
    },
    clock::Clock,
    config::AgentConfig,
    db::{connect::Databases, locks::lock_name},
    dpu::{
        host_agent,
        representors::{self, HostSide},
    },
    ebpf::{attach::Attachments, drop_support::warn_of_drops_in_vain},
    mode::NodeMode,
    model::Model,
    monitor::{Known, Neighbours, event_of},
    process::{lock, systemd, watchdog::Activity},
    state::StateFile,
    steering::{Statuses, Steering, reconcile::refuse_managed},
};
use crate::{
    agent::{errors::chain, model::Desired, tasks::if_any},
    datapath::netlink::LinkWatch,
    mirror::Mode,
    openflow::Switch,
    ovsdb::{Batch, Clause, Event, MonitorCondition, Uuid},
    rows::{Database, Table},
    sources::{self, Reporter},
    statics::northd_version,
    topology::BridgeGroup,
};

/// By bridge: the source's name and the number of followers.
type Sources = BTreeMap<Arc<str>, (Arc<str>, usize)>;

/// Reasons that are logged when a group goes; `status` has them all.
const REASONS: usize = 5;

/// Runs the agent until `shutdown` is ready. Flows, flags, rows and pins stay.
///
/// # Errors
/// If it cannot start, or a task behind it has ended.
pub async fn run(config: AgentConfig, shutdown: impl Future<Output = ()>) -> anyhow::Result<()> {
    let node = &config.connection.host;
    node.mode.check(config.gates)?;
    if node.mode == NodeMode::DpuHost {
        return host_agent::run(config, shutdown).await;
    }
    config.nodes.check()?;
    tokio::pin!(shutdown);
    let ovs_run_directory = &config.connection.ovs_run_directory;
    let mut control = tokio::select! {
        control = Control::start(&config.state_directory, Some(ovs_run_directory)) => control?,
        () = &mut shutdown => return Ok(()),
    };
    let state = StateFile::open(&config.state_directory)?;
    if let Some(damage) = state.put_aside() {
        tracing::warn!(%damage, "starting with a damaged state file, which is kept as state.json.damaged");
    }
    let minds_static_rows = config.nodes.source.is_some()
        || config.nodes.keep_rows
        || config.gates.steering()
        || !state.static_ports().is_empty();
    let mut host = HostSide::of(node);
    http::start(&config, &mut control);
    systemd::ready();
    let switch = Switch::new(ovs_run_directory);
    let start = async {
        let links = match &mut host {
            Some(host) => Some(host::watch_links(host).await?),
            None => None,
        };
        let (databases, batches) =
            Databases::connect(&config.connection, minds_static_rows).await?;
        let mut model = Model::default();
        model.incumbents = state.sources();
        for batch in batches {
            model.apply(&batch.changes);
        }
        representors::read_and_rebuild(&mut model, host.as_mut()).await?;
        if let Err(error) = model.check_bridges() {
            tracing::warn!(%error, "nothing is observed or steered until a bridge has an uplink");
        }
        let inherited = nodes::inherited(&config, &model, &state).await;
        refuse_managed(&model, &config, &switch).await?;
        warn_of_drops_in_vain(&model, &config);
        let mut attachments = Attachments::new(&config);
        attachments.want(model.topology());
        attachments.attach_first().await;
        anyhow::Ok((databases, model, attachments, links, inherited))
    };
    // Probes and signals are answered meanwhile.
    let (databases, model, attachments, links, inherited) = tokio::select! {
        started = start => started?,
        () = &mut shutdown => return Ok(()),
        error = control.put_off() => return Err(error),
    };

    let questions = Questions::new(&switch);
    let wanted = desired_of(&model, &config, state.paused());
    let (desired, desired_receiver) = watch::channel(Arc::new(wanted));
    let (statuses, steering) = watch::channel(Statuses::new());
    let task = Steering {
        switch,
        state: state.clone(),
        check_interval: config.check_interval,
        desired: desired_receiver,
        statuses,
    };
    let steering_task = tokio::spawn(task.run());

    let clock = Clock::start();
    let mirrors = match config.gates.steering() {
        true => {
            let client = databases.southbound.client.clone();
            let lock = client.lock(lock_name("mirror", &databases.chassis))?;
            let mut mirrors = Mirrors::new(client, Some(lock), clock.clone(), config.mirror);
            mirrors.ipv4_only = host.is_some();
            Some(mirrors)
        }
        false => None,
    };
    let neighbours = Neighbours::new(&config, clock.clone());
    let reporter = (config.nodes.source.as_ref()).map(sources::reporter);
    let reporter = reporter.transpose()?.flatten();
    let minds_static_rows = minds_static_rows || !inherited.ports.is_empty();
    let start_nodes = || NodeBindings::start(&config, &databases, &state, clock, inherited);
    let nodes = minds_static_rows.then(start_nodes).transpose()?;
    let followed = [&databases.ovs, &databases.northbound, &databases.southbound];
    let connected = DatabaseStatus {
        synced: true,
        connected: true,
        ..DatabaseStatus::default()
    };
    let statuses = followed.map(|it| (it.database.name(), connected.clone()));
    let mut driver = Driver {
        scans: Scans::start(&config, &databases.chassis),
        config,
        databases,
        model,
        datapaths: BTreeSet::new(),
        host,
        links,
        mirrors,
        nodes,
        neighbours,
        reporter,
        questions,
        attachments,
        desired,
        steering,
        statuses: statuses.into(),
        sources: Sources::new(),
        control,
        state,
        silenced: BTreeSet::new(),
    };
    if driver.state.paused() {
        commands::note_pause(true);
    }
    driver.cover_datapaths();
    driver.groups_changed();
    driver.drive(shutdown, steering_task).await
}

struct Driver {
    config: AgentConfig,
    databases: Databases,
    model: Model,
    /// The datapaths of the known ports.
    datapaths: BTreeSet<Uuid>,
    /// `None` where the host is on this machine.
    host: Option<HostSide>,
    /// News of interfaces, for `host`.
    links: Option<LinkWatch>,
    /// `None` while the gate is off: then nothing is written to the southbound database.
    mirrors: Option<Mirrors>,
    /// `None` where the agent neither writes static rows nor has written any.
    nodes: Option<NodeBindings>,
    neighbours: Neighbours,
    /// `None` without an API server.
    reporter: Option<Reporter>,
    questions: Questions,
    scans: Scans,
    attachments: Attachments,
    desired: watch::Sender<Arc<Desired>>,
    steering: watch::Receiver<Statuses>,
    statuses: BTreeMap<&'static str, DatabaseStatus>,
    /// The groups as they were last logged.
    sources: Sources,
    control: Control,
    state: StateFile,
    /// Bridges that another program steers, or may steer: nothing is mirrored for them.
    silenced: BTreeSet<Arc<str>>,
}

impl Driver {
    async fn drive(
        &mut self,
        shutdown: impl Future<Output = ()>,
        mut steering_task: JoinHandle<()>,
    ) -> anyhow::Result<()> {
        tokio::pin!(shutdown);
        let mut check = interval(self.config.check_interval);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let mirrors_due = self.mirrors.as_ref().and_then(Mirrors::next_deadline);
            let rows_due = (self.nodes.as_ref()).and_then(|nodes| nodes.rows.next_deadline());
            let due = mirrors_due.into_iter().chain(rows_due).min();
            tokio::select! {
                biased;
                () = &mut shutdown => {
                    tracing::info!("stopping; flows, flags, rows and pins stay for the next start");
                    return Ok(());
                }
                event = self.databases.next() => {
                    let (database, event) = event?;
                    self.event(database, event);
                }
                news = self.questions.next() => self.packet_ins(news),
                done = if_any(self.mirrors.as_mut().map(Mirrors::finished)) => {
                    if let Some(mirrors) = &mut self.mirrors {
                        mirrors.settle(done);
                    }
                }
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
                Some(outcome) = self.attachments.finished() => self.attachments.note(outcome),
                () = self.neighbours.ready() => self.update_monitor(),
                due = self.scans.due() => {
                    due?;
                    self.scans.tick(|ip| self.mirrors.as_ref().is_some_and(|it| it.know(ip)));
                    self.scans.resolve_next_hops(self.model.topology());
                }
                call = self.control.next() => call?.answer(|command| self.call(command)),
                Ok(()) = self.steering.changed() => if self.silenced != self.silenced() {
                    self.carry_out();
                },
                _ = check.tick() => {
                    lock::still_there(&self.config.connection.ovs_run_directory)?;
                    self.read_host_again();
                    self.survey_again();
                    self.attachments.check();
                }
                ended = &mut steering_task => {
                    tracing::error!(?ended, "steering has ended");
                    anyhow::bail!("the steering task has ended");
                }
            }
            self.pump();
            self.control.heartbeat.end_turn().await;
        }
    }

    /// Sends what is due.
    fn pump(&mut self) {
        let _activity = Activity::begin("making transactions");
        self.offer_resolved();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.pump();
        }
        if (self.nodes.as_mut()).is_some_and(NodeBindings::follow_rows) {
            self.carry_out();
        }
        if let Some(nodes) = &mut self.nodes {
            nodes.rows.pump();
            nodes.probes.pump(self.model.topology());
        }
    }

    fn event(&mut self, database: Database, event: Event) {
        let _activity = Activity::begin("applying a database update");
        let status = self.statuses.entry(database.name()).or_default();
        match event {
            Event::Synced(batch) => {
                if !status.connected {
                    tracing::info!(
                        database = database.name(),
                        changes = batch.changes.len(),
                        "connected again"
                    );
                }
                (status.connected, status.synced) = (true, true);
                self.rows_changed(database, &batch);
                match (database, &mut self.mirrors, &mut self.nodes) {
                    (Database::Southbound, Some(mirrors), _) => mirrors.synced(),
                    (Database::Northbound, _, Some(nodes)) => nodes.rows.synced(),
                    _ => {}
                }
            }
            Event::Changes(batch) => self.rows_changed(database, &batch),
            Event::Disconnected { error } => {
                let text = chain(&*error);
                if status.connected {
                    tracing::warn!(database = database.name(), error = %text, "disconnected; going on with what is known");
                    status.disconnects += 1;
                }
                *status.reconnects.entry(error.cause()).or_default() += 1;
                status.connected = false;
                status.last_error = Some(text);
                match (database, &mut self.mirrors, &mut self.nodes) {
                    (Database::Southbound, Some(mirrors), _) => mirrors.disconnected(),
                    (Database::Northbound, _, Some(nodes)) => nodes.rows.disconnected(),
                    _ => {}
                }
            }
        }
    }

    fn rows_changed(&mut self, database: Database, batch: &Batch) {
        match (database, &mut self.mirrors, &mut self.nodes) {
            (Database::Southbound, Some(mirrors), _) => {
                mirrors.apply(&batch.changes, batch.conditions);
            }
            (Database::Northbound, _, Some(nodes)) => {
                nodes.rows.apply(&batch.changes, batch.conditions);
            }
            (Database::OpenVSwitch, ..) => self.databases.follow_ovn_remote(&batch.changes),
            _ => {}
        }
        if !self.model.apply(&batch.changes) {
            return;
        }
        if database == Database::Southbound {
            self.cover_datapaths();
        }
        if representors::rebuild(&mut self.model, self.host.as_mut()) {
            self.groups_changed();
        } else if self.nodes.is_some() || self.mirrors.is_some() {
            // Ports and northd's version count for rows, whatever the groups.
            self.carry_out();
        }
    }

    /// Follows the datapaths that our ports are on.
    fn cover_datapaths(&mut self) {
        let bindings = self.model.rows().port_bindings.values();
        let datapaths: BTreeSet<Uuid> = bindings.map(|binding| binding.datapath).collect();
        if datapaths != self.datapaths {
            let clauses = datapaths.iter().map(|it| Clause::equal("_uuid", *it));
            let condition = MonitorCondition::AnyOf(clauses.collect());
            let client = &self.databases.southbound.client;
            match client.set_condition(Table::DatapathBinding.name(), condition) {
                Ok(_) => self.datapaths = datapaths,
                Err(error) => tracing::error!(%error, "datapaths are not followed"),
            }
        }
    }

    fn groups_changed(&mut self) {
        let topology = self.model.topology();
        let groups = topology.groups.iter().map(|group| {
            let source = Arc::clone(&group.source.name);
            (Arc::clone(&group.bridge), (source, group.followers.len()))
        });
        let groups: Sources = groups.collect();
        for (bridge, (source, followers)) in &groups {
            match self.sources.get(bridge) {
                Some((former, _)) if former != source => {
                    tracing::warn!(%bridge, %former, %source, followers, "group has another source");
                }
                Some((_, former)) if former == followers => {}
                _ => tracing::info!(%bridge, %source, followers, "group"),
            }
        }
        for (bridge, (former, _)) in &self.sources {
            if !groups.contains_key(bridge) {
                let skipped = topology.skipped.iter().take(REASONS);
                let skipped = skipped.map(ToString::to_string).collect::<Vec<_>>();
                tracing::warn!(%bridge, source = %former, skipped = skipped.join("; "), "group is gone: the bridge is not steered");
            }
        }
        self.sources = groups;
        for skipped in &topology.skipped {
            tracing::debug!(object = %skipped.object, reason = %skipped.reason, "takes no part");
        }
        self.attachments.want(topology);
        self.attachments.check();
        if let Err(error) = self.state.set_sources(self.model.incumbents.clone()) {
            tracing::warn!(%error, "sources not kept for the next start");
        }
        self.carry_out();
    }

    /// Hands the desired state to mirrors, static rows and bridges.
    fn carry_out(&mut self) {
        self.silenced = self.silenced();
        let paused = self.state.paused();
        let steering = self.config.gates.steering() && !paused;
        if let Some(nodes) = &mut self.nodes {
            let active = |bridge: &str| !self.silenced.contains(bridge);
            nodes.plan(&self.model, steering, active);
        }
        self.check_node_macs();
        let bridges = self.mirrored().map(|group| Arc::clone(&group.bridge));
        let bridges = bridges.collect();
        self.questions.listen(&bridges);
        let followers = self.mirrored().flat_map(|group| &group.followers);
        let followers = followers.map(|router| Arc::clone(&router.name)).collect();
        self.scans.scanners.retain(&followers);
        let members = self.mirrored().map(|group| {
            let members = nodes::members(group, &self.config, self.nodes.as_ref());
            (Arc::clone(&group.bridge), members)
        });
        let members = members.collect();
        let modes = self.mirrored().map(|group| {
            let mode = Mode {
                setting: self.config.mirror_to,
                ovn_version: northd_version(self.model.rows()).cloned(),
                has_packet_ins: self.questions.are_heard(&group.bridge),
                drops_requests: self.neighbours.drops_requests,
            };
            (Arc::clone(&group.bridge), mode)
        });
        let modes = modes.collect();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.set_modes(modes);
            mirrors.regroup(members);
        }
        let wanted = desired_of(&self.model, &self.config, paused);
        if **self.desired.borrow() != wanted {
            self.desired.send_replace(Arc::new(wanted));
        }
    }

    /// The groups whose source's bindings the followers get.
    fn mirrored(&self) -> impl Iterator<Item = &BridgeGroup> {
        let is_on = self.mirrors.is_some() && !self.state.paused();
        let groups = self.model.topology().groups.iter();
        groups.filter(move |group| is_on && !self.silenced.contains(&group.bridge))
    }

    /// Updates the monitor, and acts on what it has found.
    fn update_monitor(&mut self) {
        let _activity = Activity::begin("looking for incidents");
        let topology = self.model.topology();
        let known = Known {
            topology,
            mirrors: self.mirrors.as_ref(),
            nodes: self.nodes.as_ref(),
        };
        let steering = self.config.gates.steering() && !self.state.paused();
        // At the start a bridge is about to be steered: it has no incident for what the first frames cost.
        let is_steered = |bridge: &str| {
            let statuses = self.steering.borrow();
            steering && statuses.get(bridge).is_none_or(|it| !it.standing_down)
        };
        let update = self.neighbours.update(known, self.model.rows(), is_steered);
        if let (Some(reporter), Some(nodes)) = (&self.reporter, &self.nodes)
            && !update.incidents.is_empty()
            && let Some(node) = nodes.own_name(topology)
        {
            for incident in &update.incidents {
                reporter.report(event_of(incident, &node));
            }
        }
        if update.has_new_counters {
            self.check_node_macs();
            self.forward_missed_claims();
        }
        if update.have_drops_changed {
            self.carry_out();
        }
    }

    /// The bridges that another program steers, and those at which steering has not looked yet.
    fn silenced(&self) -> BTreeSet<Arc<str>> {
        let statuses = self.steering.borrow();
        let is_silenced = |bridge: &&Arc<str>| {
            let status = statuses.get(*bridge);
            status.is_none_or(|it| it.standing_down || it.checks == 0)
        };
        let bridges = self.model.bridges_with_routers().into_iter();
        bridges.filter(is_silenced).cloned().collect()
    }
}

fn desired_of(model: &Model, config: &AgentConfig, paused: bool) -> Desired {
    if paused {
        model.unsteered()
    } else {
        model.desired(config.gates, config.install)
    }
}
