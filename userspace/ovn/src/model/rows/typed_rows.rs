//! Row structs and parsers for each monitored table. Only the columns that the agent uses are
//! included.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_ovsdb::value::{Row, RowError, Uuid};

use super::PortVlans;

/// A string-to-string map column, such as `external_ids`.
pub type StringMap = BTreeMap<Arc<str>, Arc<str>>;

/// The root row in the local `Open_vSwitch` database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenVSwitch {
    /// Contains `system-id` and `ovn-bridge-mappings`.
    pub external_ids: StringMap,
    /// Contains `hw-offload`, which enables hardware offload.
    pub other_config: StringMap,
}

/// A row in the Open vSwitch `Bridge` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    /// The bridge name, which is also used for its local port.
    pub name: Arc<str>,
    /// References to Port.
    pub ports: Vec<Uuid>,
    /// `system` (or empty), `netdev`, …
    pub datapath_type: Arc<str>,
    /// Contains `bridge-uplink`, which identifies the uplink port.
    pub external_ids: StringMap,
    /// Contains `hwaddr`, which sets the local port's MAC.
    pub other_config: StringMap,
}

/// A row in the Open vSwitch `Port` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// The port's name.
    pub name: Arc<str>,
    /// References to `Interface` rows. Only bonds have more than one.
    pub interfaces: Vec<Uuid>,
    /// Whether a nonzero `tag` places the port in a separate VLAN.
    pub is_tagged: bool,
    /// The port's VLAN configuration.
    pub vlans: PortVlans,
    /// The Ethernet address of a bond's active member.
    pub active_member: Option<Mac>,
    /// Contains `ovn-localnet-port`, which links a patch port to its logical port.
    pub external_ids: StringMap,
}

/// A row in the Open vSwitch `Interface` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The interface's name.
    pub name: Arc<str>,
    /// The `type` column: empty or `system`, `internal`, `patch`, …
    pub kind: Arc<str>,
    /// The OpenFlow port number, once Open vSwitch has assigned one.
    pub ofport: Option<OfPort>,
    /// The Ethernet address in use.
    pub mac_in_use: Option<Mac>,
    /// The other end of a patch (`options:peer`).
    pub peer: Option<Arc<str>>,
    /// Whether `link_state` is `down`.
    pub is_link_down: bool,
}

/// The northbound root row (`NB_Global`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NbGlobal {
    /// Contains `northd_internal_version`, as set by the most recently active northd.
    pub(crate) options: StringMap,
}

/// A row in the northbound `Logical_Router` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalRouter {
    /// The router's name.
    pub name: Arc<str>,
    /// References to Logical_Router_Port.
    pub ports: Vec<Uuid>,
    /// Router options. Gateway routers are identified by the `chassis` key.
    pub options: StringMap,
    /// Contains `k8s.ovn.org/network` and `k8s.ovn.org/role`.
    pub external_ids: StringMap,
}

/// A row in the northbound `Logical_Router_Port` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalRouterPort {
    /// The port's name.
    pub name: Arc<str>,
    /// The unparsed MAC address.
    pub mac: Arc<str>,
    /// The unparsed addresses, in CIDR notation.
    pub networks: Vec<Arc<str>>,
}

/// A row in the northbound `Logical_Router_Static_Route` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticRoute {
    /// The addresses that the route matches: a prefix, or a single address.
    pub prefix: Arc<str>,
    /// Whether `prefix` matches a packet's source instead of its destination (`policy=src-ip`).
    pub is_by_source: bool,
    /// The next hop address. May also be `discard` or empty.
    pub next_hop: Arc<str>,
    /// The name of the egress router port.
    pub output_port: Option<Arc<str>>,
}

/// A row in the northbound `Logical_Switch` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalSwitch {
    /// The switch's name.
    pub name: Arc<str>,
    /// References to Logical_Switch_Port.
    pub ports: Vec<Uuid>,
    /// Contains `k8s.ovn.org/network` and `k8s.ovn.org/topology`.
    pub external_ids: StringMap,
}

/// A row in the northbound `Logical_Switch_Port` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalSwitchPort {
    /// The port's name.
    pub name: Arc<str>,
    /// The `type` column: `router`, `localnet`, or empty for a pod.
    pub kind: Arc<str>,
    /// Contains `router-port` (the peer) for router ports, or `network_name` (the physical network)
    /// for localnet ports.
    pub options: StringMap,
    /// The VLAN from `tag`, falling back to `tag_request`. Zero is mapped to `None`.
    pub tag: Option<u16>,
}

/// A row in the southbound `Port_Binding` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortBinding {
    /// The name of the northbound port.
    pub logical_port: Arc<str>,
    /// Reference to the Datapath_Binding of its router or switch.
    pub datapath: Uuid,
    /// The `type` column: `l3gateway`, `patch`, `localnet`, …
    pub kind: Arc<str>,
}

/// A row in the southbound `Datapath_Binding` table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatapathBinding {
    /// The northbound router that the datapath belongs to; `None` for a switch's datapath.
    pub(crate) router: Option<Uuid>,
}

