//! Builds the topology from database rows by following each local gateway router's external port to
//! its bridge.
//!
//! A router, port or row that can't be used is recorded in `Topology::skipped` with a reason. The
//! reason is printed after the object's name, so the messages here refer to the object as "it".
//! `SkipReason::NoFollower` is used when a router's northbound configuration makes it ineligible
//! for any group.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use neighsteer_ovsdb::value::Uuid;

use super::{
    AgeThreshold, Dpu, GatewayRouter, HostAnswers, HostQuery, Incumbents, SkipReason, Skipped,
    Topology, bridge_ports::BridgeView,
};
use crate::model::{
    constants::{
        AGE_THRESHOLD_OPTION, EXTERNAL_PORT_PREFIX, GATEWAY_ROUTER_PREFIX, NETWORK_KEY,
        SYSTEM_ID_KEY,
    },
    prefix::Prefix,
    rows::{LogicalRouter, LogicalRouterPort, LogicalSwitch, LogicalSwitchPort, OpenVSwitch, Rows},
};

/// A router's primary external port name has no extra prefix.
pub(super) const PRIMARY_PREFIX: &str = "";
/// Prepended to a router's primary external port name to form its egress-gateway port name.
pub(super) const EGRESS_GATEWAY_PREFIX: &str = "exgw-";

/// Groups this node's gateway routers by bridge. The result doesn't depend on the order in which
/// rows arrived.
///
/// The default network's router is always the source if it is on the bridge. Otherwise we keep the
/// previous source from `incumbents`, falling back to the first router by name. Adding a UDN
/// therefore never changes the source.
#[must_use]
pub fn build(rows: &Rows, incumbents: &Incumbents) -> Topology {
    Builder::new(rows, None).build(incumbents)
}

/// Like [`build()`], but takes the host's ports from `answers`, or a `dpu`'s representors. Also
/// returns the bridges that need an answer, whether or not they have one.
///
/// A caller that `only_observes` keeps a bridge whose FDB or settings contradict ovnkube-node's flows.
#[must_use]
pub fn build_with_answers(
    rows: &Rows,
    incumbents: &Incumbents,
    dpu: Option<&Dpu>,
    answers: &HostAnswers,
    only_observes: bool,
) -> (Topology, BTreeSet<HostQuery>) {
    let mut builder = Builder::new(rows, dpu);
    builder.only_observes = only_observes;
    builder.host_answers = Some(answers);
    (builder.build(incumbents), builder.host_queries)
}

/// Returns `true` if `bridge` appears in `ovn-bridge-mappings`, which is required for it to form a
/// group. Always `false` until `system-id` is set.
#[must_use]
pub fn is_mapped(rows: &Rows, bridge: &str) -> bool {
    mappings(rows).any(|pair| {
        pair.split_once(':')
            .is_some_and(|(_, mapped)| mapped == bridge)
    })
}

pub(super) fn chassis(rows: &Rows) -> Option<&Arc<str>> {
    rows.open_vswitch
        .values()
        .find_map(|row| row.external_ids.get(SYSTEM_ID_KEY))
        .filter(|id| !id.is_empty())
}

/// Iterates over the `network:bridge` entries in `ovn-bridge-mappings-<chassis>`, falling back to
/// `ovn-bridge-mappings` (ovn-controller(8)).
fn mappings(rows: &Rows) -> impl Iterator<Item = &str> {
    let text = chassis(rows).and_then(|chassis| {
        let chassis_key = format!("ovn-bridge-mappings-{chassis}");
        rows.open_vswitch.values().find_map(|row| {
            let ids = &row.external_ids;
            ids.get(chassis_key.as_str())
                .or_else(|| ids.get("ovn-bridge-mappings"))
        })
    });
    text.into_iter()
        .flat_map(|text| text.split(','))
        .map(str::trim)
        .filter(|pair| !pair.is_empty())
}

/// A candidate for a `BridgeGroup`: a gateway router plus details about its external port.
pub(super) struct Member {
    pub(super) router: GatewayRouter,
    pub(super) vlan: Option<u16>,
    /// Whether the network uses a dedicated uplink rather than the default bridge. Such networks
    /// share a name with their physical network (OKEP-6019).
    pub(super) has_dedicated_uplink: bool,
    /// Whether this entry is for the router's second external port, on the egress-gateway bridge.
    pub(super) is_egress_gateway: bool,
    pub(super) networks: Vec<Prefix>,
}

