//! Maps IP addresses and MACs to the Nodes, EgressIPs and services that own them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::{neighbors::AddressOrMac, text::Text};
use serde::{Deserialize, Serialize};

use crate::api::objects::{EgressIp, Node, Service};

/// Maximum number of owners per kind for one address. The cap is needed because any tenant can put
/// any address in a service.
const MAX_OWNERS: usize = 10;

/// A Kubernetes object that owns an address or MAC.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Owner {
    kind: &'static str,
    name: Text,
    /// The address type for a service (such as `external IP`) or the assignment for an `EgressIP`.
    /// `None` for a Node.
    detail: Option<Text>,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)?;
        if let Some(detail) = &self.detail {
            write!(f, " ({detail})")?;
        }
        Ok(())
    }
}

/// An owner index for the addresses and MACs passed to `new`. The `add_*` methods ignore anything
/// else.
#[derive(Debug, Default)]
pub(crate) struct Owners(BTreeMap<AddressOrMac, BTreeSet<Owner>>);

/// An entry in a Node's gateway configuration annotation.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Gateway {
    mac_address: Option<Mac>,
    ip_addresses: Vec<String>,
}

impl Owners {
    pub(crate) fn new(keys: impl IntoIterator<Item = AddressOrMac>) -> Self {
        Self(keys.into_iter().map(|key| (key, BTreeSet::new())).collect())
    }

    pub(super) fn get(&self, key: AddressOrMac) -> Vec<Owner> {
        self.0.get(&key).into_iter().flatten().cloned().collect()
    }

    pub(crate) fn add_node(&mut self, node: &Node) {
        let name = &node.metadata.name;
        let annotations = &node.metadata.annotations;
        let gateways: BTreeMap<String, Gateway> =
            serde_json::from_str(&annotations.gateway).unwrap_or_default();
        let cidrs: Vec<String> = serde_json::from_str(&annotations.host_cidrs).unwrap_or_default();
        let addresses = node.status.addresses.iter().map(|entry| &entry.address);
        let gateway_addresses = gateways.values().flat_map(|gateway| &gateway.ip_addresses);
        let addresses = addresses.chain(&cidrs).chain(gateway_addresses);
        let macs = gateways
            .values()
            .filter_map(|gateway| gateway.mac_address)
            .map(AddressOrMac::Mac);
        for key in addresses.filter_map(|text| parse_address(text)).chain(macs) {
            self.add(key, "Node", name, None);
        }
    }

    pub(crate) fn add_egress_ip(&mut self, egress: &EgressIp) {
        for key in egress
            .spec
            .egress_ips
            .iter()
            .filter_map(|text| parse_address(text))
        {
            let mut assignments = egress.status.items.iter().flatten();
            let detail = match assignments
                .find(|assignment| parse_address(&assignment.egress_ip) == Some(key))
            {
                Some(assignment) => format!("assigned to {}", assignment.node),
                None => "not assigned".to_owned(),
            };
            self.add(key, "EgressIP", &egress.metadata.name, Some(&detail));
        }
    }

    pub(crate) fn add_service(&mut self, service: &Service) {
        let name = format!("{}/{}", service.metadata.namespace, service.metadata.name);
        let spec = &service.spec;
        let ingress = &service.status.load_balancer.ingress;
        let addresses = spec
            .cluster_ips
            .iter()
            .map(|ip| (ip, "cluster IP"))
            .chain(spec.external_ips.iter().map(|ip| (ip, "external IP")))
            .chain(ingress.iter().map(|ingress| (&ingress.ip, "load balancer")));
        for (ip, detail) in addresses {
            if let Some(key) = parse_address(ip) {
                self.add(key, "Service", &name, Some(detail));
            }
        }
    }

    fn add(&mut self, key: AddressOrMac, kind: &'static str, name: &str, detail: Option<&str>) {
        if let Some(owners) = self.0.get_mut(&key)
            && owners.iter().filter(|owner| owner.kind == kind).count() < MAX_OWNERS
        {
            let name = Text::new(name);
            let detail = detail.map(Text::new);
            owners.insert(Owner { kind, name, detail });
        }
    }
}

/// Parses an IP address, with or without a prefix length.
fn parse_address(text: &str) -> Option<AddressOrMac> {
    let address = text.split('/').next()?.parse::<IpAddr>();
    address.ok().map(AddressOrMac::Address)
}
