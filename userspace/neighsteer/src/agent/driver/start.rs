//! Agent startup: acquires the locks, loads the initial database snapshots and builds the
//! components that the event loop drives.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use neighsteer_datapath::netlink::LinkWatch;
use neighsteer_ovn::{model::routes::Routing, steering::plan::Install};
use neighsteer_sources::kubernetes::EgressIpReader;
use tokio::{sync::watch, time::sleep};

use super::{
    Driver, GroupSummaries, commands, host, nodes,
    reconcile::{compute_operating_state, desired_state},
    report_order::WaitBudget,
    suspension::{HealthChecks, SuspendedBridges},
};
use crate::agent::{
    api::{
        agent_status::DatabaseStatus,
        http::{self, why::PassiveWhy},
        socket::Control,
    },
    bindings::{
        mirrors::Mirrors, node_ips::NodeBindings, redirector::Redirector, resolvers::Resolvers,
        scan_limits::ScanLimiter, shared_lookup::SharedLookup, static_rows::InheritedRows,
    },
    clock::Clock,
    config::Config,
    db::{connect::Databases, locks::lock_name},
    dpu::{
        host_agent,
        representors::{self, HostSide},
    },
    ebpf::{attach::Attachments, drop_support::warn_if_cannot_drop},
    healing::{Healers, RepairLog},
    host_ports::{self, HostPortWatch},
    mode::NodeMode,
    model::Model,
    monitor::{NeighbourMonitor, switch::integration_bridge},
    process::{systemd, task_thread::TaskThread},
    state::StateFile,
    steering::{
        Managers, Statuses, Steering, lasting::Losses,
        reconcile::reject_complete_flows_on_managed_bridges, stop::release_bridges,
    },
};

/// How long startup may continue after SIGTERM. The Helm chart allows a 10 s grace period, and
/// shutdown needs up to 7 s of that.
const STARTUP_GRACE_PERIOD: Duration = Duration::from_secs(3);

/// The result of the slow part of startup, which a signal can interrupt.
struct LoadedNode {
    databases: Databases,
    model: Model,
    routing: Routing,
    attachments: Attachments,
    dpu_host: Option<HostSide>,
    link_watch: Option<LinkWatch>,
    /// Static bindings left by earlier runs.
    inherited: InheritedRows,
    manages_static_rows: bool,
}

/// Loads the databases, builds the topology and attaches the eBPF programs.
async fn load_node(
    config: &Config,
    state: &StateFile,
    manages_static_rows: bool,
) -> anyhow::Result<LoadedNode> {
    let switch = config.switch();
    let mut dpu_host = HostSide::from_config(&config.connection.host);
    let link_watch = match &mut dpu_host {
        Some(host) => Some(host::watch_links(host).await?),
        None => None,
    };
    let (databases, batches) = Databases::connect(&config.connection, manages_static_rows).await?;
    let mut model = Model::default();
    // Prefer the source routers that the previous run chose.
    model.incumbents = state.sources();
    model.only_observes = !config.gates.steering() && config.install == Install::Overlay;
    let mut routing = Routing::default();
    for batch in batches {
        model.apply(&batch.changes);
        routing.apply(&batch.changes);
    }
    representors::read_and_rebuild(&mut model, dpu_host.as_mut()).await?;
    host_ports::read_missing(&mut model, switch.rundir()).await;
    if let Err(error) = model.check_bridges() {
        tracing::warn!(%error, "nothing is observed or steered until a bridge has an uplink");
    }

    let inherited = nodes::find_inherited_rows(config, &model, state).await;
    // `--flows complete` cannot be used on a bridge that OVN-Kubernetes manages.
    reject_complete_flows_on_managed_bridges(&model, config, &switch).await?;
    warn_if_cannot_drop(&model, config);
    let mut attachments = Attachments::from_config(config);
    attachments.set_topology(model.topology());
    attachments.attach_first().await;
    Ok(LoadedNode {
        databases,
        model,
        routing,
        attachments,
        dpu_host,
        link_watch,
        manages_static_rows: manages_static_rows || !inherited.ports.is_empty(),
        inherited,
    })
}

