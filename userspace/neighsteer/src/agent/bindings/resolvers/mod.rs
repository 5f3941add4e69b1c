//! Runs a [`Resolver`](neighsteer_ovn::resolving::resolver::Resolver) for each steered bridge, all on one
//! dedicated thread.
//!
//! A pod's first packet has to wait for the resolver, so resolvers are kept off the driver thread,
//! which may be busy answering queries or applying large database updates.

mod bridge_task;
mod channels;
mod flood_bypasses;
mod leases;
mod mac_change_reader;
mod resolver_status;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::{
    model::topology::BridgeGroup, resolving::resolver::RowEvent, steering::plan::ManagerBehaviours,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};

use self::{
    bridge_task::Task,
    channels::{BridgeHandle, Setup},
};
pub(crate) use self::{channels::ResolverEvent, resolver_status::Status};
use crate::agent::{
    ebpf::attach::MacChangeRing, process::task_thread::TaskThread, steering::Managers,
    tasks::propagate_panic,
};

/// Capacity of each resolver's `MAC_Binding` event queue. Events are dropped when it is full.
const MAX_ROW_EVENTS: usize = 4_096;
/// Timeout for connecting to a bridge.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for leases to be deleted at shutdown. They will expire regardless.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Manages the resolver tasks for all bridges.
#[derive(Debug)]
pub(crate) struct Resolvers {
    switch: Switch,
    bridges: BTreeMap<Arc<str>, BridgeHandle>,
    tasks: JoinSet<()>,
    thread: TaskThread,
    event_sender: mpsc::Sender<ResolverEvent>,
    events: mpsc::Receiver<ResolverEvent>,
}

impl Resolvers {
    /// Starts the resolver thread with no bridges.
    pub(crate) fn start(switch: &Switch) -> io::Result<Self> {
        let (event_sender, events) = mpsc::channel(1);
        Ok(Self {
            switch: switch.clone().with_timeout(CONNECT_TIMEOUT),
            bridges: BTreeMap::new(),
            tasks: JoinSet::new(),
            thread: TaskThread::start("resolver")?,
            event_sender,
            events,
        })
    }

