//! Builds an inventory of node addresses and shared MACs from Kubernetes objects. This module does
//! no I/O.
//!
//! A node with an invalid field is kept in the inventory, so that it isn't mistaken for a deleted
//! node, whose static bindings would be removed.

mod annotations;
mod json_fields;
pub mod manifest;
#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

pub use json_fields::ObjectError;
use neighsteer_common::ids::Mac;

use crate::model::prefix::Prefix;

/// The nodes and uplinks of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The Node objects, by name.
    pub nodes: BTreeMap<Arc<str>, Node>,
    /// UplinkState objects, keyed by name. Names are opaque; the uplink and node are identified by
    /// `spec` (OKEP-6019).
    pub uplinks: BTreeMap<Arc<str>, UplinkState>,
}

/// The fields of a Kubernetes Node that the agent uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The `k8s.ovn.org/node-chassis-id` annotation, which matches `external_ids:system-id` in that
    /// node's Open_vSwitch table.
    pub chassis: Option<Arc<str>>,
    /// `InternalIP` entries in `status.addresses` that are also gateway addresses. If `gateway` is
    /// an error, this holds the first eight entries instead.
    pub internal_ips: BTreeSet<IpAddr>,
    /// The default network's gateway, from `k8s.ovn.org/l3-gateway-config`.
    pub gateway: Result<Gateway, Problem>,
    /// Next hops for all networks, from `k8s.ovn.org/l3-gateway-config`.
    pub next_hops: BTreeSet<IpAddr>,
    /// The host's IPv4 address when the gateway runs on a DPU, from
    /// `k8s.ovn.org/primary-dpu-host-addr`. Any IPv6 address is ignored.
    pub dpu_host: Option<Prefix>,
    /// Masquerade subnets, from `k8s.ovn.org/node-masquerade-subnet`.
    pub masquerade: Vec<Prefix>,
    /// Errors for skipped fields and entries, excluding the one stored in `gateway`.
    pub problems: Vec<Problem>,
}

/// A node's MAC and addresses on the default bridge, from `k8s.ovn.org/l3-gateway-config`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gateway {
    /// The MAC shared by the host and all its gateway routers.
    pub mac: Mac,
    /// The node's external addresses, with prefix lengths.
    pub networks: Vec<Prefix>,
}

/// The state of an uplink on one node (`UplinkState` in `k8s.ovn.org/v1alpha1`).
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
    /// Errors for skipped fields and entries, excluding the one stored in `mac`.
    pub problems: Vec<Problem>,
}

/// A non-fatal error that caused part of an object to be skipped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Problem {
    /// A missing annotation or field.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// The gateway is disabled, meaning `mode` is empty or missing in
    /// `k8s.ovn.org/l3-gateway-config`.
    #[error("its gateway is disabled")]
    GatewayDisabled,
    /// A malformed annotation or field.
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
