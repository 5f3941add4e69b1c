//! Which Node, EgressIP or service an address or a MAC belongs to.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

use serde::{Deserialize, Serialize};

use super::neighbors::Wanted;
use crate::{
    answers::Mac,
    api::objects::{EgressIp, Node, Service},
    text::Text,
};

/// The most owners that are kept of one address, and of each kind: any tenant can name it in a service.
const MAX_OWNERS: usize = 10;

/// An object that has an address or a MAC.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Owner {
    kind: &'static str,
    name: Text,
    /// What the address is for it.
    detail: Option<Text>,
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind, self.name)?;
        self.detail.iter().try_for_each(|it| write!(f, " ({it})"))
    }
}

/// The owners of some addresses and MACs.
#[derive(Debug, Default)]
pub(crate) struct Owners(BTreeMap<Wanted, BTreeSet<Owner>>);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Gateway {
    mac_address: Option<Mac>,
    ip_addresses: Vec<String>,
}

impl Owners {
    pub(crate) fn of(wanted: impl IntoIterator<Item = Wanted>) -> Self {
        Self(wanted.into_iter().map(|it| (it, BTreeSet::new())).collect())
    }

    pub(super) fn get(&self, wanted: Wanted) -> Vec<Owner> {
        self.0.get(&wanted).into_iter().flatten().cloned().collect()
    }

    pub(crate) fn add_node(&mut self, node: &Node) {
        let (name, annotations) = (&node.metadata.name, &node.metadata.annotations);
        let gateways: BTreeMap<String, Gateway> =
            serde_json::from_str(&annotations.gateway).unwrap_or_default();
        let cidrs: Vec<String> = serde_json::from_str(&annotations.host_cidrs).unwrap_or_default();
        let addresses = node.status.addresses.iter().map(|it| &it.address);
        let of_gateways = gateways.values().flat_map(|it| &it.ip_addresses);
        let addresses = addresses.chain(&cidrs).chain(of_gateways);
        let macs = gateways.values().filter_map(|it| it.mac_address);
        let macs = macs.map(Wanted::Mac);
        for wanted in addresses.filter_map(|it| address(it)).chain(macs) {
            self.add(wanted, "Node", name, None);
        }
    }

    pub(crate) fn add_egress_ip(&mut self, egress: &EgressIp) {
        for wanted in egress.spec.egress_ips.iter().filter_map(|it| address(it)) {
            let mut assignments = egress.status.items.iter().flatten();
            let detail = match assignments.find(|it| address(&it.egress_ip) == Some(wanted)) {
                Some(it) => format!("assigned to {}", it.node),
                None => "not assigned".to_owned(),
            };
            self.add(wanted, "EgressIP", &egress.metadata.name, Some(&detail));
        }
    }

    pub(crate) fn add_service(&mut self, service: &Service) {
        let name = format!("{}/{}", service.metadata.namespace, service.metadata.name);
        let (spec, ingress) = (&service.spec, &service.status.load_balancer.ingress);
        let addresses = (spec.cluster_ips.iter().map(|it| (it, "cluster IP")))
            .chain(spec.external_ips.iter().map(|it| (it, "external IP")))
            .chain(ingress.iter().map(|it| (&it.ip, "load balancer")));
        for (wanted, detail) in addresses.filter_map(|it| Some((address(it.0)?, it.1))) {
            self.add(wanted, "Service", &name, Some(detail));
        }
    }

    fn add(&mut self, wanted: Wanted, kind: &'static str, name: &str, detail: Option<&str>) {
        if let Some(owners) = self.0.get_mut(&wanted)
            && owners.iter().filter(|it| it.kind == kind).count() < MAX_OWNERS
        {
            let (name, detail) = (Text::new(name), detail.map(Text::new));
            owners.insert(Owner { kind, name, detail });
        }
    }
}

/// An address, with or without a prefix length.
fn address(text: &str) -> Option<Wanted> {
    let address = text.split('/').next()?.parse::<IpAddr>();
    address.ok().map(Wanted::Address)
}
