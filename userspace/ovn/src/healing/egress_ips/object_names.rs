//! Finds the name of an address's EgressIP object on this node, because the API server cannot
//! search by address.
//!
//! For the default network, the SNAT rule has the name. For a UDN, a router policy has the name and
//! sets a packet mark, and a flow on the bridge translates packets with that mark to the address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_openflow::{
    flow::{Action, InstalledFlow},
    matching::Match,
};

use super::assignments::is_object_name;
use crate::model::{routes::Routing, topology::BridgeGroup};

/// Which EgressIP objects to request for an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectQuery {
    /// The object that ovnkube's rows name.
    Named(Arc<str>),
    /// The rows name no object, or several. An address that only the host has may be a VIP, or an
    /// EgressIP that has moved to another node.
    All,
}

/// The names of the EgressIP objects in the rows of one bridge's gateway routers.
#[derive(Clone, Debug, Default)]
pub struct ObjectNames {
    by_snat_address: BTreeMap<IpAddr, BTreeSet<Arc<str>>>,
    by_mark: BTreeMap<u32, Arc<str>>,
    snat_flows: Match,
}

impl ObjectNames {
    /// Collects the names.
    #[must_use]
    pub fn new(routing: &Routing, group: &BridgeGroup) -> Self {
        let routes = &routing.routes;
        let ports: BTreeMap<_, _> = group
            .routers()
            .map(|router| (&router.name, router.ofport))
            .collect();
        let mut names = Self::default();
        names.snat_flows.dl_src = Some(group.bridge_mac);
        for router in routes.routers.values() {
            let Some(&port) = ports.get(&router.name) else {
                continue;
            };
            for rule in routes.snat_of(router) {
                let of_address = names.by_snat_address.entry(rule.external_ip).or_default();
                of_address.extend(rule.egress_ip_object.clone());
            }
            let policies = routes.policies_of(router);
            for (mark, name) in policies.filter_map(|policy| policy.egress_ip_mark.clone()) {
                names.by_mark.insert(mark, name);
                // Each UDN's port has the flows of all marks, so one port's flows are enough.
                names.snat_flows.in_port = Some(port.into());
            }
        }
        names
    }

    /// Returns which flows [`Self::query`] needs for `ip`, if it needs any.
    #[must_use]
    pub fn needed_flows(&self, ip: IpAddr) -> Option<&Match> {
        (!self.by_snat_address.contains_key(&ip)).then_some(&self.snat_flows)
    }

    /// Returns the smallest request that tells whose `ip` is.
    #[must_use]
    pub fn query(&self, ip: IpAddr, flows: &[InstalledFlow]) -> ObjectQuery {
        let translates = |action: &Action| action.snat_address() == Some(ip);
        let of_flows = flows
            .iter()
            .filter(|installed| installed.flow.actions.iter().any(translates))
            .filter_map(|installed| self.by_mark.get(&installed.flow.matches.pkt_mark?));
        let of_rules = self.by_snat_address.get(&ip).into_iter().flatten();
        let mut names = of_rules.chain(of_flows).filter(|name| is_object_name(name));
        match names.next() {
            Some(name) if names.all(|other| other == name) => ObjectQuery::Named(Arc::clone(name)),
            _ => ObjectQuery::All,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_objects_are_requested_unless_the_rows_name_exactly_one() {
        let ip = IpAddr::from([10, 0, 0, 1]);
        let mut names = ObjectNames::default();
        assert_eq!(names.query(ip, &[]), ObjectQuery::All);
        names.by_snat_address.insert(ip, ["old".into()].into());
        assert_eq!(names.query(ip, &[]), ObjectQuery::Named("old".into()));
        names
            .by_snat_address
            .insert(ip, ["old".into(), "new".into()].into());
        assert_eq!(names.query(ip, &[]), ObjectQuery::All);
    }
}
