//! What an agent would change on the integration bridge.

use neighsteer_ovn::shared_lookup;

use super::{BridgeChanges, to_strings};
use crate::{
    agent::{Config, bindings::shared_lookup::installed::Parts, chain, model::Model},
    topology::BridgeGroup,
};

/// Adds the shared lookup's flows and meters to the integration bridge's `changes`. `mirrored` has the groups that the
/// agent would steer.
pub(super) async fn add_changes(
    config: &Config,
    model: &Model,
    mirrored: impl Iterator<Item = &BridgeGroup>,
    changes: &mut BridgeChanges,
) -> anyhow::Result<()> {
    let switch = config.switch();
    let sharing =
        mirrored.filter(|group| !group.followers.is_empty() && config.lookup_is_off().is_none());
    let mut groups = shared_lookup::groups(sharing, model.rows());
    for group in groups.values_mut() {
        group.exceptions = config.node_addresses.iter().map(|ip| (*ip, None)).collect();
    }

    let installed = Parts::installed(&switch, &changes.bridge).await?;
    let mut planned = Parts::default();
    if !groups.is_empty() {
        match Parts::planned(&switch, &changes.bridge, &groups).await {
            Ok(parts) => planned = parts,
            Err(error) => {
                tracing::warn!(error = %chain(&error), "the shared lookup would be unavailable")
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
