//! One type for each table, with the columns that the agent reads.

use std::{collections::BTreeMap, sync::Arc};

use super::PortVlans;
use crate::{
    ids::{Mac, OfPort},
    ovsdb::{Row, RowError, Uuid},
};

/// A column such as `external_ids`.
pub type StringMap = BTreeMap<Arc<str>, Arc<str>>;

/// Open_vSwitch: the root of the node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenVSwitch {
    /// The column `external_ids`, from which the agent reads `system-id` and `ovn-bridge-mappings`.
    pub external_ids: StringMap,
    /// `hw-offload` turns hardware offload on.
    pub other_config: StringMap,
}

/// Bridge of the Open_vSwitch database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bridge {
    /// The bridge's name, which its local port has too.
    pub name: Arc<str>,
    /// References to Port.
    pub ports: Vec<Uuid>,
    /// `system` (or empty), `netdev`, …
    pub datapath_type: Arc<str>,
    /// `bridge-uplink` names the uplink port.
    pub external_ids: StringMap,
    /// `hwaddr` sets the address of the local port.
    pub other_config: StringMap,
}

/// Port of the Open_vSwitch database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// The port's name.
    pub name: Arc<str>,
    /// References to Interface: one, or more for a bond.
    pub interfaces: Vec<Uuid>,
    /// Whether the port has a nonzero `tag`, and so is in a VLAN of its own.
    pub is_tagged: bool,
    /// Which VLANs the port carries, and with which tags.
    pub vlans: PortVlans,
    /// The Ethernet address of a bond's active member.
    pub active_member: Option<Mac>,
    /// `ovn-localnet-port` names the logical port whose patch port this is.
    pub external_ids: StringMap,
}

/// Interface of the Open_vSwitch database.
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

/// NB_Global: the root of the northbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NbGlobal {
    /// `northd_internal_version` says which northd was last active.
    pub options: StringMap,
}

/// Logical_Router of the northbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalRouter {
    /// The router's name.
    pub name: Arc<str>,
    /// References to Logical_Router_Port.
    pub ports: Vec<Uuid>,
    /// The column `options`. A router with the key `chassis` is a gateway router.
    pub options: StringMap,
    /// `k8s.ovn.org/network` and `k8s.ovn.org/role` name the router's network and its role.
    pub external_ids: StringMap,
}

/// Logical_Router_Port of the northbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalRouterPort {
    /// The port's name.
    pub name: Arc<str>,
    /// The port's MAC, as text.
    pub mac: Arc<str>,
    /// The port's addresses with their prefix lengths, as text.
    pub networks: Vec<Arc<str>>,
}

/// Logical_Router_Static_Route of the northbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticRoute {
    /// The addresses that the route matches: a prefix, or a single address.
    pub prefix: Arc<str>,
    /// Whether `prefix` matches a packet's source instead of its destination (`policy=src-ip`).
    pub is_by_source: bool,
    /// The router that packets are sent to; `discard`, or empty, if there is none.
    pub next_hop: Arc<str>,
    /// The name of the router port that packets leave by.
    pub output_port: Option<Arc<str>>,
}

/// Logical_Switch of the northbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalSwitch {
    /// The switch's name.
    pub name: Arc<str>,
    /// References to Logical_Switch_Port.
    pub ports: Vec<Uuid>,
    /// `k8s.ovn.org/network` and `k8s.ovn.org/topology` name the switch's network and its topology.
    pub external_ids: StringMap,
}

/// Logical_Switch_Port of the northbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogicalSwitchPort {
    /// The port's name.
    pub name: Arc<str>,
    /// The `type` column: `router`, `localnet`, or empty for a pod.
    pub kind: Arc<str>,
    /// `router-port` names a router port's peer, `network_name` a localnet port's physical network.
    pub options: StringMap,
    /// The port's VLAN: `tag`, else `tag_request`. `None` for 0.
    pub tag: Option<u16>,
}

/// Port_Binding of the southbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortBinding {
    /// The name of the northbound port.
    pub logical_port: Arc<str>,
    /// Reference to the Datapath_Binding of its router or switch.
    pub datapath: Uuid,
    /// The `type` column: `l3gateway`, `patch`, `localnet`, …
    pub kind: Arc<str>,
}

