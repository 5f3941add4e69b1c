//! Manages the OpenFlow connections for ARP and NDP packet-ins and packet-outs, backing the legacy
//! `Questions` type. [`relay`](crate::relay) decides where each frame is sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use neighsteer_common::backoff::Backoff;
use tokio::{
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep},
};

use crate::{
    agent::{clock::Clock, errors::format_error_chain, tasks::propagate_panic},
    openflow::{FrameWatch, Switch, SwitchError},
    plan::{CONTROLLER_ID, INGRESS_CONTROLLER_ID},
    relay::{Inbox, Offer, RequestsByPort},
};

/// Per-bridge queue capacity for `PacketIns::offer`. Excess frames are dropped.
const MAX_OFFERS: usize = 256;
/// How long a bridge must be unreachable before it is reported as down. This is longer than an
/// ovs-vswitchd restart.
const OUTAGE_THRESHOLD: Duration = Duration::from_secs(15);
/// How long a bridge may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(1),
};

/// An event from a bridge's packet-in connections.
#[derive(Debug)]
pub(crate) enum PacketInEvent {
    /// Followers have sent ARP requests or NS.
    Requests(Arc<str>, RequestsByPort),
    /// The connections are up again (`true`), or have been down for [`OUTAGE_THRESHOLD`] (`false`).
    Connected(Arc<str>, bool),
}

/// A running [`Listener`], and its queue of frames to pass to followers.
#[derive(Debug)]
struct ListenerHandle {
    task: AbortHandle,
    offers: mpsc::Sender<Offer>,
}

/// The packet-in connections of all bridges.
#[derive(Debug)]
pub(crate) struct PacketIns {
    switch: Switch,
    listeners: BTreeMap<Arc<str>, ListenerHandle>,
    tasks: JoinSet<()>,
    sender: mpsc::Sender<PacketInEvent>,
    events: mpsc::Receiver<PacketInEvent>,
    /// The bridges whose connections have been down for at least `OUTAGE_THRESHOLD`.
    down: BTreeSet<Arc<str>>,
}

impl PacketIns {
    /// Creates an empty set. Call `listen` to open connections.
    pub(crate) fn new(switch: &Switch) -> Self {
        let (sender, events) = mpsc::channel(1);
        Self {
            switch: switch.clone().with_timeout(CONNECT_TIMEOUT),
            listeners: BTreeMap::new(),
            tasks: JoinSet::new(),
            sender,
            events,
            down: BTreeSet::new(),
        }
    }

    /// Connects to `bridges` in the background and disconnects from all other bridges.
    pub(crate) fn listen(&mut self, bridges: &BTreeSet<Arc<str>>) {
        for (_, listener) in self
            .listeners
            .extract_if(.., |bridge, _| !bridges.contains(bridge))
        {
            listener.task.abort();
        }
        self.down.retain(|bridge| bridges.contains(bridge));
        for bridge in bridges {
            self.listeners.entry(Arc::clone(bridge)).or_insert_with(|| {
                let (sender, offers) = mpsc::channel(MAX_OFFERS);
                let listener = Listener {
                    switch: self.switch.clone(),
                    bridge: Arc::clone(bridge),
                    events: self.sender.clone(),
                    offers,
                };
                ListenerHandle {
                    task: self.tasks.spawn(listener.run()),
                    offers: sender,
                }
            });
        }
    }

    /// Queues ARP or NDP frames for the followers that need them. Frames are dropped if the bridge
    /// is unknown or its queue is full, which is fine because routers and neighbours retry.
    pub(crate) fn offer(&self, bridge: &str, offers: impl IntoIterator<Item = Offer>) {
        if let Some(listener) = self.listeners.get(bridge) {
            for offer in offers {
                let _ = listener.offers.try_send(offer);
            }
        }
    }

    /// Returns `false` if `next` has reported the bridge as down for [`OUTAGE_THRESHOLD`], and
    /// `true` otherwise, including for unknown bridges.
    pub(crate) fn is_connected(&self, bridge: &str) -> bool {
        !self.down.contains(bridge)
    }

    /// Waits for the next batch of requests or change in connectivity. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> PacketInEvent {
        loop {
            tokio::select! {
                Some(event) = self.events.recv() => {
                    match &event {
                        PacketInEvent::Connected(bridge, true) => {
                            self.down.remove(bridge);
                        }
                        PacketInEvent::Connected(bridge, false) => {
                            self.down.insert(Arc::clone(bridge));
                        }
                        PacketInEvent::Requests(..) => {}
                    }
                    return event;
                }
                Some(Err(error)) = self.tasks.join_next() => propagate_panic(error),
            }
        }
    }
}

