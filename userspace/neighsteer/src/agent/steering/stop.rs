//! The last pass over the bridges, when the agent stops and no other takes over.

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::reconcile::{Bridge, Purpose};
use crate::{
    agent::{
        errors::chain,
        model::Desired,
        state::{BridgeState, StateFile},
    },
    openflow::Switch,
};

/// The timeout for all bridges together. The chart gives a pod 10 s to end.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Ends the steering lease, and removes our flags and the flows that never expire. The steering
/// flows stay until they expire, so that followers beyond the resubmit limit resolve neighbours
/// during a restart. With `--flows complete` all stays, because the bridge has no other flows.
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
        let bridge = Bridge {
            name,
            desired,
            switch,
            state,
        };
        let pass = async {
            bridge
                .apply(&bridge.compare_for(Purpose::Stop).await?)
                .await
        };
        let error = match timeout_at(deadline, pass).await {
            Ok(Ok(())) => continue,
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
