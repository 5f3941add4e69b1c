//! Assembles each bridge's routers into a group and selects one of them as the source.
//!
//! The source is the one router that receives the bridge's ARP and NDP traffic. The others are
//! followers, which rely on its MAC bindings. An incumbent is a bridge's previous source.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;

use super::{
    BridgeGroup, GatewayRouter, HostQuery, Incumbents, OnLink, SkipReason, Skipped,
    build::{Builder, Member},
    choose_host::HostChoice,
    uplink,
};
use crate::model::{prefix::Prefix, static_route::Route, topology::host_endpoint::HostEndpoint};

impl Builder<'_> {
    pub(super) fn build_groups(
        &mut self,
        members: BTreeMap<Arc<str>, Vec<Member>>,
        incumbents: &Incumbents,
    ) -> Vec<BridgeGroup> {
        let mut groups = Vec::new();
        let mut default_bridges = BTreeSet::new();
        for (bridge, members) in members {
            let mut members = self.without_shared_ports(members);
            // The default network's router, if present, is now first.
            let is_default = members.first().is_some_and(Member::is_default);
            let incumbent_index = members
                .iter()
                .position(|member| incumbents.get(&bridge) == Some(&member.router.name));
            let source_index = if is_default {
                0
            } else {
                incumbent_index.unwrap_or(0)
            };
            let source = members.remove(source_index);

            if source.is_egress_gateway && !is_default {
                let reason = "the default network's gateway router has no usable port \
                    on this egress-gateway bridge, so nothing is steered";
                self.skip(&bridge, SkipReason::Other(reason.to_owned()));
                continue;
            }
            if let Some(default) = &self.skipped_default_router
                && !is_default
                && !source.has_dedicated_uplink
            {
                // If we steered to a different router, the default router would never receive
                // replies.
                let reason = format!(
                    "{default}, the default network's gateway router, is left out, so \
                     nothing is steered"
                );
                self.skip(&bridge, SkipReason::Other(reason));
                continue;
            }
            if is_default {
                default_bridges.insert(Arc::clone(&bridge));
            }
            match self.build_group(&bridge, source, members) {
                Ok(group) => groups.push(group),
                Err(reason) => self.skip(&bridge, reason),
            }
        }
        self.skip_unclaimed_patch_ports(&default_bridges);
        uplink::assign_interfaces(&mut groups);
        groups
    }

    /// Keeps only one router per patch port. Duplicates occur when routers share an external
    /// switch. The default network's router takes priority, followed by the others in name order.
    fn without_shared_ports(&mut self, mut members: Vec<Member>) -> Vec<Member> {
        // `false` sorts first, which puts the default network's router in front.
        members.sort_by_key(|member| !member.is_default());
        let mut owners = BTreeMap::new();
        members.retain(|member| {
            let router = &member.router;
            let owner = owners
                .entry(router.ofport)
                .or_insert_with(|| Arc::clone(&router.name));
            let owns_port = *owner == router.name;
            if !owns_port {
                let reason = format!("router {owner} uses the same patch port");
                self.skip(member.name(), SkipReason::Other(reason));
            }
            owns_port
        });
        members
    }

    /// Builds the group for `bridge`. Each of `others` becomes a follower or is skipped.
    fn build_group(
        &mut self,
        bridge: &Arc<str>,
        source: Member,
        others: Vec<Member>,
    ) -> Result<BridgeGroup, SkipReason> {
        let view = self
            .bridges
            .get(&**bridge)
            .ok_or_else(|| SkipReason::Other(format!("the bridge {bridge} does not exist")))?;
        let is_default = source.is_default();

        // Prefer the routers' MAC over the local port's. Routers keep their MAC when the bridge's
        // changes, and on a DPU they use the host's MAC instead.
        let is_valid_mac = |mac: &Mac| !mac.is_zero() && !mac.is_multicast();
        let unknown_mac_error =
            || SkipReason::Other("its Ethernet address is not known yet".to_owned());
        let router_mac = source.router.external_mac.filter(is_valid_mac);
        let local_port_mac = match self.dpu {
            Some(_) => None,
            None => Some(
                view.mac()
                    .filter(is_valid_mac)
                    .ok_or_else(unknown_mac_error)?,
            ),
        };
        let bridge_mac = router_mac
            .or(local_port_mac)
            .ok_or_else(unknown_mac_error)?;

        let choice = HostChoice {
            view,
            dpu: self.dpu,
            is_default,
            mac: bridge_mac,
            only_observes: self.only_observes,
        };
        let mut evidence = None;
        if let Some(answers) = self.host_answers
            && choice.needs_evidence()
        {
            let query = HostQuery {
                bridge: Arc::clone(bridge),
                mac: bridge_mac,
                vlan: source.vlan.unwrap_or(0),
            };
            evidence = Some(answers.get(&query).cloned().unwrap_or_default());
            self.host_queries.insert(query);
        }
        let (host, uplink) = choice.ports(evidence.as_ref())?;
        let (uplink, uplink_path) = uplink::resolve(self.rows, view, uplink)?;
        let datapath_type = Arc::clone(&view.bridge.datapath_type);

        // Secondary localnet ports only join the default network's group.
        let mut secondary = Vec::new();
        for (localnet, names) in &view.patches_by_localnet {
            if is_default && self.secondary_localnets.contains(localnet) {
                match view.patch_port(localnet) {
                    Ok(port) => secondary.push(port),
                    Err(reason) => {
                        if let Some(name) = names.first() {
                            self.skipped.insert(Skipped::new(name, reason));
                        }
                    }
                }
            }
        }
        secondary.sort_by_key(|port| port.ofport);
        let mut other_ports = match self.dpu {
            Some(_) => Vec::new(),
            None => view.other_ports(&uplink.name),
        };
        other_ports.retain(|port| Some(port) != host.representor());

        let followers = self.select_followers(&source, others);

        // On a DPU, the gateway is IPv4-only and uses the host's address.
        let mut node_addresses = node_addresses(&source);
        if let Some(dpu) = self.dpu {
            node_addresses.retain(IpAddr::is_ipv4);
            if is_default && let Some(address) = dpu.address {
                node_addresses = vec![address.into()];
            }
        }

        let external_ports = std::iter::once(&source.router)
            .chain(&followers)
            .map(|router| &*router.external_port)
            .collect();
        let on_link = OnLink::from_routes(
            source.networks.iter().copied(),
            self.routes_through(&external_ports),
        );
        let has_ipv6 = source.networks.iter().any(|net| net.address.is_ipv6());
        Ok(BridgeGroup {
            on_link: Arc::new(on_link),
            bridge: Arc::clone(bridge),
            bridge_mac,
            mismatched_host_mac: local_port_mac
                .filter(|mac| *mac != bridge_mac && host == HostEndpoint::Local),
            datapath_type,
            host,
            other_ports,
            is_egress_gateway: source.is_egress_gateway,
            uplink,
            uplink_path,
            secondary,
            gateway_vlan: source.vlan,
            ipv4: source.networks.iter().any(|net| net.address.is_ipv4()),
            ipv6: self.dpu.is_none() && has_ipv6,
            node_addresses,
            source: source.router,
            followers,
        })
    }

    /// Returns the UDN routers in `others` that are on the source's VLAN, and skips the rest.
    fn select_followers(&mut self, source: &Member, others: Vec<Member>) -> Vec<GatewayRouter> {
        let mut followers = Vec::with_capacity(others.len());
        for other in others {
            let reason = if other.is_default() {
                let source_name = &source.router.name;
                SkipReason::Other(format!(
                    "router {source_name} is already the default network's gateway router on this \
                     bridge"
                ))
            } else if other.vlan != source.vlan {
                let format_vlan =
                    |id: Option<u16>| id.map_or("no VLAN".into(), |id| format!("VLAN {id}"));
                let own_vlan = format_vlan(other.vlan);
                let source_vlan = format_vlan(source.vlan);
                SkipReason::NoFollower(format!(
                    "it uses {own_vlan}, but its bridge's source uses {source_vlan}"
                ))
            } else {
                followers.push(other.router);
                continue;
            };
            self.skip(other.name(), reason);
        }
        followers
    }

    /// Returns the routes whose output port is in `ports`.
    fn routes_through(&self, ports: &BTreeSet<&str>) -> impl Iterator<Item = Route> {
        self.rows
            .routes
            .values()
            .filter(|route| {
                let port = route.output_port.as_deref();
                port.is_some_and(|port| ports.contains(port))
            })
            .filter_map(Route::parse)
    }

    /// Records patch ports on mapped bridges as skipped if they don't belong to a gateway router.
    /// Secondary localnet ports on `default_bridges` are exempt.
    fn skip_unclaimed_patch_ports(&mut self, default_bridges: &BTreeSet<Arc<str>>) {
        for (bridge, view) in &self.bridges {
            for (localnet, names) in &view.patches_by_localnet {
                if self.claimed_localnets.contains(localnet) {
                    continue;
                }
                let reason = if !self.secondary_localnets.contains(localnet) {
                    format!(
                        "it is the patch port of {localnet}, which belongs to neither a gateway \
                         router nor a secondary localnet network"
                    )
                } else if !default_bridges.contains(*bridge) {
                    format!(
                        "it belongs to a secondary localnet network, but {bridge} is not the \
                         default network's bridge"
                    )
                } else {
                    continue;
                };
                let reason = SkipReason::Other(reason);
                let skipped = names.iter().map(|name| Skipped::new(name, reason.clone()));
                self.skipped.extend(skipped);
            }
        }
    }
}

