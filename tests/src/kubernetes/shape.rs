//! Defines the test cluster's size options and the tenant workload that runs on it.

use clap::Args;

use crate::lab::{Network, OvnVersion};

/// Identifies a Kubernetes Pod.
pub(super) struct PodName {
    pub(super) namespace: &'static str,
    pub(super) name: &'static str,
}

/// The name of the only tenant Pod object. It runs on the last node.
pub(super) const POD: PodName = PodName {
    namespace: "shop",
    name: "web",
};
/// The UDN that [`POD`] belongs to. Every node also has a simulated lab pod on this network.
pub(super) const TENANT: Network = Network(1);

/// The node count, UDNs per node and OVN release.
#[derive(Debug, Args)]
pub(super) struct ClusterSpec {
    #[arg(long)]
    pub(super) nodes: u8,
    #[arg(long)]
    pub(super) udns: u16,
    #[arg(long)]
    pub(super) ovn: OvnVersion,
}
