//! Whether the other nodes can be known, and what is wrong with some of them.

use super::report::Report;
use crate::{
    agent::{NodeConfig, chain, model::Model},
    cli::nodes::inventory,
    sources::SourceConfig,
    statics::{OwnNode, Warning, wanted},
};

/// Says nothing where no source is named.
pub(super) async fn check(report: &mut Report, config: &NodeConfig, model: Option<&Model>) {
    let Some(source) = config.source.clone() else {
        return;
    };
    let advice = match &source {
        SourceConfig::Files(_) => {
            "correct --nodes: the agent must be able to read every manifest there"
        }
        SourceConfig::Kubernetes { .. } => {
            "check --kubeconfig, and that the account may list nodes and uplinkstates"
        }
    };
    let inventory = match inventory(source).await {
        Ok(inventory) => inventory,
        Err(error) => return report.error("nodes", chain(error.as_ref()), advice),
    };
    let (nodes, uplinks) = (inventory.nodes.len(), inventory.uplinks.len());
    report.ok("nodes", format!("{nodes} nodes, {uplinks} UplinkStates"));
    let Some(model) = model else { return };
    let own = OwnNode {
        name: config.name.as_deref(),
        masquerade: &config.settings.masquerade,
    };
    let bindings = wanted(Some(&inventory), model.places(), model.topology(), own);
    for warning in bindings.into_iter().flat_map(|it| it.warnings) {
        let advice = match &warning {
            Warning::OwnNodeUnknown => {
                let chassis = model.topology().chassis.as_deref().unwrap_or_default();
                format!(
                    "add this node's Node with {chassis} in k8s.ovn.org/node-chassis-id, or use --node-name"
                )
            }
            _ => "correct the object that it names".to_owned(),
        };
        report.warn("nodes", warning, advice);
    }
}
