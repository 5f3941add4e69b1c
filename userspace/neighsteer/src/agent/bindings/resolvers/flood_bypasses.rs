//! Installs bypass flows so that a follower flooding neighbour solicitations can't fill the
//! resolver's queue.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::steering::plan::{BYPASS_TIMEOUT, flood_bypass};
use tokio::{task::JoinSet, time::Instant};

use crate::agent::{errors::format_error_chain, tasks::propagate_panic};

/// While a flood continues, its bypass flow is refreshed halfway through the timeout.
const REWRITE_AFTER: Duration = Duration::from_secs(BYPASS_TIMEOUT as u64 / 2);

/// Tracks the bypass flows on one bridge.
#[derive(Debug)]
pub(super) struct Bypasses {
    switch: Switch,
    bridge: Arc<str>,
    last_write: BTreeMap<OfPort, Instant>,
    writes: JoinSet<()>,
}

impl Bypasses {
    pub(super) fn new(switch: &Switch, bridge: &Arc<str>) -> Self {
        Self {
            switch: switch.clone().with_lasting_flows(|_| BYPASS_TIMEOUT),
            bridge: Arc::clone(bridge),
            last_write: BTreeMap::new(),
            writes: JoinSet::new(),
        }
    }

    /// Installs a bypass for a flooding port in the background, unless one was installed recently.
    pub(super) fn add(&mut self, port: OfPort) {
        if self
            .last_write
            .get(&port)
            .is_some_and(|at| at.elapsed() < REWRITE_AFTER)
        {
            return;
        }
        self.last_write.retain(|_, at| at.elapsed() < REWRITE_AFTER);
        self.last_write.insert(port, Instant::now());
        while let Some(result) = self.writes.try_join_next() {
            result.unwrap_or_else(propagate_panic);
        }
        let switch = self.switch.clone();
        let bridge = Arc::clone(&self.bridge);
        tracing::info!(%bridge, %port, "a gateway router is flooding neighbour solicitations: its requests bypass the resolver's queue");
        self.writes.spawn(async move {
            if let Err(error) = switch.add_flows(&bridge, &[flood_bypass(port)]).await {
                tracing::warn!(%bridge, %port, error = %format_error_chain(&error), "cannot write the bypass for a flood; other followers' requests may be lost");
            }
        });
    }

    /// Clears all bypass state. Called when the bypasses have disappeared along with the resolver
    /// lease or our other flows.
    pub(super) fn clear(&mut self) {
        self.last_write.clear();
        self.writes.abort_all();
    }
}