/// A southbound datapath.
struct Datapath {
    uuid: Uuid,
    /// The router that owns the datapath, if known.
    router: Option<Uuid>,
}

/// Error returned when a southbound port still belongs to a deleted router with the same name.
pub(super) struct StaleDatapath;

/// Indexes the rows and collects the skipped objects while a topology is built.
pub(super) struct Builder<'a> {
    pub(super) rows: &'a Rows,
    /// Host information, when running on a DPU.
    pub(super) dpu: Option<&'a Dpu>,
    /// `None` if the caller does not read bridges.
    pub(super) host_answers: Option<&'a HostAnswers>,
    pub(super) only_observes: bool,
    pub(super) host_queries: BTreeSet<HostQuery>,
    pub(super) skipped: BTreeSet<Skipped>,
    /// Bridges by physical network.
    pub(super) mappings: BTreeMap<&'a str, Arc<str>>,
    /// Mapped bridges by name.
    pub(super) bridges: BTreeMap<&'a str, BridgeView<'a>>,
    /// Logical switches, keyed by the attached router port's name.
    switches: HashMap<&'a str, &'a LogicalSwitch>,
    /// The localnet ports of secondary localnet networks.
    pub(super) secondary_localnets: BTreeSet<&'a str>,
    /// Maps each `logical_port` to its datapath.
    datapaths: HashMap<&'a str, Datapath>,
    /// Localnet ports used by local gateway routers, including routers that were skipped.
    pub(super) claimed_localnets: BTreeSet<&'a str>,
    /// The name of the default network's gateway router, if it exists but was skipped.
    pub(super) skipped_default_router: Option<Arc<str>>,
}

