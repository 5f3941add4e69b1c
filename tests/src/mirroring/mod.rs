//! A harness that runs the agent's mirror in-process against a private database, without OVN or a
//! switch.
//!
//! The mirror copies MAC bindings from one gateway router (the *source*) to the others on its
//! bridge (the *followers*).

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer::agent::{
    bindings::mirrors::{Mirrors, WriteEvent},
    clock::Clock,
};
use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_ovn::{
    mirroring::mirror::{GroupMembers, MirrorTo, Mode, RowOperation, Settings, Status},
    model::topology::{
        AgeThreshold, BridgeGroup, GatewayRouter, IngressPort, OnLink, host_endpoint::HostEndpoint,
    },
};
use neighsteer_ovsdb::{
    cache::Change,
    client::{Client, Monitor},
    error::{SessionError, TransactError},
    options::Options,
    pending::{Batch, Event},
    remote::Remote,
    value::Uuid,
    wire::{monitor::MonitorCondition, outcome::OperationResult},
};
use tokio::task::JoinHandle;

use crate::southbound;

/// The source's external port.
pub const SOURCE: &str = "rtoe-GR_node";
/// The bridge that the source and followers are attached to.
pub const BRIDGE: &str = "br-ex";
/// How often the harness reports which neighbours are in use.
const USAGE_REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the name of a follower's external port. Followers are numbered from 1.
#[must_use]
pub fn follower_port(number: usize) -> String {
    format!("rtoe-GR_net{number}_node")
}

/// Drives the mirrors and their database connection with an event loop modelled on the agent's.
#[derive(Debug)]
pub struct Mirroring {
    /// The mirrors under test.
    pub mirrors: Mirrors,
    /// Selects which of the source's neighbours are reported as in use by every follower.
    pub is_used: fn(IpAddr) -> bool,
    followers: Vec<Arc<str>>,
    next_usage_report: Instant,
    monitor: Monitor,
    /// The task that runs the database connection.
    driver: JoinHandle<()>,
}

/// The event handled by one iteration of the loop.
#[derive(Debug)]
pub enum LoopEvent {
    /// Monitored rows changed.
    Changes(Batch),
    /// The client connected. The batch contains the rows that changed while it was disconnected.
    Synced(Batch),
    /// The connection was lost.
    Disconnected(Arc<SessionError>),
    /// A transaction completed or failed.
    Written(
        Vec<RowOperation>,
        Result<Vec<OperationResult>, TransactError>,
    ),
    /// The lock was acquired or lost, or a timer fired.
    Other,
}

/// What woke the loop.
enum Wakeup {
    Monitor(Event),
    Write(WriteEvent),
    Timer,
}

impl Mirroring {
    /// Connects to the database and, once the initial rows arrive, mirrors `group` in the default
    /// mode. If `lock` is given, mirroring only runs while that lock is held.
    ///
    /// # Errors
    /// If the server does not respond, or the lock's name is invalid.
    pub async fn start(
        lock: Option<&str>,
        remotes: Vec<Remote>,
        group: &BridgeGroup,
        clock: Clock,
        settings: Settings,
        adjust_options: impl FnOnce(Options) -> Options,
    ) -> anyhow::Result<Self> {
        // Monitor no rows at first. The mirrors set their own conditions.
        let no_rows = MonitorCondition::AnyOf(Vec::new());
        let first_remote = remotes
            .first()
            .context("at least one database remote is required")?
            .clone();
        // Use a dedicated writer, as the agent does.
        let options = adjust_options(Options {
            dedicated_writer: true,
            remotes,
            ..southbound::options(first_remote, no_rows)
        });
        let (client, mut monitor, driver) = Client::connect(options);
        let driver = tokio::spawn(driver.run());
        southbound::wait_for_snapshot(&mut monitor).await?;
        let lock = lock.map(|name| client.lock(name)).transpose()?;
        let mut mirroring = Self {
            mirrors: Mirrors::new(client, lock, clock, settings),
            is_used: |_| true,
            followers: Vec::new(),
            next_usage_report: Instant::now(),
            monitor,
            driver,
        };
        let has_packet_ins = true;
        mirroring.set_mode(MirrorTo::default(), has_packet_ins);
        mirroring.regroup(group);
        mirroring.mirrors.on_synced();
        Ok(mirroring)
    }

    /// Sets `--mirror`. `has_packet_ins` says whether the followers' requests reach the agent.
    pub(crate) fn set_mode(&mut self, setting: MirrorTo, has_packet_ins: bool) {
        let mode = Mode {
            setting,
            ovn_version: None,
            has_packet_ins,
        };
        self.mirrors.set_modes([(BRIDGE.into(), mode)].into());
    }

    /// Reports which neighbours each follower is using. In the agent, this comes from the shared
    /// lookup: flows on the switch that let followers use the source's bindings.
    fn report_used_pairs(&mut self) {
        let mut used_pairs = Vec::new();
        if let Some(mirror) = self.mirrors.for_bridge(BRIDGE) {
            for ip in mirror.known_addresses().filter(|ip| (self.is_used)(*ip)) {
                used_pairs.extend(self.followers.iter().map(|port| (Arc::clone(port), ip)));
            }
        }
        self.mirrors
            .set_shared_lookup(&[BRIDGE.into()].into(), &used_pairs);
        self.next_usage_report = Instant::now() + USAGE_REPORT_INTERVAL;
    }

