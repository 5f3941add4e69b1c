//! What a cluster is made of.

use clap::Args;

use crate::lab::{Network, OvnVersion};

/// The only Pod object of a tenant, as namespace and name. The pod is on the last node.
pub(super) const POD: (&str, &str) = ("shop", "web");
/// The UDN of [`POD`]. Every node has a lab's pod in this UDN.
pub(super) const TENANT: Network = Network(1);

/// The number of nodes, the number of UDNs on each node, and the release of OVN.
#[derive(Debug, Args)]
pub(super) struct Shape {
    #[arg(long)]
    pub(super) nodes: u8,
    #[arg(long)]
    pub(super) udns: u16,
    #[arg(long)]
    pub(super) ovn: OvnVersion,
}
