//! Computes the groups from the rows.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use super::{
    AgeThreshold, Dpu, GatewayRouter, Incumbents, SkipReason, Skipped, Topology,
    bridge_ports::BridgeView,
};
use crate::{
    model::{
        constants::{
            AGE_THRESHOLD_OPTION, EXTERNAL_PORT_PREFIX, GATEWAY_ROUTER_PREFIX, NETWORK_KEY,
            SYSTEM_ID_KEY,
        },
        prefix::Prefix,
        rows::{
            LogicalRouter, LogicalRouterPort, LogicalSwitch, LogicalSwitchPort, OpenVSwitch, Rows,
        },
    },
    ovsdb::Uuid,
};

/// A router's port on the egress-gateway bridge is named like its first external port, with this
/// prefix.
pub(super) const EGRESS_GATEWAY_PREFIX: &str = "exgw-";

/// Groups this node's gateway routers by bridge. The same rows give the same topology, whatever order they came in.
///
/// A group's source is the default network's router if that is on the bridge, else the former source in `incumbents` if
/// still in the group, else the first router by name. So a UDN that joins never changes the source.
#[must_use]
pub fn build(rows: &Rows, incumbents: &Incumbents) -> Topology {
    Builder::new(rows, None).build(incumbents)
}

/// Like [`build()`], but on a DPU, where the host is behind a representor.
#[must_use]
pub fn build_on_dpu(rows: &Rows, incumbents: &Incumbents, dpu: &Dpu) -> Topology {
    Builder::new(rows, Some(dpu)).build(incumbents)
}

/// Whether `ovn-bridge-mappings` names this bridge; false while `system-id` is not set. Only such a bridge gets a
/// group.
#[must_use]
pub fn is_mapped(rows: &Rows, bridge: &str) -> bool {
    mappings(rows).any(|pair| {
        pair.split_once(':')
            .is_some_and(|(_, mapped)| mapped == bridge)
    })
}

pub(super) fn chassis(rows: &Rows) -> Option<&Arc<str>> {
    let id = rows
        .open_vswitch
        .values()
        .find_map(|row| row.external_ids.get(SYSTEM_ID_KEY));
    id.filter(|id| !id.is_empty())
}

/// The `network:bridge` entries of `ovn-bridge-mappings-<chassis>` or, without that key, of
/// `ovn-bridge-mappings` (ovn-controller(8)).
fn mappings(rows: &Rows) -> impl Iterator<Item = &str> {
    let text = chassis(rows).and_then(|chassis| {
        let own = format!("ovn-bridge-mappings-{chassis}");
        rows.open_vswitch.values().find_map(|row| {
            let ids = &row.external_ids;
            ids.get(own.as_str())
                .or_else(|| ids.get("ovn-bridge-mappings"))
        })
    });
    let pairs = text.into_iter().flat_map(|text| text.split(','));
    pairs.map(str::trim).filter(|pair| !pair.is_empty())
}

/// A gateway router with the VLAN, addresses and kind of its external port, from which its `BridgeGroup` is built.
pub(super) struct Member {
    pub(super) router: GatewayRouter,
    pub(super) vlan: Option<u16>,
    /// Whether the router's network has an uplink of its own: its physical network has the same
    /// name (OKEP-6019). Its bridge is then not the default network's.
    pub(super) has_uplink: bool,
    /// Whether the router joins this group by its second external port, on the egress-gateway
    /// bridge.
    pub(super) is_egress_gateway: bool,
    pub(super) networks: Vec<Prefix>,
}

