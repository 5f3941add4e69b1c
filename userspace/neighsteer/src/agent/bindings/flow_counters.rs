//! Reads the counters of OVN's flows for `MAC_Binding` rows. They show the mirrors which rows packets use.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::task::JoinSet;

use super::mirrors::Mirrors;
use crate::{
    agent::{errors::chain, tasks::pass_on_panic},
    mirror::BindingFlows,
    openflow::{Cookie, Switch, SwitchError},
};

/// The least time between two readings. The pause after a slow reading is as long as that reading.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// This many failed readings in a row are logged. A restart of ovs-vswitchd causes fewer.
const LOGGED_FAILURES: u32 = 3;

/// Runs one reading at a time, for the mirrors of all bridges.
#[derive(Debug)]
pub(crate) struct FlowCounters {
    switch: Switch,
    task: JoinSet<Result<Option<BindingFlows>, SwitchError>>,
    started: Instant,
    pause_until: Instant,
    failures: u32,
}

impl FlowCounters {
    pub(crate) fn new(switch: Switch) -> Self {
        let now = Instant::now();
        Self {
            switch,
            task: JoinSet::new(),
            started: now,
            pause_until: now,
            failures: 0,
        }
    }

    /// When [`pump`](Self::pump) is due.
    pub(crate) fn next_deadline(&self, mirrors: &Mirrors) -> Option<Instant> {
        let due = mirrors.next_reading().filter(|_| self.task.is_empty())?;
        Some(due.max(self.pause_until))
    }

    /// Starts a reading of the integration bridge, if one is due.
    pub(crate) fn pump(&mut self, mirrors: &mut Mirrors, bridge: impl FnOnce() -> Arc<str>) {
        let now = Instant::now();
        if self.next_deadline(mirrors).is_some_and(|due| due <= now) {
            self.started = now;
            self.task
                .spawn(read(self.switch.clone(), bridge(), mirrors.start_reading()));
        }
    }

    /// Waits until a reading ends; `None` if it has found nothing. Cancel-safe.
    pub(crate) async fn finished(&mut self) -> Option<BindingFlows> {
        let Some(ended) = self.task.join_next().await else {
            return std::future::pending().await;
        };
        self.pause_until = Instant::now() + MIN_PAUSE.max(self.started.elapsed());
        match ended.map_err(pass_on_panic).ok()? {
            Ok(flows) => {
                self.failures = 0;
                flows
            }
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                if self.failures == LOGGED_FAILURES {
                    tracing::warn!(error = %chain(&error), "cannot read which MAC bindings are in use, so OVN may probe unused copies");
                }
                None
            }
        }
    }
}

/// Reads the counters; `None` if ovn-controller has added no flows for any of the rows with these cookies.
async fn read(
    switch: Switch,
    bridge: Arc<str>,
    cookies: Vec<Cookie>,
) -> Result<Option<BindingFlows>, SwitchError> {
    for cookie in cookies {
        if let Some(table) = BindingFlows::table(&switch.dump_flows(&bridge, Some(cookie)).await?) {
            let counters = switch.flow_counters(&bridge, table).await?;
            return Ok(Some(BindingFlows::new(&counters)));
        }
    }
    Ok(None)
}
