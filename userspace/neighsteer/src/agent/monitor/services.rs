//! Extracts Kubernetes service addresses from ovnkube-node's flows.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    sync::Arc,
};

use neighsteer_diagnosis::node_checks::Cost;
use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::steering::plan::ServiceScope;

use super::flow_check::dump;
use crate::agent::errors::format_error_chain;

/// The flows to dump for each bridge. A node can have thousands of services, so only bridges with
/// unanswered requests are included.
pub(super) type Scopes = BTreeMap<Arc<str>, ServiceScope>;

/// The external and load-balancer addresses of services, by bridge.
pub(super) type Addresses = BTreeMap<Arc<str>, BTreeSet<IpAddr>>;

/// Reads the service addresses for each bridge in `scopes`, skipping bridges that do not respond.
pub(super) async fn read(run_directory: &Path, scopes: Scopes, cost: &mut Cost) -> Addresses {
    let switch = Switch::new(run_directory);
    let mut addresses_by_bridge = Addresses::new();
    for (bridge, scope) in scopes {
        let matches = scope.matches().into_iter().flatten().collect();
        match dump(&switch, &bridge, matches, cost).await {
            Ok(flows) => {
                let addresses = flows
                    .iter()
                    .filter_map(|installed| scope.service_address(&installed.flow));
                addresses_by_bridge.insert(bridge, addresses.collect());
            }
            Err(error) => {
                tracing::debug!(%bridge, error = %format_error_chain(&*error), "cannot read the service addresses");
            }
        }
    }
    addresses_by_bridge
}
