//! Reads on request whether ovnkube drops its own announcements on a bridge.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use neighsteer_openflow::{
    matching::{Match, Protocol},
    switch::Switch,
};
use neighsteer_ovn::{
    base::time::Millis, healing::drops_announcements, model::topology::BridgeGroup,
};
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

use crate::agent::{clock::Clock, errors::format_error_chain};

/// The shortest pause after reading the flows.
const PAUSE: Duration = Duration::from_millis(100);

/// Dropping this ends the task that reads the flows.
#[derive(Debug)]
pub(super) struct DropFlow {
    requests: mpsc::Sender<BridgeGroup>,
    results: mpsc::Receiver<(Millis, bool)>,
    is_pending: bool,
    /// The last result, and when its read began.
    latest: Option<(Millis, bool)>,
}

impl DropFlow {
    pub(super) fn start(switch: Switch, clock: Clock, tasks: &mut JoinSet<()>) -> Self {
        let (requests, mut groups) = mpsc::channel::<BridgeGroup>(1);
        let (result_sender, results) = mpsc::channel(1);
        tasks.spawn(async move {
            while let Some(group) = groups.recv().await {
                let started_at = clock.now().at;
                let drops = read(&switch, &group).await;
                if result_sender.send((started_at, drops)).await.is_err() {
                    return;
                }
                sleep(PAUSE).await;
            }
        });
        Self {
            requests,
            results,
            is_pending: false,
            latest: None,
        }
    }

    /// Starts a read, unless one is pending.
    pub(super) fn request(&mut self, group: &BridgeGroup) {
        if !self.is_pending {
            self.is_pending = self.requests.try_send(group.clone()).is_ok();
        }
    }

    /// Returns whether a new result has arrived. If not, its arrival wakes the caller.
    pub(super) fn receive(&mut self, context: &mut Context<'_>) -> bool {
        let Poll::Ready(Some(result)) = self.results.poll_recv(context) else {
            return false;
        };
        self.latest = Some(result);
        self.is_pending = false;
        true
    }

    /// Returns the last result, if its read began at `since` or later.
    pub(super) fn read_since(&self, since: Millis) -> Option<bool> {
        let (at, drops) = self.latest?;
        (at >= since).then_some(drops)
    }
}

/// Flows that cannot be read count as a drop.
async fn read(switch: &Switch, group: &BridgeGroup) -> bool {
    let arp = Match {
        protocol: Some(Protocol::Arp),
        ..Match::default()
    };
    match switch.dump_flows_matching(&group.bridge, &arp).await {
        Ok(flows) => flows
            .iter()
            .any(|installed| drops_announcements(&installed.flow, group)),
        Err(error) => {
            tracing::debug!(bridge = %group.bridge, error = %format_error_chain(&error), "delaying announcements until the flows can be read");
            true
        }
    }
}