/// Returns a connected and synced status for each database, by name.
fn initial_statuses(databases: &Databases) -> BTreeMap<&'static str, DatabaseStatus> {
    let monitored = [&databases.ovs, &databases.northbound, &databases.southbound];
    let connected = DatabaseStatus {
        synced: true,
        connected: true,
        ..DatabaseStatus::default()
    };
    monitored
        .map(|monitored| (monitored.database.name(), connected.clone()))
        .into()
}

/// Runs the agent until `shutdown` completes.
///
/// Database rows and eBPF pins are left in place on exit. Port flags, flows on the external
/// bridges and the shared lookup are removed unless `has_successor` returns `true` at that point.
///
/// # Errors
/// If the agent fails to start or a background task exits.
pub(crate) async fn run(
    config: Config,
    why_handler: PassiveWhy,
    shutdown: impl Future<Output = ()>,
    has_successor: impl Fn() -> bool,
) -> anyhow::Result<()> {
    let host_config = &config.connection.host;
    host_config.mode.check(config.gates)?;
    if host_config.mode == NodeMode::DpuHost {
        return host_agent::run(config, why_handler, shutdown).await;
    }
    config.nodes.check()?;

    // Take the node's locks, load the saved state and start listening.
    tokio::pin!(shutdown);
    let ovs_run_directory = &config.connection.ovs_run_directory;
    let mut control = tokio::select! {
        biased;
        control = Control::start(&config.state_directory, Some(ovs_run_directory)) => control?,
        () = &mut shutdown => return Ok(()),
    };
    let state = StateFile::open(&config.state_directory)?;
    if let Some(damage) = state.back_up_if_damaged() {
        tracing::warn!(%damage, "starting with a damaged state file, which is kept as state.json.damaged");
    }
    let manages_static_rows = config.nodes.source.is_some()
        || config.nodes.keep_rows
        || config.gates.steering()
        || !state.static_ports().is_empty();
    http::start(&config, why_handler, &mut control);
    systemd::ready();

    let loading = load_node(&config, &state, manages_static_rows);
    let mut is_stopping = false;
    let abort_startup = async {
        shutdown.as_mut().await;
        is_stopping = true;
        if !has_successor() {
            delay_stop_for_inherited_flags(&state).await;
        }
    };
    // Keep responding to health probes and signals during startup.
    let node = tokio::select! {
        loaded = loading => loaded?,
        () = abort_startup => return Ok(()),
        error = control.reject_while_starting() => return Err(error),
    };

    let (mut driver, steering_failed) = start_driver(config, control, state, node)?;
    if driver.state.paused() {
        commands::log_paused();
    }
    driver.update_datapath_conditions();
    driver.on_groups_changed();
    driver.exclude_shared_blocks();
    // If the signal arrived during startup, its future has completed and must not be polled again.
    let shutdown = async {
        if !is_stopping {
            shutdown.await;
        }
    };
    driver.run_event_loop(shutdown, steering_failed).await?;

    if !has_successor() {
        // At this point the steering thread has exited, but we still hold the node lock.
        let desired = Arc::clone(&driver.desired.borrow());
        let switch = driver.config.switch();
        release_bridges(&desired, &switch, &driver.state).await;
        // The followers can resolve neighbours again, so they no longer need the lookup.
        if driver.config.gates.steering() {
            let bridge = integration_bridge(driver.model.rows());
            driver.lookup.remove(&switch, &bridge).await;
        }
    }
    Ok(())
}

/// Lets startup continue after a signal, if the previous agent has left no-flood flags. Fallback
/// flows keep the followers reachable despite them, and removing both requires the topology.
async fn delay_stop_for_inherited_flags(state: &StateFile) {
    let mut bridges = state.state().bridges.into_values();
    if bridges.any(|bridge| !bridge.no_flood_set.is_empty()) {
        tracing::info!("finishing startup in order to remove the previous agent's flags");
        sleep(STARTUP_GRACE_PERIOD).await;
        // Only reached if startup did not finish in time.
        tracing::warn!(
            "no-flood flags and fallback flows were left in place; `neighsteer cleanup` removes them"
        );
    }
}

