//! The cluster's nodes as Kubernetes describes them: their addresses and their shared MACs. Pure: objects in,
//! inventory out.
//!
//! A node with an unreadable field stays in the inventory with its other fields: the plan does not treat it
//! as a node that is gone.

mod annotations;
mod json_fields;
pub mod manifest;
#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

pub use json_fields::ObjectError;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{ids::Mac, model::prefix::Prefix};

/// The nodes and uplinks of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The Node objects, by name.
    pub nodes: BTreeMap<Arc<str>, Node>,
    /// The UplinkState objects, by name. The name has no meaning: `spec` identifies the uplink and
    /// the node (OKEP-6019).
    pub uplinks: BTreeMap<Arc<str>, UplinkState>,
}

/// The fields of a Kubernetes Node that the agent uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The annotation `k8s.ovn.org/node-chassis-id`: Open_vSwitch's `external_ids:system-id` there.
    pub chassis: Option<Arc<str>>,
    /// The `InternalIP` entries of `status.addresses` that the gateway has too. If `gateway` is an error, the first
    /// eight `InternalIP` entries.
    pub internal_ips: BTreeSet<IpAddr>,
    /// The default network's gateway, from the annotation `k8s.ovn.org/l3-gateway-config`.
    pub gateway: Result<Gateway, Problem>,
    /// The next hops of all networks, from the annotation `k8s.ovn.org/l3-gateway-config`.
    pub next_hops: BTreeSet<IpAddr>,
    /// The host's IPv4 address, if its gateway is on a DPU: from the annotation
    /// `k8s.ovn.org/primary-dpu-host-addr`, whose IPv6 address is ignored.
    pub dpu_host: Option<Prefix>,
    /// The gateway's masquerade subnets: the annotation `k8s.ovn.org/node-masquerade-subnet`.
    pub masquerade: Vec<Prefix>,
    /// Problems with fields and entries that were left out, apart from the error in `gateway`.
    pub problems: Vec<Problem>,
}

/// A node's own MAC and addresses on the default network's bridge, from `k8s.ovn.org/l3-gateway-config`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    /// The MAC that the host and every gateway router of the node share.
    pub mac: Mac,
    /// The node's addresses on the external network, with its prefix lengths.
    pub networks: Vec<Prefix>,
}

/// An UplinkState (`k8s.ovn.org/v1alpha1`): an uplink as one node has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UplinkState {
    /// `spec.uplinkName`.
    pub uplink: Arc<str>,
    /// `spec.nodeName`.
    pub node: Arc<str>,
    /// `status.ovsBridge.name`, once it is known.
    pub bridge: Option<Arc<str>>,
    /// `status.macAddress`.
    pub mac: Result<Mac, Problem>,
    /// `status.ipAddresses`.
    pub addresses: Vec<Prefix>,
    /// `status.defaultGateways`.
    pub next_hops: BTreeSet<IpAddr>,
    /// Problems with fields and entries that were left out, apart from the error in `mac`.
    pub problems: Vec<Problem>,
}

/// Why a part of an object is left out.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Problem {
    /// A missing annotation or field.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// `mode` in `k8s.ovn.org/l3-gateway-config` is empty or missing: the node has no gateway.
    #[error("its gateway is disabled")]
    GatewayDisabled,
    /// An unreadable annotation or field.
    #[error("{what} cannot be read: {problem}")]
    Unreadable {
        /// The annotation or field.
        what: &'static str,
        /// What is wrong with the annotation or field.
        problem: String,
    },
    /// A node's MAC is zero or multicast.
    #[error("{0} cannot be the MAC of a node")]
    UnusableMac(Mac),
    /// Any other problem, such as a list with too many entries.
    #[error("{0}")]
    Other(String),
}
