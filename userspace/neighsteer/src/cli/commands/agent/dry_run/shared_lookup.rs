//! Works out which shared lookup flows and meters the agent would add to or delete from the
//! integration bridge.
//!
//! The *shared lookup* lets every gateway router use the source router's MAC bindings through
//! OpenFlow, without needing rows of its own.

use neighsteer_ovn::{mirroring::shared_lookup, model::topology::BridgeGroup};

use super::{BridgeChanges, to_strings};
use crate::agent::{
    bindings::shared_lookup::installed::FlowsAndMeters, config::Config, errors::format_error_chain,
    model::Model,
};

/// Appends the shared lookup's flow and meter changes to `changes`, which describes the integration
/// bridge. `steered_groups` are the groups that the agent would steer.
pub(super) async fn add_changes(
    config: &Config,
    model: &Model,
    steered_groups: impl Iterator<Item = &BridgeGroup>,
    changes: &mut BridgeChanges,
) -> anyhow::Result<()> {
    let switch = config.switch();
    let lookup_groups = steered_groups
        .filter(|group| !group.followers.is_empty() && config.lookup_disabled_reason().is_none());
    let mut groups = shared_lookup::groups(lookup_groups, model.rows());
    for group in groups.values_mut() {
        group.exceptions = config.node_addresses.iter().map(|ip| (*ip, None)).collect();
    }

    let installed = FlowsAndMeters::installed(&switch, &changes.bridge).await?;
    let mut planned = FlowsAndMeters::default();
    if !groups.is_empty() {
        match FlowsAndMeters::planned(&switch, &changes.bridge, &groups).await {
            Ok(parts) => planned = parts,
            Err(error) => {
                tracing::warn!(error = %format_error_chain(&error), "the shared lookup would be unavailable")
            }
        }
    }

    let add = planned.without(&installed);
    let delete = installed.without(&planned);
    changes.add_flows.extend(to_strings(&add.flows));
    changes.add_meters.extend(add.meters);
    changes.delete_flows.extend(to_strings(&delete.flows));
    changes.delete_meters.extend(delete.meters);
    Ok(())
}
