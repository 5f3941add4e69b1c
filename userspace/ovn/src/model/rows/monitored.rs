//! Lists the tables and columns that the agent reads, and builds the OVSDB monitor requests for
//! them.

use std::sync::Arc;

use neighsteer_ovsdb::{
    value::{Atom, Datum},
    wire::{
        condition::{Clause, Function},
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
    },
};

/// One of the OVS or OVN databases that the agent reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Database {
    /// The local Open vSwitch configuration.
    OpenVSwitch,
    /// The OVN configuration.
    Northbound,
    /// The runtime state that northd and ovn-controller derive from the northbound database.
    Southbound,
}

impl Database {
    /// Returns the schema name, such as `OVN_Northbound`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::OpenVSwitch => "Open_vSwitch",
            Self::Northbound => "OVN_Northbound",
            Self::Southbound => "OVN_Southbound",
        }
    }
}

/// A table that the agent reads. Variants are ordered by database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Table {
    /// The single-row root table for the local configuration.
    OpenVSwitch,
    /// Local bridges.
    Bridge,
    /// Bridge ports.
    Port,
    /// The network devices backing each port.
    Interface,
    /// The single-row northbound root table.
    NbGlobal,
    /// Logical routers in this zone.
    LogicalRouter,
    /// Logical router ports.
    LogicalRouterPort,
    /// Static routes. `monitored` initially selects routes with an `output_port`, and `Routing`
    /// later changes the filter to gateway router routes.
    StaticRoute,
    /// Logical switches in this zone.
    LogicalSwitch,
    /// Logical switch ports.
    LogicalSwitchPort,
    /// Southbound ports.
    PortBinding,
    /// Southbound datapaths. These can only be monitored after the port bindings that reference
    /// them have been loaded.
    DatapathBinding,
}

impl Table {
    /// All tables.
    pub const ALL: [Self; 12] = [
        Self::OpenVSwitch,
        Self::Bridge,
        Self::Port,
        Self::Interface,
        Self::NbGlobal,
        Self::LogicalRouter,
        Self::LogicalRouterPort,
        Self::StaticRoute,
        Self::LogicalSwitch,
        Self::LogicalSwitchPort,
        Self::PortBinding,
        Self::DatapathBinding,
    ];

    /// The table's name in the schema.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::OpenVSwitch => "Open_vSwitch",
            Self::Bridge => "Bridge",
            Self::Port => "Port",
            Self::Interface => "Interface",
            Self::NbGlobal => "NB_Global",
            Self::LogicalRouter => "Logical_Router",
            Self::LogicalRouterPort => "Logical_Router_Port",
            Self::StaticRoute => "Logical_Router_Static_Route",
            Self::LogicalSwitch => "Logical_Switch",
            Self::LogicalSwitchPort => "Logical_Switch_Port",
            Self::PortBinding => "Port_Binding",
            Self::DatapathBinding => "Datapath_Binding",
        }
    }

    /// Returns the database containing this table.
    #[must_use]
    pub fn database(self) -> Database {
        match self {
            Self::OpenVSwitch | Self::Bridge | Self::Port | Self::Interface => {
                Database::OpenVSwitch
            }
            Self::NbGlobal
            | Self::LogicalRouter
            | Self::LogicalRouterPort
            | Self::StaticRoute
            | Self::LogicalSwitch
            | Self::LogicalSwitchPort => Database::Northbound,
            Self::PortBinding | Self::DatapathBinding => Database::Southbound,
        }
    }

    /// Returns the columns that the agent reads. Traffic-dependent `Interface` columns are excluded
    /// so that a stable node doesn't generate updates.
    #[must_use]
    pub const fn columns(self) -> &'static [&'static str] {
        match self {
            Self::OpenVSwitch => &["external_ids", "other_config"],
            Self::Bridge => &[
                "name",
                "ports",
                "datapath_type",
                "external_ids",
                "other_config",
            ],
            Self::Port => &[
                "name",
                "interfaces",
                "tag",
                "trunks",
                "vlan_mode",
                "bond_active_slave",
                "external_ids",
            ],
            Self::Interface => &[
                "name",
                "type",
                "ofport",
                "mac_in_use",
                "options",
                "link_state",
            ],
            Self::NbGlobal => &["options"],
            Self::LogicalRouter => &["name", "ports", "options", "external_ids"],
            Self::LogicalRouterPort => &["name", "mac", "networks"],
            Self::StaticRoute => &["ip_prefix", "nexthop", "output_port", "policy"],
            Self::LogicalSwitch => &["name", "ports", "external_ids"],
            Self::LogicalSwitchPort => &["name", "type", "options", "tag", "tag_request"],
            Self::PortBinding => &["logical_port", "datapath", "type", "nat_addresses"],
            Self::DatapathBinding => &["external_ids"],
        }
    }

    /// Returns `true` if `column` may be absent from the server's schema. These columns aren't
    /// needed to steer a node with a plain uplink.
    fn is_optional(self, column: &str) -> bool {
        matches!(
            (self, column),
            (Self::PortBinding, "nat_addresses")
                | (Self::Port, "trunks" | "vlan_mode" | "bond_active_slave")
                | (Self::Interface, "options" | "link_state")
        )
    }
}

/// Builds the monitor request for `database`. `chassis` is the node's `external_ids:system-id`.
///
/// Rows for pods and other nodes are filtered out where possible. We only request local gateway
/// routers and their port bindings, routes with an output port, and router and localnet switch
/// ports. `Datapath_Binding` is monitored separately once the port bindings have been loaded.
#[must_use]
pub fn monitored(database: Database, chassis: &str) -> MonitorRequest {
    let text = |text: &str| Atom::String(Arc::from(text));
    let option_is_chassis = |key: &str| {
        let option = Datum::map([(text(key), text(chassis))]);
        Clause::new("options", Function::Includes, option)
    };
    let type_is = |kind: &str| Clause::equal("type", text(kind));
    let has_output_port = || Clause::new("output_port", Function::NotEqual, Datum::Set(Vec::new()));
    let tables = Table::ALL
        .into_iter()
        .filter(|table| table.database() == database && *table != Table::DatapathBinding);
    let requests = tables.map(|table| {
        let columns = table.columns().iter().copied();
        let (optional, required): (Vec<_>, Vec<_>) =
            columns.partition(|column| table.is_optional(column));
        let request = TableRequest::new(table.name(), required);
        let request = optional
            .into_iter()
            .fold(request, TableRequest::optional_column);
        let clauses = match table {
            Table::LogicalRouter => vec![option_is_chassis("chassis")],
            Table::StaticRoute => vec![has_output_port()],
            Table::LogicalSwitchPort => vec![type_is("router"), type_is("localnet")],
            Table::PortBinding => vec![option_is_chassis("l3gateway-chassis")],
            _ => return request,
        };
        request.filter(MonitorCondition::AnyOf(clauses))
    });
    MonitorRequest {
        tables: requests.collect(),
    }
}
