//! Warnings about invalid or conflicting Node and UplinkState objects, raised while computing
//! static bindings.

use std::{net::IpAddr, sync::Arc};

use crate::model::nodes::Problem;

/// A problem with Node or UplinkState objects that an operator should check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Warning {
    /// A node's MAC is not known.
    #[error("node {node}: {problem}; existing bindings are unchanged")]
    NodeUntold {
        /// The node's name, plus the UplinkState name if the MAC is read from one.
        node: Arc<str>,
        /// Why the MAC is not known.
        problem: Problem,
    },
    /// Part of a node's object was ignored.
    #[error("node {node}: {problem}; this part is ignored")]
    NodeProblem {
        /// The node's name, plus the UplinkState name if the problem is in one.
        node: Arc<str>,
        /// What is wrong with that part.
        problem: Problem,
    },
    /// Several nodes report one address with different MACs.
    #[error(
        "nodes {} report different MACs for {ip}; existing bindings are unchanged",
        neighsteer_contract::words::names(nodes)
    )]
    Conflict {
        /// The address.
        ip: IpAddr,
        /// The nodes.
        nodes: Vec<Arc<str>>,
    },
    /// A node has one of the gateway's masquerade addresses.
    #[error(
        "node {node} has {ip}, which is a masquerade address of the gateway, so that address \
         is not bound"
    )]
    InMasquerade {
        /// The address.
        ip: IpAddr,
        /// The node.
        node: Arc<str>,
    },
    /// A node reports a local address, a reserved subnet address, or the local bridge's MAC.
    #[error(
        "the agent does not bind {ip} for node {node}: either the address is reserved or \
         belongs to this node, or {node} has the same MAC as this node's bridge"
    )]
    Unusable {
        /// The address.
        ip: IpAddr,
        /// The node.
        node: Arc<str>,
    },
    /// A node reports an address that is a local next hop.
    #[error(
        "node {node} has {ip}, which is a next hop of this node, so the address is mirrored like \
         any other neighbour instead of getting a static binding"
    )]
    NextHop {
        /// The address.
        ip: IpAddr,
        /// The node.
        node: Arc<str>,
    },
    /// Several nodes report this node's chassis.
    #[error(
        "nodes {} report the chassis of this node; assuming that this node is {chosen}",
        neighsteer_contract::words::names(nodes)
    )]
    SameChassis {
        /// The nodes.
        nodes: Vec<Arc<str>>,
        /// The node that was selected as the local node.
        chosen: Arc<str>,
    },
    /// The local node was not found in the inventory.
    #[error(
        "no node has this chassis in k8s.ovn.org/node-chassis-id, and --node-name does not match \
         any node"
    )]
    OwnNodeUnknown,
    /// The local UplinkState objects do not identify exactly one uplink for a bridge.
    #[error(
        "{count} uplinks on this node refer to bridge {bridge} (expected exactly one), so the \
         agent cannot determine which nodes are on its network"
    )]
    UplinkUnknown {
        /// The bridge.
        bridge: Arc<str>,
        /// The number of uplinks that refer to the bridge.
        count: usize,
    },
}

impl Warning {
    /// Whether the agent cannot tell which objects describe its own node. Any other warning is a flaw
    /// of an object, which every agent of the cluster finds.
    #[must_use]
    pub const fn is_about_own_identity(&self) -> bool {
        matches!(
            self,
            Self::SameChassis { .. } | Self::OwnNodeUnknown | Self::UplinkUnknown { .. }
        )
    }

    /// Returns a short identifier for use in logs.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NodeUntold { .. } => "node_untold",
            Self::NodeProblem { .. } => "node_problem",
            Self::Conflict { .. } => "conflict",
            Self::InMasquerade { .. } => "in_masquerade",
            Self::Unusable { .. } => "unusable",
            Self::NextHop { .. } => "next_hop",
            Self::SameChassis { .. } => "same_chassis",
            Self::OwnNodeUnknown => "own_node_unknown",
            Self::UplinkUnknown { .. } => "uplink_unknown",
        }
    }
}
