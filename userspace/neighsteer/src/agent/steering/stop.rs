//! The last pass over the bridges, when the agent stops and no other takes over.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::reconcile::Bridge;
use crate::{
    agent::{
        errors::chain,
        model::{Desired, DesiredBridge},
        state::{BridgeState, StateFile},
    },
    openflow::Switch,
    plan::BridgePlan,
};

/// The timeout for all bridges together. The chart gives a pod 10 s to end.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Removes our flows and flags, as a pause does. With `--flows complete` all stays, because the bridge has no other
/// flows.
///
/// The bridges' tasks must have ended.
pub(crate) async fn release_bridges(all: &Desired, switch: &Switch, state: &StateFile) {
    let deadline = Instant::now() + TIMEOUT;
    for (name, desired) in all {
        // After a pause, flags are still on record if their removal has failed so far.
        let is_clean = desired.plan.is_empty() && state.bridge(name) == BridgeState::default();
        if desired.alone || is_clean {
            continue;
        }
        let unsteered = DesiredBridge {
            plan: BridgePlan {
                shares_no_flood: desired.plan.shares_no_flood,
                ..BridgePlan::empty(name)
            },
            ..desired.clone()
        };
        let bridge = Bridge {
            name,
            desired: &unsteered,
            switch,
            state,
        };
        let error = match timeout_at(deadline, bridge.converge()).await {
            Ok(Ok(_)) => continue,
            Ok(Err(error)) => chain(&*error),
            Err(_) => "ovs-vswitchd has not answered in time".to_owned(),
        };
        tracing::warn!(
            bridge = %name,
            %error,
            "no-flood flags and fallback flows may stay; `neighsteer cleanup` removes them"
        );
    }
}
