//! Cleans up the bridges when the agent shuts down without a successor.

use std::time::Duration;

use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::steering::plan::BridgePlan;
use tokio::time::{Instant, timeout_at};

use super::reconcile::Bridge;
use crate::agent::{
    errors::format_error_chain,
    model::{Desired, DesiredBridge},
    state::{BridgeState, StateFile},
};

/// Overall timeout across all bridges. The Helm chart sets a 10 s termination grace period.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Removes our flows and flags, as pausing does. Nothing is removed with `--flows complete`,
/// because the bridge has no other flows.
///
/// Only call this after the per-bridge tasks have exited.
pub(crate) async fn release_bridges(bridges: &Desired, switch: &Switch, state: &StateFile) {
    let deadline = Instant::now() + TIMEOUT;
    for (name, desired) in bridges {
        // Check the record too: after a pause, it still lists any flags that we failed to remove.
        let is_clean = desired.plan.is_empty() && state.bridge(name) == BridgeState::default();
        let owns_all_flows = desired.is_complete_mode;
        if owns_all_flows || is_clean {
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
            Ok(Err(error)) => format_error_chain(&*error),
            Err(_) => "ovs-vswitchd did not respond in time".to_owned(),
        };
        tracing::warn!(
            bridge = %name,
            %error,
            "no-flood flags and fallback flows may remain; `neighsteer cleanup` removes them"
        );
    }
}