    /// Replaces the group's members.
    pub fn regroup(&mut self, group: &BridgeGroup) {
        self.followers = group
            .followers
            .iter()
            .map(|router| Arc::clone(&router.external_port))
            .collect();
        self.mirrors.set_groups(members_by_bridge(group));
    }

    /// Runs one iteration of the agent's loop. Cancel-safe.
    ///
    /// # Errors
    /// If the client has shut down.
    pub async fn handle_next_event(&mut self) -> anyhow::Result<LoopEvent> {
        let deadline = self.mirrors.next_deadline();
        let wakeup = tokio::select! {
            biased;
            event = self.monitor.next() => Wakeup::Monitor(event.context("the client has shut down")?),
            write_event = self.mirrors.next_write_event() => Wakeup::Write(write_event),
            () = sleep_until(deadline) => Wakeup::Timer,
            () = sleep_until(Some(self.next_usage_report)) => Wakeup::Timer,
        };

        let loop_event = match wakeup {
            Wakeup::Monitor(Event::Changes(batch)) => {
                self.mirrors.apply(&batch.changes, batch.conditions);
                LoopEvent::Changes(batch)
            }
            Wakeup::Monitor(Event::Synced(batch)) => {
                self.mirrors.apply(&batch.changes, batch.conditions);
                self.mirrors.on_synced();
                LoopEvent::Synced(batch)
            }
            Wakeup::Monitor(Event::Disconnected { error }) => {
                self.mirrors.on_disconnected();
                LoopEvent::Disconnected(error)
            }
            Wakeup::Write(WriteEvent::Batch(finished)) => {
                // Copy the outcome for the test, then pass the event on unchanged.
                let (bridge, batch, result) = *finished;
                let loop_event = LoopEvent::Written(batch.operations.clone(), result.clone());
                let finished = Box::new((bridge, batch, result));
                self.mirrors.on_write_event(WriteEvent::Batch(finished));
                loop_event
            }
            Wakeup::Write(write_event) => {
                self.mirrors.on_write_event(write_event);
                LoopEvent::Other
            }
            Wakeup::Timer => LoopEvent::Other,
        };

        // Report new neighbours as used immediately, so that a fault injected by a test lands in
        // the middle of the resulting writes.
        let has_new_neighbour = match &loop_event {
            LoopEvent::Changes(batch) => batch.changes.iter().any(is_new_neighbour),
            _ => false,
        };
        if has_new_neighbour || self.next_usage_report <= Instant::now() {
            self.report_used_pairs();
        }
        self.mirrors.send_due_writes();
        Ok(loop_event)
    }

    /// Whether the mirror has nothing to write.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.mirrors
            .for_bridge(BRIDGE)
            .is_some_and(|mirror| mirror.is_idle())
    }

    /// The mirror's state.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.mirrors.status().remove(BRIDGE)
    }
}

impl Drop for Mirroring {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Returns whether `change` inserts a binding on the source.
fn is_new_neighbour(change: &Change) -> bool {
    let port = change
        .new
        .as_ref()
        .and_then(|row| row.string("logical_port").ok());
    change.old.is_none() && port.as_deref() == Some(SOURCE)
}

/// Converts a group to the form that the agent passes to the mirrors, with an empty set of nodes.
fn members_by_bridge(group: &BridgeGroup) -> BTreeMap<Arc<str>, GroupMembers> {
    let members = GroupMembers::for_group(group, Arc::default());
    [(Arc::clone(&group.bridge), members)].into()
}

/// Builds a group with the source on the first datapath, and a follower on each of the others.
/// `age_threshold` is the lifetime of each router's MAC bindings, in seconds.
///
/// # Errors
/// If `datapaths` is empty.
pub fn group(datapaths: &[Uuid], age_threshold: &str) -> anyhow::Result<BridgeGroup> {
    let ofport = OfPort::from_column(Some(1)).context("invalid OpenFlow port number")?;
    let router = |number: usize, datapath: &Uuid| GatewayRouter {
        name: format!("GR_net{number}_node").into(),
        network: Some(format!("net{number}").into()),
        external_port: match number {
            0 => SOURCE.into(),
            _ => follower_port(number).into(),
        },
        external_mac: None,
        datapath: Some(*datapath),
        patch_port: format!("patch-net{number}").into(),
        ofport,
        mac_binding_age_threshold: AgeThreshold::from_option(Some(&Arc::from(age_threshold))),
    };
    let mut routers = datapaths
        .iter()
        .enumerate()
        .map(|(number, datapath)| router(number, datapath));
    Ok(BridgeGroup {
        bridge: BRIDGE.into(),
        bridge_mac: Mac([2, 0, 0, 0, 0, 2]),
        mismatched_host_mac: None,
        datapath_type: "netdev".into(),
        host: HostEndpoint::Local,
        uplink: IngressPort {
            name: "eth0".into(),
            ofport,
        },
        secondary: Vec::new(),
        other_ports: Vec::new(),
        uplink_path: None,
        is_egress_gateway: false,
        source: routers.next().context("no datapath for the source")?,
        followers: routers.collect(),
        gateway_vlan: None,
        ipv4: true,
        ipv6: true,
        node_addresses: Vec::new(),
        on_link: Arc::new(OnLink::new(["0.0.0.0/0".parse()?, "::/0".parse()?], [])),
    })
}

/// Sleeps until `deadline`, or forever if it is `None`.
pub(crate) async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
