//! Manages the shared lookup, which lets followers without their own row use the source's binding.
//! A background task maintains the flows on the integration bridge and reports which follower and
//! neighbour pairs need a row.

pub(crate) mod installed;
mod task;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::mirroring::shared_lookup::{Group, Groups, Status};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::timeout,
};

use self::task::Task;
use crate::agent::{clock::Clock, tasks::propagate_panic};

/// Releasing the bridges comes first and can take 5 s. The Helm chart's grace period is 10 s.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The lookup's meters pass about this many packet-ins in a burst.
const MAX_FIRST_PACKETS: usize = 1_024;

/// The external bridge and the neighbour of a follower's first packet through the lookup.
type FirstPacket = (Arc<str>, IpAddr);

/// The integration bridge and the groups to serve. `None` until the agent has determined which
/// bridges to steer.
type DesiredLookup = Option<(Arc<str>, Groups)>;

/// The state of the lookup, as published by the background task.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The external bridges whose followers use the lookup.
    pub(crate) active_bridges: BTreeSet<Arc<str>>,
    /// The status of all other bridges.
    pub(crate) inactive_status: Status,
    /// `(follower external port, neighbour)` pairs that need a row.
    pub(crate) needed_rows: Vec<(Arc<str>, IpAddr)>,
}

/// Handle to the lookup task. Dropping it leaves the flows in place until their lease expires, so
/// a handover causes no interruption.
#[derive(Debug)]
pub(crate) struct SharedLookup {
    desired: watch::Sender<DesiredLookup>,
    pub(crate) report: watch::Receiver<Report>,
    first_packets: mpsc::Receiver<FirstPacket>,
    task: JoinSet<()>,
}

impl SharedLookup {
    pub(crate) fn start(switch: Switch, clock: Clock) -> Self {
        let (desired, receiver) = watch::channel(None);
        let (sender, report) = watch::channel(Report::default());
        let (packet_sender, first_packets) = mpsc::channel(MAX_FIRST_PACKETS);
        let mut task = JoinSet::new();
        task.spawn(Task::new(switch, clock, receiver, sender, packet_sender).run());
        Self {
            desired,
            report,
            first_packets,
            task,
        }
    }

    pub(crate) fn set_groups(&self, integration_bridge: Arc<str>, groups: Groups) {
        let desired = Some((integration_bridge, groups));
        if *self.desired.borrow() != desired {
            self.desired.send_replace(desired);
        }
    }

    /// Calls `update` to modify each group's exceptions (addresses that don't use the source's
    /// binding) and muted followers (which send no packet-ins, as they have no room for more rows).
    pub(crate) fn update_groups(&self, update: impl Fn(&str, &mut Group)) {
        self.desired.send_if_modified(|desired| {
            let Some((_, groups)) = desired else {
                return false;
            };
            let mut has_changed = false;
            for (bridge, group) in groups {
                let old_exceptions = group.exceptions.clone();
                let old_muted = group.followers_without_packet_ins.clone();
                update(bridge, group);
                has_changed |= group.exceptions != old_exceptions
                    || group.followers_without_packet_ins != old_muted;
            }
            has_changed
        });
    }

    /// Stops the task, and deletes the flows and meters. Without an agent, nothing would repair a
    /// stale row of the source, and the lookup would give its MAC to every follower without a row.
    pub(crate) async fn remove(&mut self, switch: &Switch, integration_bridge: &str) {
        self.task.shutdown().await;
        let removal = task::uninstall(switch, integration_bridge);
        if timeout(STOP_TIMEOUT, removal).await.is_err() {
            tracing::warn!(
                "ovs-vswitchd did not respond in time; the shared lookup will stay until its lease \
                 expires"
            );
        }
    }

    /// Waits for first packets, or for a new report, in which case it returns none. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> Vec<FirstPacket> {
        let mut packets = Vec::new();
        let has_ended = tokio::select! {
            changed = self.report.changed() => changed.is_err(),
            count = self.first_packets.recv_many(&mut packets, MAX_FIRST_PACKETS) => count == 0,
        };
        if has_ended && let Some(Err(error)) = self.task.join_next().await {
            propagate_panic(error);
        }
        packets
    }
}
