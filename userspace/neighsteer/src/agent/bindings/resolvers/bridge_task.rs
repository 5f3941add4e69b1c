//! The per-bridge resolver task. It maintains the OpenFlow connections, feeds packet-ins to the
//! resolver, sends the resulting packet-outs and renews the leases.
//!
//! A lease is a flow that expires unless it is renewed. The resolver lease diverts followers'
//! requests to the agent, and the broadcast lease copies broadcast requests from the uplink to it.
//! The driver is the agent's main loop, which configures this task through [`Setup`].

use std::{convert::Infallible, sync::Arc, time::Duration};

use neighsteer_common::{backoff::Backoff, ids::OfPort};
use neighsteer_datapath::mac_changes::MacChange;
use neighsteer_openflow::{
    error::SwitchError, event::FrameCopy, ids::Port, meter_reader::MeterReader, switch::Switch,
    watch::FrameWatch,
};
use neighsteer_ovn::{
    resolving::resolver::{PacketOut, Resolver, RowEvent},
    steering::plan::{
        BROADCAST_LEASE, CONTROLLER_ID, INGRESS_CONTROLLER_ID, METERS, RESOLVER_CONTROLLER_ID,
        RESOLVER_LEASE, steering_renewal,
    },
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{
    Status,
    channels::{BridgeHandle, ResolverEvent, Setup},
    flood_bypasses::Bypasses,
    leases::{LeaseHolder, MAX_BACKLOG, RENEW_INTERVAL, is_keeping_up},
    mac_change_reader::MacChangeReader,
};
use crate::agent::{
    clock::Clock, errors::format_error_chain, process::watchdog, tasks::or_pending,
};

/// How long a bridge must be unreachable before it is reported as down. This is long enough to ride
/// out an ovs-vswitchd restart.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(15);
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(1),
};
/// How long to keep serving requests and replies after deleting the lease, since datapath flows
/// take a moment to disappear.
const LINGER: Duration = Duration::from_millis(100);
const METER_INTERVAL: Duration = Duration::from_secs(5);

/// One connection per controller ID, so that one kind of packet-in can't crowd out another.
struct Connections {
    /// Receives follower requests while the lease is held. Also used for all packet-outs.
    requests: FrameWatch,
    /// Receives copies of follower requests that the bridge has already forwarded.
    copies: FrameWatch,
    /// Receives ARP and NDP frames from the external network.
    ingress: FrameWatch,
}

/// Runs the resolver for one bridge.
pub(super) struct Task {
    switch: Switch,
    bridge: Arc<str>,
    clock: Clock,
    resolver: Resolver,
    resolver_lease: LeaseHolder,
    broadcast_lease: LeaseHolder,
    /// Flows that let a follower's requests bypass the agent while there are too many of them.
    bypasses: Bypasses,
    mac_changes: MacChangeReader,
    setup: watch::Receiver<Setup>,
    row_events: mpsc::Receiver<RowEvent>,
    events: mpsc::Sender<ResolverEvent>,
    status: watch::Sender<Status>,
}

impl Task {
    pub(super) fn new(
        switch: &Switch,
        bridge: &BridgeHandle,
        row_events: mpsc::Receiver<RowEvent>,
        events: mpsc::Sender<ResolverEvent>,
    ) -> Self {
        let group = Arc::clone(&bridge.setup.borrow().group);
        Self {
            switch: switch.clone(),
            bridge: Arc::clone(&group.bridge),
            clock: Clock::start(),
            resolver_lease: LeaseHolder::new(RESOLVER_LEASE, switch, &group.bridge),
            broadcast_lease: LeaseHolder::new(BROADCAST_LEASE, switch, &group.bridge),
            bypasses: Bypasses::new(switch, &group.bridge),
            resolver: Resolver::new(group),
            mac_changes: MacChangeReader::default(),
            setup: bridge.setup.subscribe(),
            row_events,
            events,
            status: bridge.status.clone(),
        }
    }

    /// Serves the bridge, reconnecting as needed, until the driver drops `BridgeHandle::setup`.
    pub(super) async fn run(mut self) {
        let meter_reader = read_meters(
            self.switch.clone(),
            Arc::clone(&self.bridge),
            self.status.clone(),
        );
        tokio::select! {
            () = self.stay_connected() => {}
            never = meter_reader => match never {},
        }
    }