/// The task that receives one bridge's ARP and NDP packet-ins, reports the requests, and relays
/// replies to followers.
struct Listener {
    switch: Switch,
    bridge: Arc<str>,
    events: mpsc::Sender<PacketInEvent>,
    offers: mpsc::Receiver<Offer>,
}

impl Listener {
    /// Reconnects whenever the connection ends, until `PacketIns` is dropped.
    async fn run(mut self) {
        let bridge = Arc::clone(&self.bridge);
        let mut failures = 0;
        let mut last_connected = Instant::now();
        let mut is_down = false;
        while !self.events.is_closed() {
            match self.connect().await {
                Ok((requests, ingress)) => {
                    if is_down {
                        is_down = false;
                        tracing::info!(%bridge, "the OpenFlow connection for packet-ins is up again");
                        self.report_connected(true).await;
                    }
                    failures = 0;
                    let Err(error) = self.listen(requests, ingress).await;
                    tracing::debug!(%bridge, error = %format_error_chain(&error), "the OpenFlow connection for packet-ins has ended");
                    last_connected = Instant::now();
                }
                Err(error) if last_connected.elapsed() >= OUTAGE_THRESHOLD && !is_down => {
                    is_down = true;
                    tracing::warn!(%bridge, error = %format_error_chain(&error), "no OpenFlow connection for packet-ins: replies are not relayed to followers");
                    self.report_connected(false).await;
                }
                Err(_) => {}
            }
            failures += 1;
            sleep(RETRY.wait(failures, fastrand::f64())).await;
        }
    }

    /// Opens two connections: one for follower requests and one for external frames.
    async fn connect(&self) -> Result<(FrameWatch, FrameWatch), SwitchError> {
        let watch = |id| self.switch.watch_frames(&self.bridge, id);
        Ok((
            watch(CONTROLLER_ID).await?,
            watch(INGRESS_CONTROLLER_ID).await?,
        ))
    }

    async fn report_connected(&self, is_connected: bool) {
        let event = PacketInEvent::Connected(Arc::clone(&self.bridge), is_connected);
        // If the receiver is gone, the task is about to exit anyway.
        let _ = self.events.send(event).await;
    }

    /// Relays frames and reports requests until a connection fails. Keeps reading even when the
    /// event channel is full, so that Open vSwitch doesn't drop packet-ins.
    async fn listen(
        &mut self,
        mut requests: FrameWatch,
        mut ingress: FrameWatch,
    ) -> Result<Infallible, SwitchError> {
        let clock = Clock::start();
        let mut inbox = Inbox::default();
        loop {
            let frame_to_relay = tokio::select! {
                frame = requests.next() => inbox.request(&frame?, clock.now().at),
                frame = ingress.next() => inbox.ingress(frame?, clock.now().at),
                Some(offer) = self.offers.recv() => inbox.offer(offer, clock.now().at),
                permit = self.events.reserve(), if !inbox.is_empty() => {
                    let Ok(permit) = permit else {
                        // `PacketIns` was dropped, so this task is about to be aborted.
                        return std::future::pending().await;
                    };
                    // The legacy API only reports requests, so discard the rest of the inbox.
                    let _ = inbox.take_announcements();
                    let _ = inbox.take_claims();
                    if let Some(requests) = inbox.take_requests() {
                        permit.send(PacketInEvent::Requests(Arc::clone(&self.bridge), requests));
                    }
                    None
                }
            };
            if let Some((ports, frame)) = frame_to_relay {
                for to in ports {
                    requests.output(to, &frame)?;
                    tracing::trace!(bridge = %self.bridge, %to, "frame relayed");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unreachable_bridge_is_reported_after_outage_timeout() {
        let empty_dir = tempfile::tempdir().unwrap();
        let mut packet_ins = PacketIns::new(&Switch::new(empty_dir.path()));
        let bridges = BTreeSet::from(["br-ex".into()]);
        packet_ins.listen(&bridges);
        assert!(packet_ins.is_connected("br-ex"));
        let start = Instant::now();
        let event = packet_ins.next().await;
        assert!(
            matches!(event, PacketInEvent::Connected(_, false)),
            "{event:?}"
        );
        assert!(start.elapsed() >= OUTAGE_THRESHOLD);
        assert!(!packet_ins.is_connected("br-ex"));
        // Removing and re-adding the bridge resets it to connected.
        packet_ins.listen(&BTreeSet::new());
        packet_ins.listen(&bridges);
        assert!(packet_ins.is_connected("br-ex"));
    }
}
