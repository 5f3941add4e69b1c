//! Command-line flags for discovering other cluster nodes and creating static bindings for them.

use std::path::PathBuf;

use clap::builder::RangedU64ValueParser as Ranged;
use neighsteer_ovn::{
    mirroring::statics::{Settings, Strategy},
    model::{masquerade::Masquerade, prefix::Prefix},
};
use neighsteer_sources::SourceConfig;

use super::values::{list_item, milliseconds};
use crate::agent::config::NodeConfig;

/// The flags for reading Node objects and for static bindings of node IPs.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Node IPs")]
pub(crate) struct NodeArgs {
    /// Where to read the other nodes' addresses and MACs: `kubernetes`, or a file or directory of
    /// manifests. They are in Node objects, or in UplinkState objects for a node's extra uplinks
    /// [default: none]
    #[arg(long, value_name = "kubernetes|PATH", env = "NEIGHSTEER_NODES")]
    nodes: Option<PathBuf>,
    /// The kubeconfig for the API server [default: the service account of the pod]
    #[arg(long, value_name = "FILE", env = "NEIGHSTEER_KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig [default: its current context]
    #[arg(
        long,
        env = "NEIGHSTEER_KUBE_CONTEXT",
        value_name = "NAME",
        requires = "kubeconfig"
    )]
    kube_context: Option<String>,
    /// The name of this node. Needed if no Node has this chassis in k8s.ovn.org/node-chassis-id
    /// [default: external_ids:host-k8s-nodename of Open vSwitch]
    #[arg(long, value_name = "NAME", env = "NEIGHSTEER_NODE_NAME")]
    node_name: Option<String>,
    /// How followers get the MACs of node IPs
    #[arg(
        long,
        value_enum,
        default_value_t = Strategy::Asked,
        value_name = "static|asked",
        env = "NEIGHSTEER_NODE_BINDINGS"
    )]
    node_bindings: Strategy,
    /// The maximum number of static bindings on OVN before 25.03. If more are needed, none are
    /// written, as with --node-bindings asked
    // On those versions, a northd iteration takes 4 s with 10,000 rows and 100 s with 50,000.
    #[arg(
        long,
        env = "NEIGHSTEER_NODE_STATIC_ROWS",
        value_name = "ROWS",
        default_value_t = 5_000,
        value_parser = Ranged::<usize>::new().range(0..=10_000_000)
    )]
    node_static_rows: usize,
    /// An additional masquerade subnet, such as one that the cluster used earlier. The node's own
    /// subnets and OVN-Kubernetes' defaults are always included. No address in these subnets gets a
    /// static binding. Repeatable
    #[arg(
        long,
        env = "NEIGHSTEER_MASQUERADE_SUBNET",
        value_delimiter = ',',
        value_parser = list_item::<Prefix>,
        value_name = "CIDR"
    )]
    masquerade_subnet: Vec<Prefix>,
    /// The debounce time for node changes. No change waits more than five times as long
    #[arg(
        long,
        env = "NEIGHSTEER_NODE_GATHER",
        value_name = "MS",
        default_value_t = 1_000,
        value_parser = milliseconds(10..=60_000)
    )]
    node_gather: u64,
}

impl NodeArgs {
    pub(super) fn config(&self) -> NodeConfig {
        let source = self.nodes.clone().map(|source| match source.to_str() {
            Some("kubernetes") => SourceConfig::Kubernetes {
                kubeconfig: self.kubeconfig.clone(),
                context: self.kube_context.clone().filter(|name| !name.is_empty()),
            },
            _ => SourceConfig::Files(source),
        });
        let debounce_ms = self.node_gather;
        let max_delay_ms = debounce_ms.saturating_mul(5);
        NodeConfig {
            source,
            name: self.node_name.clone().filter(|name| !name.is_empty()),
            bindings: self.node_bindings,
            static_rows: self.node_static_rows,
            settings: Settings {
                masquerade: Masquerade::new(self.masquerade_subnet.iter().copied()),
                debounce_ms,
                max_delay_ms,
                ..Settings::default()
            },
            keep_rows: false,
        }
    }
}