impl<'a> Builder<'a> {
    pub(super) fn new(rows: &'a Rows, dpu: Option<&'a Dpu>) -> Self {
        let mut switches = HashMap::new();
        let mut secondary_localnets = BTreeSet::new();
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
                        secondary_localnets.insert(&*port.name);
                    }
                    _ => {}
                }
            }
        }

        let datapaths = rows.port_bindings.values().map(|binding| {
            let row = rows.datapath_bindings.get(&binding.datapath);
            let router = row.and_then(|row| row.router);
            let uuid = binding.datapath;
            (&*binding.logical_port, Datapath { uuid, router })
        });
        Self {
            rows,
            dpu,
            host_answers: None,
            only_observes: false,
            host_queries: BTreeSet::new(),
            skipped: BTreeSet::new(),
            mappings: BTreeMap::new(),
            bridges: BTreeMap::new(),
            switches,
            secondary_localnets,
            datapaths: datapaths.collect(),
            claimed_localnets: BTreeSet::new(),
            skipped_default_router: None,
        }
    }

    fn build(&mut self, incumbents: &Incumbents) -> Topology {
        for ((table, uuid), error) in &self.rows.unreadable {
            let reason = format!("its {} row cannot be read: {error}", table.name());
            self.skip(&uuid.to_string(), SkipReason::Other(reason));
        }
        let chassis = chassis(self.rows).cloned();
        let groups = if let Some(chassis) = &chassis {
            self.load_mappings();
            let members = self.collect_members_by_bridge(chassis);
            self.build_groups(members, incumbents)
        } else {
            let reason = "external_ids:system-id is not set: ovn-controller has no chassis name";
            self.skip("Open_vSwitch", SkipReason::Other(reason.to_owned()));
            Vec::new()
        };
        let has_offload =
            |root: &OpenVSwitch| root.other_config.get("hw-offload") == Some(&"true".into());
        Topology {
            chassis,
            hardware_offload: self.rows.open_vswitch.values().any(has_offload),
            groups,
            skipped: std::mem::take(&mut self.skipped).into_iter().collect(),
        }
    }

    pub(super) fn skip(&mut self, object: &str, reason: SkipReason) {
        self.skipped.insert(Skipped::new(object, reason));
    }

    /// Populates `mappings` and `bridges`. If a physical network is mapped twice, the first entry
    /// wins.
    pub(super) fn load_mappings(&mut self) {
        for pair in mappings(self.rows) {
            match pair.split_once(':') {
                Some((network, bridge)) if !network.is_empty() && !bridge.is_empty() => {
                    self.mappings
                        .entry(network)
                        .or_insert_with(|| bridge.into());
                }
                _ => {
                    let reason =
                        format!("{pair:?} in ovn-bridge-mappings should be network:bridge");
                    self.skip("ovn-bridge-mappings", SkipReason::Other(reason));
                }
            }
        }
        let mapped: BTreeSet<&str> = self.mappings.values().map(|name| &**name).collect();
        let views = self
            .rows
            .bridges
            .values()
            .filter(|bridge| mapped.contains(&*bridge.name))
            .map(|bridge| (&*bridge.name, BridgeView::new(self.rows, bridge)));
        self.bridges = views.collect();
    }

    /// Collects the usable local gateway routers for each bridge, sorted by name.
    fn collect_members_by_bridge(&mut self, chassis: &str) -> BTreeMap<Arc<str>, Vec<Member>> {
        let mut routers: Vec<(&Uuid, &LogicalRouter)> = self.rows.routers.iter().collect();
        routers.sort_by(|(_, a), (_, b)| a.name.cmp(&b.name));
        let mut members: BTreeMap<Arc<str>, Vec<Member>> = BTreeMap::new();
        let mut egress_gateway_members = Vec::new();
        for (router_uuid, router) in routers {
            // Routers without a chassis are distributed routers.
            let Some(router_chassis) = router.options.get("chassis") else {
                continue;
            };
            if **router_chassis != *chassis {
                let reason = SkipReason::OtherChassis(Arc::clone(router_chassis));
                self.skip(&router.name, reason);
                continue;
            }
            if let Some(entry) = self.build_egress_gateway_member(*router_uuid, router) {
                egress_gateway_members.push(entry);
            }
            match self.build_member(*router_uuid, router, PRIMARY_PREFIX) {
                Ok((bridge, member)) => members.entry(bridge).or_default().push(member),
                Err(reason) => {
                    let is_default_router = router.name.starts_with(GATEWAY_ROUTER_PREFIX)
                        && !router.external_ids.contains_key(NETWORK_KEY);
                    if is_default_router {
                        self.skipped_default_router = Some(Arc::clone(&router.name));
                    }
                    self.skip(&router.name, reason);
                }
            }
        }

        let main_bridges: BTreeSet<_> = members.keys().cloned().collect();
        for (bridge, member) in egress_gateway_members {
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

    /// Like `build_member`, but for the egress-gateway port. Returns `None` if the router lacks a
    /// usable one, which is always the case on a DPU.
    fn build_egress_gateway_member(
        &mut self,
        router_uuid: Uuid,
        router: &'a LogicalRouter,
    ) -> Option<(Arc<str>, Member)> {
        if self.dpu.is_some() {
            return None;
        }
        let (_, port) = self
            .external_port_with_prefix(router, EGRESS_GATEWAY_PREFIX)
            .ok()?;
        match self.build_member(router_uuid, router, EGRESS_GATEWAY_PREFIX) {
            Ok(member) => Some(member),
            Err(reason) => {
                self.skip(&port.name, reason);
                None
            }
        }
    }

    /// Follows the port `<prefix>rtoe-<router>` to its bridge. Returns the bridge's name and the
    /// router as a member of its group.
    fn build_member(
        &mut self,
        router_uuid: Uuid,
        router: &'a LogicalRouter,
        prefix: &str,
    ) -> Result<(Arc<str>, Member), SkipReason> {
        let skip_because = |reason| Err(SkipReason::Other(reason));
        if !router.name.starts_with(GATEWAY_ROUTER_PREFIX) {
            return skip_because(
                "it is on this chassis, but its name does not begin with GR_".to_owned(),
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

        let (_, external) = self.external_port_with_prefix(router, prefix)?;
        let localnet = self.localnet_port(&external.name)?;
        let Some(physical) = localnet.options.get("network_name") else {
            let localnet = &localnet.name;
            return skip_because(format!(
                "its localnet port {localnet} has no options:network_name"
            ));
        };
        self.claimed_localnets.insert(&localnet.name);
        let Some(bridge) = self.mappings.get(&**physical) else {
            return skip_because(format!(
                "ovn-bridge-mappings has no bridge for the physical network {physical}"
            ));
        };
        let Some(view) = self.bridges.get(&**bridge) else {
            return skip_because(format!(
                "the bridge {bridge} in ovn-bridge-mappings does not exist"
            ));
        };

        let patch = view.patch_port(&localnet.name)?;
        let bridge = Arc::clone(bridge);
        let member = Member {
            router: GatewayRouter {
                name: Arc::clone(&router.name),
                network: network.cloned(),
                external_port: Arc::clone(&external.name),
                external_mac: neighsteer_common::ids::Mac::from_column(&external.mac).ok(),
                datapath: self.datapath(router_uuid, &external.name).ok().flatten(),
                patch_port: patch.name,
                ofport: patch.ofport,
                mac_binding_age_threshold: AgeThreshold::from_option(
                    router.options.get(AGE_THRESHOLD_OPTION),
                ),
            },
            vlan: localnet.tag,
            has_dedicated_uplink: network.is_some_and(|network| network == physical),
            is_egress_gateway: prefix == EGRESS_GATEWAY_PREFIX,
            networks: self.parse_networks(external),
        };
        Ok((bridge, member))
    }

    /// Returns the southbound datapath for a router port, or `None` if northd hasn't created it
    /// yet. Fails if the port still belongs to a deleted router with the same name that northd has
    /// yet to clean up.
    pub(super) fn datapath(&self, router: Uuid, port: &str) -> Result<Option<Uuid>, StaleDatapath> {
        match self.datapaths.get(port) {
            Some(datapath) if datapath.router.is_some_and(|owner| owner != router) => {
                Err(StaleDatapath)
            }
            Some(datapath) => Ok(Some(datapath.uuid)),
            None => Ok(None),
        }
    }

    pub(super) fn external_port(
        &self,
        router: &LogicalRouter,
    ) -> Result<(Uuid, &'a LogicalRouterPort), SkipReason> {
        self.external_port_with_prefix(router, PRIMARY_PREFIX)
    }

    pub(super) fn external_port_with_prefix(
        &self,
        router: &LogicalRouter,
        prefix: &str,
    ) -> Result<(Uuid, &'a LogicalRouterPort), SkipReason> {
        let name = format!("{prefix}{EXTERNAL_PORT_PREFIX}{}", router.name);
        router
            .ports
            .iter()
            .filter_map(|uuid| Some((*uuid, self.rows.router_ports.get(uuid)?)))
            .find(|(_, port)| *port.name == *name)
            .ok_or_else(|| SkipReason::Other(format!("it has no external port {name}")))
    }

    /// Finds the localnet port on the switch attached to router port `external`.
    pub(super) fn localnet_port(
        &self,
        external: &Arc<str>,
    ) -> Result<&'a LogicalSwitchPort, SkipReason> {
        let Some(switch) = self.switches.get(&**external) else {
            let reason =
                format!("no switch port of type router connects to its external port {external}");
            return Err(SkipReason::NoFollower(reason));
        };
        let ports = switch
            .ports
            .iter()
            .filter_map(|uuid| self.rows.switch_ports.get(uuid));
        let localnets: Vec<_> = ports.filter(|port| &*port.kind == "localnet").collect();
        let name = &switch.name;
        match localnets.as_slice() {
            [] => Err(SkipReason::NoFollower(format!(
                "its external switch {name} has no localnet port"
            ))),
            [only] => Ok(only),
            several => Err(SkipReason::Other(format!(
                "its external switch {name} has {} localnet ports instead of one",
                several.len()
            ))),
        }
    }

    pub(super) fn parse_networks(&mut self, port: &LogicalRouterPort) -> Vec<Prefix> {
        let mut networks = Vec::new();
        for text in &port.networks {
            match text.parse() {
                Ok(network) => networks.push(network),
                Err(_) => {
                    let reason = format!("its address {text:?} cannot be parsed");
                    self.skip(&port.name, SkipReason::Other(reason));
                }
            }
        }
        networks.sort();
        networks
    }
}