    /// Runs a resolver for each of these groups, and stops all others.
    pub(crate) fn set_groups<'a>(&mut self, groups: impl Iterator<Item = &'a BridgeGroup>) {
        // Handles left in `previous` are dropped on return, which stops their tasks.
        let mut previous = std::mem::take(&mut self.bridges);
        for group in groups {
            let bridge = previous
                .remove(&group.bridge)
                .unwrap_or_else(|| self.spawn(group));
            bridge.setup.send_if_modified(|setup| {
                let has_changed = *setup.group != *group;
                if has_changed {
                    setup.group = Arc::new(group.clone());
                }
                has_changed
            });
            self.bridges.insert(Arc::clone(&group.bridge), bridge);
        }
    }

    fn spawn(&mut self, group: &BridgeGroup) -> BridgeHandle {
        let (row_events, receiver) = mpsc::channel(MAX_ROW_EVENTS);
        let bridge = BridgeHandle {
            setup: watch::Sender::new(Setup {
                group: Arc::new(group.clone()),
                can_write: false,
                manager_filters_requests: false,
                mac_change_ring: None,
                flows_added: 0,
            }),
            row_events,
            status: watch::Sender::default(),
        };
        let task = Task::new(&self.switch, &bridge, receiver, self.event_sender.clone());
        self.tasks.spawn_on(task.run(), &self.thread.runtime);
        bridge
    }

    /// Updates the per-bridge state that the leases depend on: whether the mirror can write, the
    /// eBPF ring buffer for MAC changes and the number of flows added.
    pub(crate) fn update_leases(
        &self,
        can_write: impl Fn(&str) -> bool,
        mac_change_ring: impl Fn(&BridgeGroup) -> Option<MacChangeRing>,
        flows_added: impl Fn(&str) -> u64,
    ) {
        for (name, bridge) in &self.bridges {
            bridge.setup.send_if_modified(|setup| {
                let can_write = can_write(name);
                let mac_change_ring = mac_change_ring(&setup.group);
                let flows_added = flows_added(name);
                let has_changed = setup.can_write != can_write
                    || setup.mac_change_ring != mac_change_ring
                    || setup.flows_added != flows_added;

                setup.can_write = can_write;
                setup.mac_change_ring = mac_change_ring;
                setup.flows_added = flows_added;
                has_changed
            });
        }
    }

    /// Sends a row event to the resolver for `target`, or to all resolvers if it is `None`. If a
    /// queue is full, the event is counted as dropped.
    pub(crate) fn send_row_event(&self, target: Option<&str>, event: RowEvent) {
        for (name, bridge) in &self.bridges {
            if target.is_some_and(|target| target != &**name) {
                continue;
            }
            if bridge.row_events.try_send(event).is_err() {
                bridge
                    .status
                    .send_modify(|status| status.dropped_row_events += 1);
            }
        }
    }

    /// Records for each resolver whether ovnkube-node's own flows already deliver requests for the
    /// node only to the source, even without steering.
    pub(crate) fn update_request_filtering(&self, managers: &Managers) {
        for (name, bridge) in &self.bridges {
            let manager_filters_requests = !managers
                .get(name)
                .is_some_and(ManagerBehaviours::relies_on_floods);
            bridge.setup.send_if_modified(|setup| {
                let has_changed = setup.manager_filters_requests != manager_filters_requests;
                setup.manager_filters_requests = manager_filters_requests;
                has_changed
            });
        }
    }

    /// Non-blocking version of [`next`](Self::next).
    pub(crate) fn try_next(&mut self) -> Option<ResolverEvent> {
        self.events.try_recv().ok()
    }

    /// Whether a resolver has sent an event, or has its turn to send one. The channel's slot goes to
    /// a waiting resolver as soon as it is free, even if that resolver's thread has not run yet.
    pub(crate) fn has_queued_report(&self) -> bool {
        self.event_sender.capacity() == 0
    }

    /// Returns `false` if the bridge's resolver has been disconnected for `OUTAGE_THRESHOLD`.
    /// Bridges without a resolver are considered connected.
    pub(crate) fn is_connected(&self, bridge: &str) -> bool {
        self.bridges
            .get(bridge)
            .is_none_or(|bridge| !bridge.status.borrow().is_down)
    }

    /// Returns the resolver status for each bridge.
    pub(crate) fn status(&self) -> BTreeMap<Arc<str>, Status> {
        self.bridges
            .iter()
            .map(|(name, bridge)| (Arc::clone(name), *bridge.status.borrow()))
            .collect()
    }

    /// Waits for a resolver's report, or for the start or end of an OpenFlow outage. Cancel-safe.
    pub(crate) async fn next(&mut self) -> ResolverEvent {
        loop {
            tokio::select! {
                Some(event) = self.events.recv() => return event,
                Some(Err(error)) = self.tasks.join_next() => propagate_panic(error),
            }
        }
    }

    /// Releases the leases and finishes serving in-flight requests.
    pub(crate) async fn stop(&mut self) {
        // Dropping the handles makes the tasks stop.
        self.bridges.clear();
        self.events.close();
        let join_all = async { while self.tasks.join_next().await.is_some() {} };
        // A timeout is harmless, because the leases expire anyway.
        let _ = timeout(STOP_TIMEOUT, join_all).await;
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;

    #[tokio::test]
    async fn report_counts_as_queued_before_its_resolver_has_run_again() {
        let mut resolvers = Resolvers::start(&Switch::new("unused")).unwrap();
        let sender = resolvers.event_sender.clone();
        assert!(!resolvers.has_queued_report());

        sender.try_send(ResolverEvent::ConnectionChanged).unwrap();
        let mut reservation = pin!(sender.reserve_owned());
        let mut context = Context::from_waker(Waker::noop());
        assert!(reservation.as_mut().poll(&mut context).is_pending());

        assert!(resolvers.try_next().is_some());
        assert!(resolvers.try_next().is_none());
        assert!(resolvers.has_queued_report());
    }
}