    async fn stay_connected(&mut self) {
        let bridge = Arc::clone(&self.bridge);
        let mut failures = 0;
        let mut last_connected = Instant::now();
        // `has_changed` fails only once the driver has dropped the sender.
        while self.setup.has_changed().is_ok() {
            let was_down = self.status.borrow().is_down;
            match self.connect().await {
                Ok(mut connections) => {
                    if was_down {
                        tracing::info!(%bridge, "the OpenFlow connection for packet-ins is up again");
                        self.status.send_modify(|status| status.is_down = false);
                        self.report_connection_change().await;
                    }
                    failures = 0;
                    // `serve` returns `Ok` only when the driver wants this task to stop.
                    let Err(error) = self.serve(&mut connections).await else {
                        return self.stop(&mut connections).await;
                    };
                    self.release_leases().await;
                    tracing::debug!(%bridge, error = %format_error_chain(&error), "the OpenFlow connection for packet-ins has ended");
                    last_connected = Instant::now();
                }
                Err(error) if last_connected.elapsed() >= OUTAGE_THRESHOLD && !was_down => {
                    tracing::warn!(%bridge, error = %format_error_chain(&error), "no OpenFlow connection for packet-ins: followers resolve neighbours without the agent");
                    self.status.send_modify(|status| status.is_down = true);
                    self.report_connection_change().await;
                }
                Err(_) => {}
            }
            failures += 1;
            sleep(RETRY.wait(failures, fastrand::f64())).await;
        }
    }

    async fn connect(&self) -> Result<Connections, SwitchError> {
        let watch = |id| self.switch.watch_frames(&self.bridge, id);
        Ok(Connections {
            requests: watch(RESOLVER_CONTROLLER_ID).await?,
            copies: watch(CONTROLLER_ID).await?,
            ingress: watch(INGRESS_CONTROLLER_ID).await?,
        })
    }

    async fn report_connection_change(&self) {
        // Sending only fails if the agent is shutting down.
        drop(self.events.send(ResolverEvent::ConnectionChanged).await);
    }

    /// Runs until a connection closes or the driver drops the setup sender. Never blocks on the
    /// driver.
    async fn serve(&mut self, connections: &mut Connections) -> Result<(), SwitchError> {
        let mut renew_at = Instant::now();
        loop {
            let resend_at = self
                .resolver
                .next_deadline()
                .map(|at| self.clock.instant(at).into());
            let packet_outs = tokio::select! {
                packet_in = connections.next() => self.handle_packet_in(packet_in?),
                changes = self.mac_changes.next() => {
                    self.apply_mac_changes(&changes);
                    Vec::new()
                }
                Some(event) = self.row_events.recv() => self.resolver.on_row_event(event, self.clock.now().at),
                () = or_pending(resend_at.map(sleep_until)) => self.resolver.resend(self.clock.now().at),
                Ok(permit) = self.events.clone().reserve_owned(), if self.resolver.has_report() => {
                    let report = self.resolver.take_report();
                    permit.send(ResolverEvent::Report(Arc::clone(&self.bridge), report));
                    Vec::new()
                }
                changed = self.setup.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    self.bypasses.clear();
                    renew_at = Instant::now();
                    Vec::new()
                }
                () = sleep_until(renew_at) => {
                    renew_at = Instant::now() + RENEW_INTERVAL;
                    self.renew_leases(&mut connections.requests)?;
                    Vec::new()
                }
            };
            self.send(packet_outs, &mut connections.requests)?;
            if !self.resolver_lease.is_held {
                self.bypasses.clear();
            } else if let Some(port) = self.resolver.flooding_port(self.clock.now().at) {
                self.bypasses.add(port);
            }
            self.publish_status();
            // Yield so that a constantly readable ring buffer can't starve the other bridges.
            tokio::task::consume_budget().await;
        }
    }

    /// Releases both leases. The returned future completes once their flows are deleted.
    fn release_leases(&mut self) -> impl Future<Output = ()> + use<> {
        let deletions = [
            self.resolver_lease.release_and_wait(),
            self.broadcast_lease.release_and_wait(),
        ];
        self.publish_status();
        async move {
            for deletion in deletions {
                deletion.await;
            }
        }
    }

    /// Releases both leases while continuing to serve in-flight requests.
    async fn stop(&mut self, connections: &mut Connections) {
        let released = self.release_leases();
        let linger_end = async {
            released.await;
            sleep(LINGER).await;
        };
        tokio::select! {
            () = linger_end => {}
            Ok(never) = self.linger(connections) => match never {},
        }
    }

    /// Keeps answering packet-ins. Returns only on an error.
    async fn linger(&mut self, connections: &mut Connections) -> Result<Infallible, SwitchError> {
        // A last renewal gives the next agent the whole timeout to take over.
        self.renew_steering_lease(&mut connections.requests)?;
        loop {
            let packet_outs = self.handle_packet_in(connections.next().await?);
            self.send(packet_outs, &mut connections.requests)?;
        }
    }

    /// Applies `Setup` and renews or releases each lease. The resolver lease is held while the
    /// mirror can write and ovs-vswitchd is keeping up. The broadcast lease is held while the
    /// agent cannot read MAC changes from the eBPF program.
    ///
    /// The steering lease is also renewed as long as the main loop, which drives the mirror, is
    /// running. It is never released here, so that it survives an agent restart.
    fn renew_leases(&mut self, connection: &mut FrameWatch) -> Result<(), SwitchError> {
        let setup = self.setup.borrow().clone();
        self.resolver.set_group(setup.group);
        self.resolver
            .set_filters_requests(setup.manager_filters_requests);
        self.mac_changes
            .reopen_if_changed(setup.mac_change_ring.as_ref());
        self.renew_steering_lease(connection)?;
        let can_serve = setup.can_write && is_keeping_up(connection);
        self.resolver_lease
            .renew_or_release(can_serve, connection)?;
        let needs_broadcasts = !self.mac_changes.is_open();
        self.broadcast_lease
            .renew_or_release(needs_broadcasts, connection)
    }

    fn renew_steering_lease(&self, connection: &mut FrameWatch) -> Result<(), SwitchError> {
        // "Lasting" flows survive ovnkube-node's flow syncs, so they depend on a lease to stop
        // steering if the agent dies.
        if self.switch.has_lasting_flows() && !watchdog::is_stalled() {
            let (table, frame) = steering_renewal();
            connection.resubmit(table, &frame)?;
        }
        Ok(())
    }

    fn handle_packet_in(&mut self, packet_in: PacketIn) -> Vec<PacketOut> {
        let resolver = &mut self.resolver;
        let now = self.clock.now().at;
        match packet_in {
            PacketIn::Request(port, frame) => resolver
                .on_request(port, frame, now)
                .into_iter()
                .collect::<Vec<_>>(),
            PacketIn::Copy(port, frame) => resolver
                .on_request_copy(port, &frame, now)
                .into_iter()
                .collect::<Vec<_>>(),
            PacketIn::Ingress(FrameCopy { in_port, bytes }) => {
                // The eBPF program saw this frame before ovs-vswitchd did. Apply its reports first,
                // because they show the order in which the MAC changes really arrived.
                let changes = self.mac_changes.take_batch();
                self.apply_mac_changes(&changes);
                self.resolver.on_ingress(in_port, bytes.into(), now)
            }
        }
    }

    fn apply_mac_changes(&mut self, changes: &[MacChange]) {
        for change in changes {
            self.resolver
                .on_mac_change(&change.frame, self.clock.now().at);
        }
    }

    fn send(
        &self,
        packet_outs: Vec<PacketOut>,
        connection: &mut FrameWatch,
    ) -> Result<(), SwitchError> {
        for packet_out in packet_outs {
            if connection.backlog() >= MAX_BACKLOG {
                self.status
                    .send_modify(|status| status.dropped_packet_outs += 1);
                continue;
            }
            match packet_out {
                PacketOut::Request(port, frame) => connection.output_normal(port, &frame)?,
                PacketOut::Reply(port, frame) => {
                    connection.output(port, &frame)?;
                    tracing::trace!(bridge = %self.bridge, to = %port, "frame relayed");
                }
            }
        }
        Ok(())
    }

    fn publish_status(&self) {
        self.status.send_modify(|status| {
            status.counters = self.resolver.counters();
            status.lost_mac_changes = self.mac_changes.lost_reports;
            status.lease = self.resolver_lease.is_held;
            status.broadcast_packet_ins = self.broadcast_lease.is_held;
        });
    }
}