impl Member {
    /// Whether this is the default network's router.
    const fn is_default(&self) -> bool {
        self.router.network.is_none()
    }

    /// Returns the name to report if this member is skipped. Egress-gateway members use the port
    /// name, since the router itself remains in its primary group.
    pub(super) fn name(&self) -> &str {
        if self.is_egress_gateway {
            &self.router.external_port
        } else {
            &self.router.name
        }
    }
}

/// Extracts the node's addresses from the source's external port.
///
/// UDN routers also have one masquerade address per family on that port, which must be filtered
/// out. We recognise it as a host prefix that either appears alongside a real subnet or is
/// link-local. The latter covers clouds where the node itself has a host prefix.
fn node_addresses(source: &Member) -> Vec<IpAddr> {
    let networks = &source.networks;
    let family_has_subnet = |prefix: &Prefix| {
        networks
            .iter()
            .filter(|other| !other.is_host())
            .any(|other| other.address.is_ipv4() == prefix.address.is_ipv4())
    };
    let is_link_local = |ip| matches!(ip, IpAddr::V4(ip) if ip.is_link_local());
    let is_masquerade = |network: &Prefix| {
        !source.is_default()
            && network.is_host()
            && (family_has_subnet(network) || is_link_local(network.address))
    };
    networks
        .iter()
        .filter(|network| !is_masquerade(network))
        .map(|network| network.address)
        .collect()
}
