//! Which tables, columns and rows to monitor.

use std::sync::Arc;

use crate::ovsdb::{Atom, Clause, Datum, Function, MonitorCondition, MonitorRequest, TableRequest};

/// A database of the node or of its OVN zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Database {
    /// The configuration of Open vSwitch on this node.
    OpenVSwitch,
    /// The configuration of OVN.
    Northbound,
    /// The runtime state that northd and ovn-controller derive from the northbound database.
    Southbound,
}

impl Database {
    /// The name of the database's schema, such as `OVN_Northbound`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::OpenVSwitch => "Open_vSwitch",
            Self::Northbound => "OVN_Northbound",
            Self::Southbound => "OVN_Southbound",
        }
    }
}

/// A table that the agent reads, in order of the databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Table {
    /// The root of the node's configuration: one row.
    OpenVSwitch,
    /// Bridges of the node.
    Bridge,
    /// The ports of bridges.
    Port,
    /// The network devices of ports.
    Interface,
    /// The root of the northbound database: one row.
    NbGlobal,
    /// Logical routers of the zone.
    LogicalRouter,
    /// The ports of logical routers.
    LogicalRouterPort,
    /// Static routes. `monitored` selects those with an `output_port`; `Routing` then selects the gateway routers'.
    StaticRoute,
    /// Logical switches of the zone.
    LogicalSwitch,
    /// The ports of logical switches.
    LogicalSwitchPort,
    /// Southbound ports.
    PortBinding,
    /// The southbound datapaths of the monitored port bindings. The agent can monitor them only
    /// once it knows these.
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

    /// The database that has this table.
    #[must_use]
    pub fn database(self) -> Database {
        match self {
            table if table < Self::NbGlobal => Database::OpenVSwitch,
            table if table < Self::PortBinding => Database::Northbound,
            _ => Database::Southbound,
        }
    }

    /// The columns that the agent reads. Interface has none that changes with traffic, so that a
    /// node at rest sends no updates.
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

    /// Whether the server's schema may lack a column: a node with a plain uplink can be steered without it.
    fn may_lack(self, column: &str) -> bool {
        matches!(
            (self, column),
            (Self::PortBinding, "nat_addresses")
                | (Self::Port, "trunks" | "vlan_mode" | "bond_active_slave")
                | (Self::Interface, "options" | "link_state")
        )
    }
}

/// The tables of one database to monitor on the node with this chassis name
/// (`external_ids:system-id`).
///
/// The monitor conditions leave out what they can of other nodes and of pods: gateway routers of
/// other chassis, routes without an output port, switch ports other than router and localnet ones,
/// and port bindings other than those of this chassis' gateway routers. `Datapath_Binding` is not
/// included: the agent monitors it separately, once it knows the port bindings.
#[must_use]
pub fn monitored(database: Database, chassis: &str) -> MonitorRequest {
    let text = |text: &str| Atom::String(Arc::from(text));
    let option_is = |key: &str| {
        let option = Datum::map([(text(key), text(chassis))]);
        Clause::new("options", Function::Includes, option)
    };
    let type_is = |kind: &str| Clause::equal("type", text(kind));
    let has_port = || Clause::new("output_port", Function::NotEqual, Datum::Set(Vec::new()));
    let tables = Table::ALL.into_iter();
    let tables =
        tables.filter(|table| table.database() == database && *table != Table::DatapathBinding);
    let requests = tables.map(|table| {
        let columns = table.columns().iter().copied();
        let (optional, needed): (Vec<_>, Vec<_>) =
            columns.partition(|column| table.may_lack(column));
        let request = TableRequest::new(table.name(), needed);
        let request = optional
            .into_iter()
            .fold(request, TableRequest::optional_column);
        let clauses = match table {
            Table::LogicalRouter => vec![option_is("chassis")],
            Table::StaticRoute => vec![has_port()],
            Table::LogicalSwitchPort => vec![type_is("router"), type_is("localnet")],
            Table::PortBinding => vec![option_is("l3gateway-chassis")],
            _ => return request,
        };
        request.filter(MonitorCondition::AnyOf(clauses))
    });
    MonitorRequest {
        tables: requests.collect(),
    }
}