pub(super) struct Builder<'a> {
    pub(super) rows: &'a Rows,
    /// What is known of the host, if the agent runs on a DPU.
    pub(super) dpu: Option<&'a Dpu>,
    pub(super) skipped: BTreeSet<Skipped>,
    /// Bridges by physical network.
    pub(super) mappings: BTreeMap<&'a str, Arc<str>>,
    /// Mapped bridges by name.
    pub(super) bridges: BTreeMap<&'a str, BridgeView<'a>>,
    /// Logical switches, by the name of the router port that is connected to them.
    switches: HashMap<&'a str, &'a LogicalSwitch>,
    /// The localnet ports of secondary localnet networks.
    pub(super) secondary: BTreeSet<&'a str>,
    /// By `logical_port`: the datapath, and the router that northd made it for, if that is known.
    datapaths: HashMap<&'a str, (Uuid, Option<Uuid>)>,
    /// The localnet ports that a gateway router of this chassis leads to, even if that router is in
    /// no group.
    pub(super) claimed: BTreeSet<&'a str>,
    /// The name of the default network's gateway router, if it exists but was skipped.
    pub(super) default_left_out: Option<Arc<str>>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(rows: &'a Rows, dpu: Option<&'a Dpu>) -> Self {
        let mut switches = HashMap::new();
        let mut secondary = BTreeSet::new();
        for switch in rows.switches.values() {
            let topology = switch.external_ids.get("k8s.ovn.org/topology");
            let is_secondary = topology.is_some_and(|topology| &**topology == "localnet");
            let ports = switch.ports.iter();
            for port in ports.filter_map(|uuid| rows.switch_ports.get(uuid)) {
                match (&*port.kind, port.options.get("router-port")) {
                    ("router", Some(peer)) => {
                        switches.insert(&**peer, switch);
                    }
                    ("localnet", _) if is_secondary => {
                        secondary.insert(&*port.name);
                    }
                    _ => {}
                }
            }
        }

        let datapaths = rows.port_bindings.values().map(|binding| {
            let row = rows.datapath_bindings.get(&binding.datapath);
            let router = row.and_then(|row| row.router);
            (&*binding.logical_port, (binding.datapath, router))
        });
        Self {
            rows,
            dpu,
            skipped: BTreeSet::new(),
            mappings: BTreeMap::new(),
            bridges: BTreeMap::new(),
            switches,
            secondary,
            datapaths: datapaths.collect(),
            claimed: BTreeSet::new(),
            default_left_out: None,
        }
    }

    fn build(mut self, incumbents: &Incumbents) -> Topology {
        for ((table, uuid), error) in &self.rows.unreadable {
            let reason = format!("its {} row cannot be read: {error}", table.name());
            self.skip(&uuid.to_string(), SkipReason::Other(reason));
        }
        let chassis = chassis(self.rows).cloned();
        let groups = if let Some(chassis) = &chassis {
            self.read_mappings();
            let members = self.members(chassis);
            self.groups(members, incumbents)
        } else {
            let reason =
                "external_ids:system-id is not set: ovn-controller has no chassis name here";
            self.skip("Open_vSwitch", SkipReason::Other(reason.to_owned()));
            Vec::new()
        };
        let offload =
            |root: &OpenVSwitch| root.other_config.get("hw-offload") == Some(&"true".into());
        Topology {
            chassis,
            hardware_offload: self.rows.open_vswitch.values().any(offload),
            groups,
            skipped: self.skipped.into_iter().collect(),
        }
    }

    pub(super) fn skip(&mut self, object: &str, reason: SkipReason) {
        self.skipped.insert(Skipped::new(object, reason));
    }

    /// Fills `mappings` and `bridges`. If a physical network is mapped twice, the first bridge
    /// counts.
    pub(super) fn read_mappings(&mut self) {
        for pair in mappings(self.rows) {
            match pair.split_once(':') {
                Some((network, bridge)) if !network.is_empty() && !bridge.is_empty() => {
                    self.mappings
                        .entry(network)
                        .or_insert_with(|| bridge.into());
                }
                _ => {
                    let reason = format!("{pair:?} in ovn-bridge-mappings is not network:bridge");
                    self.skip("ovn-bridge-mappings", SkipReason::Other(reason));
                }
            }
        }
        let mapped: BTreeSet<&str> = self.mappings.values().map(|name| &**name).collect();
        let bridges = self.rows.bridges.values();
        let bridges = bridges.filter(|bridge| mapped.contains(&*bridge.name));
        let views = bridges.map(|bridge| (&*bridge.name, BridgeView::new(self.rows, bridge)));
        self.bridges = views.collect();
    }

    /// The usable gateway routers of this chassis by bridge, in order of their names.
    fn members(&mut self, chassis: &str) -> BTreeMap<Arc<str>, Vec<Member>> {
        let mut routers: Vec<(&Uuid, &LogicalRouter)> = self.rows.routers.iter().collect();
        routers.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        let mut members: BTreeMap<Arc<str>, Vec<Member>> = BTreeMap::new();
        let mut egress_gateway = Vec::new();
        for (row, router) in routers {
            // A router that is pinned to no chassis is a distributed one.
            let Some(pinned) = router.options.get("chassis") else {
                continue;
            };
            if **pinned != *chassis {
                let reason = SkipReason::OtherChassis(Arc::clone(pinned));
                self.skip(&router.name, reason);
                continue;
            }
            egress_gateway.extend(self.egress_gateway_member(*row, router));
            match self.member(*row, router, "") {
                Ok((bridge, member)) => members.entry(bridge).or_default().push(member),
                Err(reason) => {
                    if router.name.starts_with(GATEWAY_ROUTER_PREFIX)
                        && !router.external_ids.contains_key(NETWORK_KEY)
                    {
                        self.default_left_out = Some(Arc::clone(&router.name));
                    }
                    self.skip(&router.name, reason);
                }
            }
        }

        let main_bridges: BTreeSet<_> = members.keys().cloned().collect();
        for (bridge, member) in egress_gateway {
            if main_bridges.contains(&bridge) {
                let reason =
                    format!("its egress-gateway bridge {bridge} is also a router's main bridge");
                self.skip(member.name(), SkipReason::Other(reason));
            } else {
                members.entry(bridge).or_default().push(member);
            }
        }
        members
    }

    /// A router's egress-gateway bridge and its membership there, if it has a usable port on one. A
    /// DPU has no such bridge.
    fn egress_gateway_member(
        &mut self,
        row: Uuid,
        router: &'a LogicalRouter,
    ) -> Option<(Arc<str>, Member)> {
        if self.dpu.is_some() {
            return None;
        }
        let (_, port) = self.prefixed_port(router, EGRESS_GATEWAY_PREFIX).ok()?;
        match self.member(row, router, EGRESS_GATEWAY_PREFIX) {
            Ok(member) => Some(member),
            Err(reason) => {
                self.skip(&port.name, reason);
                None
            }
        }
    }

    /// Follows the port `<prefix>rtoe-<router>` to its bridge. Returns the bridge's name and the
    /// router as a member of its group.
    fn member(
        &mut self,
        row: Uuid,
        router: &'a LogicalRouter,
        prefix: &str,
    ) -> Result<(Arc<str>, Member), SkipReason> {
        let skip_because = |reason| Err(SkipReason::Other(reason));
        if !router.name.starts_with(GATEWAY_ROUTER_PREFIX) {
            return skip_because(
                "it is on this chassis and its name does not begin with GR_".to_owned(),
            );
        }
        let network = router.external_ids.get(NETWORK_KEY);
        let role = router.external_ids.get("k8s.ovn.org/role");
        if network.is_some() && role.map(|role| &**role) != Some("primary") {
            let role = role.cloned().unwrap_or_default();
            return Err(SkipReason::NoFollower(format!(
                "its network has the role {role:?}: only primary networks have gateway routers"
            )));
        }

        let (_, external) = self.prefixed_port(router, prefix)?;
        let localnet = self.localnet_port(&external.name)?;
        let Some(physical) = localnet.options.get("network_name") else {
            let localnet = &localnet.name;
            return skip_because(format!(
                "its localnet port {localnet} has no options:network_name"
            ));
        };
        self.claimed.insert(&localnet.name);
        let Some(bridge) = self.mappings.get(&**physical) else {
            return skip_because(format!(
                "ovn-bridge-mappings has no bridge for the physical network {physical}"
            ));
        };
        let Some(view) = self.bridges.get(&**bridge) else {
            return skip_because(format!(
                "the bridge {bridge} of ovn-bridge-mappings does not exist"
            ));
        };

        let patch = view.patch_port(&localnet.name)?;
        let bridge = Arc::clone(bridge);
        let member = Member {
            router: GatewayRouter {
                name: Arc::clone(&router.name),
                network: network.cloned(),
                external_port: Arc::clone(&external.name),
                external_mac: crate::ids::Mac::from_column(&external.mac).ok(),
                datapath: self.datapath(row, &external.name).ok().flatten(),
                patch_port: patch.name,
                ofport: patch.ofport,
                mac_binding_age_threshold: AgeThreshold::from_option(
                    router.options.get(AGE_THRESHOLD_OPTION),
                ),
            },
            vlan: localnet.tag,
            has_uplink: network.is_some_and(|network| network == physical),
            is_egress_gateway: prefix == EGRESS_GATEWAY_PREFIX,
            networks: self.networks(external),
        };
        Ok((bridge, member))
    }

    /// The southbound datapath of a router's port; `None` until northd has made it. `Err` if the port still belongs to
    /// a former router of the same name, which northd has not yet removed.
    pub(super) fn datapath(&self, router: Uuid, port: &str) -> Result<Option<Uuid>, ()> {
        match self.datapaths.get(port) {
            Some((_, Some(owner))) if *owner != router => Err(()),
            known => Ok(known.map(|(datapath, _)| *datapath)),
        }
    }

    pub(super) fn external_port(
        &self,
        router: &LogicalRouter,
    ) -> Result<(Uuid, &'a LogicalRouterPort), SkipReason> {
        self.prefixed_port(router, "")
    }

    pub(super) fn prefixed_port(
        &self,
        router: &LogicalRouter,
        prefix: &str,
    ) -> Result<(Uuid, &'a LogicalRouterPort), SkipReason> {
        let name = format!("{prefix}{EXTERNAL_PORT_PREFIX}{}", router.name);
        let ports = router.ports.iter();
        ports
            .filter_map(|uuid| Some((*uuid, self.rows.router_ports.get(uuid)?)))
            .find(|(_, port)| *port.name == *name)
            .ok_or_else(|| SkipReason::Other(format!("it has no external port {name}")))
    }

    /// The localnet port of the switch that a router's external port is on.
    pub(super) fn localnet_port(
        &self,
        external: &Arc<str>,
    ) -> Result<&'a LogicalSwitchPort, SkipReason> {
        let Some(switch) = self.switches.get(&**external) else {
            let reason =
                format!("no switch port of type router leads to its external port {external}");
            return Err(SkipReason::NoFollower(reason));
        };
        let ports = switch.ports.iter();
        let ports = ports.filter_map(|uuid| self.rows.switch_ports.get(uuid));
        let localnets: Vec<_> = ports.filter(|port| &*port.kind == "localnet").collect();
        let name = &switch.name;
        match localnets.as_slice() {
            [] => Err(SkipReason::NoFollower(format!(
                "its external switch {name} has no localnet port"
            ))),
            [only] => Ok(only),
            several => Err(SkipReason::Other(format!(
                "its external switch {name} has {} localnet ports: one is expected",
                several.len()
            ))),
        }
    }

    pub(super) fn networks(&mut self, port: &LogicalRouterPort) -> Vec<Prefix> {
        let mut networks = Vec::new();
        for text in &port.networks {
            match text.parse() {
                Ok(network) => networks.push(network),
                Err(_) => {
                    let reason = format!("it has the address {text:?}, which cannot be read");
                    self.skip(&port.name, SkipReason::Other(reason));
                }
            }
        }
        networks.sort();
        networks
    }
}
