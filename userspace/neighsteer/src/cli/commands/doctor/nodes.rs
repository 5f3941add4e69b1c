//! Checks that the Node and UplinkState objects are readable and usable, as part of `doctor`.

use neighsteer_contract::words::count;
use neighsteer_ovn::{
    mirroring::statics::{self, OwnNode, Warning},
    model::prefix::Prefix,
};
use neighsteer_sources::SourceConfig;

use super::report::Report;
use crate::{
    agent::{
        bindings::node_ips::ADD_OWN_NODE, config::NodeConfig, errors::format_error_chain,
        model::Model,
    },
    cli::client::node_objects::read_inventory,
};

/// Checks the Node and `UplinkState` objects from `--nodes`, and returns the masquerade subnets
/// from the local Node object.
///
/// Returns `None` if `--nodes` is unset, `model` is `None`, or the object is missing or unreadable.
pub(super) async fn check(
    report: &mut Report,
    config: &NodeConfig,
    model: Option<&Model>,
) -> Option<Vec<Prefix>> {
    let source = config.source.clone()?;
    let advice = match &source {
        SourceConfig::Files(_) => {
            "correct --nodes: the agent must be able to read every manifest there"
        }
        SourceConfig::Kubernetes { .. } => {
            "check --kubeconfig, and that the account may list nodes and uplinkstates"
        }
    };
    let (inventory, skipped_objects) = match read_inventory(source).await {
        Ok(inventory) => inventory,
        Err(error) => {
            report.error("nodes", format_error_chain(error.as_ref()), advice);
            return None;
        }
    };
    let nodes = count(inventory.nodes.len(), "node");
    let uplinks = count(inventory.uplinks.len(), "UplinkState");
    report.ok("nodes", format!("read {nodes} and {uplinks}"));
    for warning in skipped_objects {
        report.warn(
            "nodes",
            warning,
            "correct it, or remove it if it is not needed",
        );
    }

    // Plan the static bindings for node IPs, only to collect the warnings.
    let model = model?;
    let local_node = OwnNode {
        name: model.node_name(config.name.as_deref()),
        masquerade: &config.settings.masquerade,
    };
    let static_bindings = statics::wanted(
        Some(&inventory),
        model.local_routers(),
        model.topology(),
        local_node,
    );
    for warning in static_bindings
        .into_iter()
        .flat_map(|bindings| bindings.warnings)
    {
        let advice = match &warning {
            Warning::OwnNodeUnknown => {
                let chassis = model.topology().chassis.as_deref().unwrap_or_default();
                format!("{ADD_OWN_NODE}; this chassis is {chassis}")
            }
            _ => "correct the object that it names".to_owned(),
        };
        report.warn("nodes", warning, advice);
    }
    let local_name = statics::own_node(&inventory, model.topology(), local_node.name)?;
    Some(inventory.nodes.get(local_name)?.masquerade.clone())
}