/// Datapath_Binding of the southbound database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatapathBinding {
    /// The northbound router that the datapath belongs to; `None` for a switch's datapath.
    pub router: Option<Uuid>,
}

pub(super) fn open_vswitch(row: &Row) -> Result<OpenVSwitch, RowError> {
    Ok(OpenVSwitch {
        external_ids: row.string_map("external_ids")?,
        other_config: row.string_map("other_config")?,
    })
}

pub(super) fn bridge(row: &Row) -> Result<Bridge, RowError> {
    Ok(Bridge {
        name: row.string("name")?,
        ports: row.uuids("ports")?,
        datapath_type: row.string("datapath_type")?,
        external_ids: row.string_map("external_ids")?,
        other_config: row.string_map("other_config")?,
    })
}

pub(super) fn port(row: &Row) -> Result<Port, RowError> {
    let active_member = row.optional_string("bond_active_slave").ok().flatten();
    Ok(Port {
        name: row.string("name")?,
        interfaces: row.uuids("interfaces")?,
        is_tagged: row.optional_integer("tag")?.is_some_and(|tag| tag != 0),
        vlans: PortVlans::read(row),
        active_member: active_member.and_then(|text| Mac::from_column(&text).ok()),
        external_ids: row.string_map("external_ids")?,
    })
}

pub(super) fn interface(row: &Row) -> Result<Interface, RowError> {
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

pub(super) fn nb_global(row: &Row) -> Result<NbGlobal, RowError> {
    Ok(NbGlobal {
        options: row.string_map("options")?,
    })
}

pub(super) fn router(row: &Row) -> Result<LogicalRouter, RowError> {
    Ok(LogicalRouter {
        name: row.string("name")?,
        ports: row.uuids("ports")?,
        options: row.string_map("options")?,
        external_ids: row.string_map("external_ids")?,
    })
}

pub(super) fn router_port(row: &Row) -> Result<LogicalRouterPort, RowError> {
    Ok(LogicalRouterPort {
        name: row.string("name")?,
        mac: row.string("mac")?,
        networks: row.strings("networks")?,
    })
}

pub(super) fn route(row: &Row) -> Result<StaticRoute, RowError> {
    Ok(StaticRoute {
        prefix: row.string("ip_prefix")?,
        is_by_source: row.optional_string("policy")?.as_deref() == Some("src-ip"),
        next_hop: row.string("nexthop")?,
        output_port: row.optional_string("output_port")?,
    })
}

pub(super) fn switch(row: &Row) -> Result<LogicalSwitch, RowError> {
    Ok(LogicalSwitch {
        name: row.string("name")?,
        ports: row.uuids("ports")?,
        external_ids: row.string_map("external_ids")?,
    })
}

pub(super) fn switch_port(row: &Row) -> Result<LogicalSwitchPort, RowError> {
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

pub(super) fn port_binding(row: &Row) -> Result<PortBinding, RowError> {
    Ok(PortBinding {
        logical_port: row.string("logical_port")?,
        datapath: row.uuid("datapath")?,
        kind: row.string("type")?,
    })
}

/// Parses `nat_addresses`. Each entry is a MAC followed by IP addresses and, on a distributed
/// router, by a condition, which is ignored.
pub(super) fn nat_addresses(row: &Row) -> Vec<(Mac, std::net::IpAddr)> {
    let entries = row.strings("nat_addresses").unwrap_or_default();
    let entries = entries.iter().filter_map(|entry| {
        let mut words = entry.split_whitespace();
        let mac: Mac = words.next()?.parse().ok()?;
        Some(words.filter_map(move |word| Some((mac, word.parse().ok()?))))
    });
    entries.flatten().collect()
}

pub(super) fn datapath_binding(row: &Row) -> Result<DatapathBinding, RowError> {
    let ids = row.string_map("external_ids")?;
    let router = ids.get("logical-router").map(|text| text.parse());
    Ok(DatapathBinding {
        router: router.transpose().map_err(|_| RowError {
            column: "external_ids:logical-router".to_owned(),
            wanted: "a UUID",
        })?,
    })
}