pub(super) fn parse_open_vswitch(row: &Row) -> Result<OpenVSwitch, RowError> {
    Ok(OpenVSwitch {
        external_ids: row.string_map("external_ids")?,
        other_config: row.string_map("other_config")?,
    })
}

pub(super) fn parse_bridge(row: &Row) -> Result<Bridge, RowError> {
    Ok(Bridge {
        name: row.string("name")?,
        ports: row.uuids("ports")?,
        datapath_type: row.string("datapath_type")?,
        external_ids: row.string_map("external_ids")?,
        other_config: row.string_map("other_config")?,
    })
}

pub(super) fn parse_port(row: &Row) -> Result<Port, RowError> {
    let active_member = row.optional_string("bond_active_slave").ok().flatten();
    Ok(Port {
        name: row.string("name")?,
        interfaces: row.uuids("interfaces")?,
        is_tagged: row.optional_integer("tag")?.is_some_and(|tag| tag != 0),
        vlans: PortVlans::from_row(row),
        active_member: active_member.and_then(|text| Mac::from_column(&text).ok()),
        external_ids: row.string_map("external_ids")?,
    })
}

pub(super) fn parse_interface(row: &Row) -> Result<Interface, RowError> {
    let mac_in_use = row.optional_string("mac_in_use")?;
    let mac_in_use = mac_in_use.map(|text| Mac::from_column(&text)).transpose();
    let link_state = row.optional_string("link_state").ok().flatten();
    Ok(Interface {
        peer: row.string_map("options").unwrap_or_default().remove("peer"),
        is_link_down: link_state.as_deref() == Some("down"),
        name: row.string("name")?,
        kind: row.string("type")?,
        ofport: OfPort::from_column(row.optional_integer("ofport")?),
        mac_in_use: mac_in_use.map_err(|_| RowError {
            column: "mac_in_use".to_owned(),
            wanted: "an Ethernet address",
        })?,
    })
}

pub(super) fn parse_nb_global(row: &Row) -> Result<NbGlobal, RowError> {
    Ok(NbGlobal {
        options: row.string_map("options")?,
    })
}

pub(super) fn parse_router(row: &Row) -> Result<LogicalRouter, RowError> {
    Ok(LogicalRouter {
        name: row.string("name")?,
        ports: row.uuids("ports")?,
        options: row.string_map("options")?,
        external_ids: row.string_map("external_ids")?,
    })
}

pub(super) fn parse_router_port(row: &Row) -> Result<LogicalRouterPort, RowError> {
    Ok(LogicalRouterPort {
        name: row.string("name")?,
        mac: row.string("mac")?,
        networks: row.strings("networks")?,
    })
}

pub(super) fn parse_route(row: &Row) -> Result<StaticRoute, RowError> {
    Ok(StaticRoute {
        prefix: row.string("ip_prefix")?,
        is_by_source: row.optional_string("policy")?.as_deref() == Some("src-ip"),
        next_hop: row.string("nexthop")?,
        output_port: row.optional_string("output_port")?,
    })
}

pub(super) fn parse_switch(row: &Row) -> Result<LogicalSwitch, RowError> {
    Ok(LogicalSwitch {
        name: row.string("name")?,
        ports: row.uuids("ports")?,
        external_ids: row.string_map("external_ids")?,
    })
}

pub(super) fn parse_switch_port(row: &Row) -> Result<LogicalSwitchPort, RowError> {
    let tag = match row.optional_integer("tag")? {
        Some(tag) => Some(tag),
        None => row.optional_integer("tag_request")?,
    };
    let tag = tag.map(u16::try_from).transpose().map_err(|_| RowError {
        column: "tag".to_owned(),
        wanted: "a VLAN of at most 4095",
    })?;
    Ok(LogicalSwitchPort {
        name: row.string("name")?,
        kind: row.string("type")?,
        options: row.string_map("options")?,
        tag: tag.filter(|tag| *tag != 0),
    })
}

pub(super) fn parse_port_binding(row: &Row) -> Result<PortBinding, RowError> {
    Ok(PortBinding {
        logical_port: row.string("logical_port")?,
        datapath: row.uuid("datapath")?,
        kind: row.string("type")?,
    })
}

/// Parses `nat_addresses`. Each entry is a MAC followed by IP addresses. Distributed routers append
/// a condition, which we ignore.
pub(super) fn parse_nat_addresses(row: &Row) -> Vec<(Mac, std::net::IpAddr)> {
    let entries = row.strings("nat_addresses").unwrap_or_default();
    entries
        .iter()
        .filter_map(|entry| {
            let mut words = entry.split_whitespace();
            let mac: Mac = words.next()?.parse().ok()?;
            let ips = words.filter_map(|word| word.parse().ok());
            Some(ips.map(move |ip| (mac, ip)))
        })
        .flatten()
        .collect()
}

pub(super) fn parse_datapath_binding(row: &Row) -> Result<DatapathBinding, RowError> {
    let ids = row.string_map("external_ids")?;
    let router = ids.get("logical-router").map(|text| text.parse());
    Ok(DatapathBinding {
        router: router.transpose().map_err(|_| RowError {
            column: "external_ids:logical-router".to_owned(),
            wanted: "a UUID",
        })?,
    })
}