/// Starts the agent's components. The future completes if the steering thread fails.
fn start_driver(
    config: Config,
    control: Control,
    state: StateFile,
    node: LoadedNode,
) -> anyhow::Result<(Driver, impl Future<Output = anyhow::Error>)> {
    let LoadedNode {
        databases,
        model,
        routing,
        attachments,
        dpu_host,
        link_watch,
        inherited,
        manages_static_rows,
    } = node;

    // Start the components that write to the switch.
    let switch = config.switch();
    let clock = Clock::start();
    let resolvers = Resolvers::start(&switch).context("cannot start the resolver's thread")?;
    let redirector = Redirector::new(&switch, clock.clone());
    let egress_ips = match &config.nodes.source {
        Some(source) => EgressIpReader::new(source)?,
        None => None,
    };
    let healers = Healers::new(
        &switch,
        clock.clone(),
        config.next_hop_probe_interval,
        egress_ips,
    );
    let lookup = SharedLookup::start(switch.clone(), clock.clone());
    let operating_state = compute_operating_state(&model, &config, &state, &Statuses::new());
    let initial_state = desired_state(&model, &operating_state, &SuspendedBridges::new());
    let (desired, desired_receiver) = watch::channel(Arc::new(initial_state));
    let (status_sender, steering_statuses) = watch::channel(Statuses::new());
    let task = Steering {
        switch,
        state: state.clone(),
        check_interval: config.check_interval,
        desired: desired_receiver,
        statuses: status_sender,
    };
    // Use a dedicated thread so that queries and database updates cannot delay flow repair.
    let thread = TaskThread::start("steering").context("cannot start the steering thread")?;
    // The task reports how ovnkube-node handles ARP and NDP on each bridge.
    let (behaviours_sender, manager_behaviours) = watch::channel(Managers::new());
    let steering_failed = thread.supervise(task.run(behaviours_sender));

    // Set up the mirrors, the monitor and the static bindings.
    let mirrors = start_mirrors(&config, &databases, &clock, dpu_host.is_some())?;
    let monitor = NeighbourMonitor::from_config(&config, clock.clone());
    let event_reporter = match &config.nodes.source {
        Some(source) => neighsteer_sources::reporter(source)?,
        None => None,
    };
    let nodes = if manages_static_rows {
        Some(NodeBindings::start(
            &config, &databases, &state, clock, inherited,
        )?)
    } else {
        None
    };

    let database_statuses = initial_statuses(&databases);
    let driver = Driver {
        lookup,
        host_ports: HostPortWatch::start(&model, &config.connection.ovs_run_directory),
        scans: ScanLimiter::start(&config, &databases.chassis),
        config,
        databases,
        model,
        routing,
        monitored_datapaths: BTreeSet::new(),
        dpu_host,
        link_watch,
        mirrors,
        nodes,
        monitor,
        event_reporter,
        resolvers,
        wait_budget: WaitBudget::new(tokio::time::Instant::now()),
        redirector,
        healers,
        repair_log: RepairLog::default(),
        attachments,
        desired,
        steering_statuses,
        manager_behaviours,
        flow_losses: Losses::default(),
        database_statuses,
        logged_groups: GroupSummaries::new(),
        control,
        state,
        operating_state,
        health_checks: HealthChecks::new(),
        suspended: SuspendedBridges::new(),
    };
    Ok((driver, steering_failed))
}

/// Requests the southbound lock and creates the mirrors. Returns `None` if steering is off.
fn start_mirrors(
    config: &Config,
    databases: &Databases,
    clock: &Clock,
    is_dpu: bool,
) -> anyhow::Result<Option<Mirrors>> {
    if !config.gates.steering() {
        return Ok(None);
    }
    let client = databases.southbound.client.clone();
    let lock = client.lock(lock_name("mirror", &databases.chassis))?;
    let mut mirrors = Mirrors::new(client, Some(lock), clock.clone(), config.mirror);
    mirrors.ipv4_only = is_dpu;
    Ok(Some(mirrors))
}