/// A packet-in, tagged with the connection it arrived on.
enum PacketIn {
    Request(OfPort, Arc<[u8]>),
    Copy(OfPort, Arc<[u8]>),
    Ingress(FrameCopy),
}

impl Connections {
    /// Waits for the next packet-in. Cancel-safe.
    async fn next(&mut self) -> Result<PacketIn, SwitchError> {
        loop {
            let (FrameCopy { in_port, bytes }, is_copy) = tokio::select! {
                request = self.requests.next() => (request?, false),
                copy = self.copies.next() => (copy?, true),
                frame = self.ingress.next() => return Ok(PacketIn::Ingress(frame?)),
            };
            // The flows exclude the bridge's local port, so it can be ignored here.
            match in_port {
                Port::Number(port) if is_copy => return Ok(PacketIn::Copy(port, bytes.into())),
                Port::Number(port) => return Ok(PacketIn::Request(port, bytes.into())),
                Port::Local => {}
            }
        }
    }
}

/// Periodically updates the count of packet-ins that our meters have dropped.
async fn read_meters(
    switch: Switch,
    bridge: Arc<str>,
    status: watch::Sender<Status>,
) -> Infallible {
    let mut reader = MeterReader::default();
    loop {
        sleep(METER_INTERVAL).await;
        // Ignore errors, since the main task already reports unreachable bridges.
        if let Ok(meters) = reader.read(&switch, &bridge).await {
            let dropped = meters
                .iter()
                .filter(|meter| METERS.contains(&meter.number))
                .map(|meter| meter.dropped)
                .sum();
            status.send_modify(|status| status.metered_packet_ins = dropped);
        }
    }
}
