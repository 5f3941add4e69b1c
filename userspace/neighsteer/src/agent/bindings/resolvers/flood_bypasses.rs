//! Writes the flows that keep a follower's flood of NS out of the resolver's queue.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{task::JoinSet, time::Instant};

use crate::{
    agent::{errors::chain, tasks::pass_on_panic},
    ids::OfPort,
    openflow::Switch,
    plan::{BYPASS_TIMEOUT, flood_bypass},
};

/// While a flood lasts, its flow is written again after half of its timeout.
const REWRITE_AFTER: Duration = Duration::from_secs(BYPASS_TIMEOUT as u64 / 2);

/// The bypasses of one bridge.
#[derive(Debug)]
pub(super) struct Bypasses {
    switch: Switch,
    bridge: Arc<str>,
    written: BTreeMap<OfPort, Instant>,
    writes: JoinSet<()>,
}

impl Bypasses {
    pub(super) fn new(switch: &Switch, bridge: &Arc<str>) -> Self {
        Self {
            switch: switch.clone().with_lasting_flows(|_| BYPASS_TIMEOUT),
            bridge: Arc::clone(bridge),
            written: BTreeMap::new(),
            writes: JoinSet::new(),
        }
    }

    /// Starts writing the bypass for a port that floods, unless that has just been done.
    pub(super) fn add(&mut self, port: OfPort) {
        if self
            .written
            .get(&port)
            .is_some_and(|at| at.elapsed() < REWRITE_AFTER)
        {
            return;
        }
        self.written.retain(|_, at| at.elapsed() < REWRITE_AFTER);
        self.written.insert(port, Instant::now());
        while let Some(ended) = self.writes.try_join_next() {
            ended.unwrap_or_else(pass_on_panic);
        }
        let switch = self.switch.clone();
        let bridge = Arc::clone(&self.bridge);
        tracing::info!(%bridge, %port, "a gateway router floods NS: its requests bypass the resolver's queue");
        self.writes.spawn(async move {
            if let Err(error) = switch.add_flows(&bridge, &[flood_bypass(port)]).await {
                tracing::warn!(%bridge, %port, error = %chain(&error), "cannot write the bypass for a flood; other followers' requests may be lost");
            }
        });
    }

    /// Forgets all bypasses, because they have ended with the resolver's lease or with our other flows.
    pub(super) fn forget(&mut self) {
        self.written.clear();
        self.writes.abort_all();
    }
}
