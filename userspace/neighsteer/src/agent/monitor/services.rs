//! Reads the addresses of services from ovnkube-node's flows.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    sync::Arc,
};

use crate::{
    agent::errors::chain,
    openflow::{Switch, SwitchError},
    plan::ServiceScope,
};

/// The flows to read, by bridge. Only a bridge with unanswered requests is read: a node can have thousands of services.
pub(super) type Scopes = BTreeMap<Arc<str>, ServiceScope>;

/// The external and load-balancer addresses of services, by bridge.
pub(super) type Addresses = BTreeMap<Arc<str>, BTreeSet<IpAddr>>;

/// Reads the service addresses of the bridges in `scopes`. A bridge that does not answer is left out.
pub(super) async fn read(run_directory: &Path, scopes: Scopes) -> Addresses {
    let switch = Switch::new(run_directory);
    let mut found = Addresses::new();
    for (bridge, scope) in scopes {
        match addresses(&switch, &bridge, scope).await {
            Ok(addresses) => drop(found.insert(bridge, addresses)),
            Err(error) => {
                tracing::debug!(%bridge, error = %chain(&error), "addresses of services not read");
            }
        }
    }
    found
}

async fn addresses(
    switch: &Switch,
    bridge: &str,
    scope: ServiceScope,
) -> Result<BTreeSet<IpAddr>, SwitchError> {
    let mut addresses = BTreeSet::new();
    for matches in scope.matches().iter().flatten() {
        let flows = switch.dump_flows_matching(bridge, matches).await?;
        addresses.extend(
            flows
                .iter()
                .filter_map(|installed| scope.service_address(&installed.flow)),
        );
    }
    Ok(addresses)
}
