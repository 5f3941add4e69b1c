//! Scans the northbound database to work out which static bindings belong to us. Used by the agent,
//! dry runs, `cleanup` and `doctor`.
//!
//! Our rows carry a marker in their UUID. An earlier release didn't mark them, and OVN-Kubernetes
//! writes similar rows when its own steering feature gate is on. Unmarked rows are therefore
//! attributed using each bridge's [`Gate`].

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_openflow::{error::SwitchError, switch::Switch};
use neighsteer_ovn::{
    mirroring::statics::{COLUMNS, Owner, StaticRow, TABLE, claim_unmarked_rows, marked_mac},
    model::{
        constants::is_external_port, masquerade::Masquerade, rows::monitored::Table,
        topology::LocalRouter,
    },
    steering::plan::{COOKIE, MANAGER_COOKIE, is_steered_by_others},
};
use neighsteer_ovsdb::{
    snapshot::{Snapshot, SnapshotError},
    wire::monitor::{MonitorRequest, TableRequest},
};

use crate::agent::{config::Connection, db::oneshot, model::Model};

/// Whether OVN-Kubernetes is steering a bridge itself, as inferred from the flows.
#[derive(Debug)]
pub(crate) enum Gate {
    /// OVN-Kubernetes steers the bridge.
    On,
    /// The bridge has flows from OVN-Kubernetes or the agent, but OVN-Kubernetes hasn't installed
    /// any steering flows.
    Off,
    /// Either ovs-vswitchd isn't running, or the bridge has no flows from OVN-Kubernetes or the
    /// agent (after a restart, for example).
    NoFlows,
    /// The flows could not be read.
    Unknown(SwitchError),
}

impl Gate {
    /// Returns `true` if the flows were conclusive.
    pub(crate) const fn is_known(&self) -> bool {
        matches!(self, Self::On | Self::Off)
    }

    async fn read(switch: &Switch, bridge: &str) -> Result<Self, SwitchError> {
        let ovnkube_flows = switch.dump_flows(bridge, Some(MANAGER_COOKIE)).await?;
        Ok(if is_steered_by_others(&ovnkube_flows) {
            Self::On
        } else if ovnkube_flows.is_empty()
            && switch.dump_flows(bridge, Some(COOKIE)).await?.is_empty()
        {
            Self::NoFlows
        } else {
            Self::Off
        })
    }
}

/// Reads the [`Gate`] for every bridge with gateway routers, including bridges without a group.
pub(crate) async fn read_ovnkube_steering_gates(
    connection: &Connection,
    model: &Model,
) -> BTreeMap<Arc<str>, Gate> {
    let bridges: Vec<_> = model.bridges_with_routers().into_iter().cloned().collect();
    read_gates(connection, bridges).await
}

/// Reads the [`Gate`] for each of `bridges`.
pub(crate) async fn read_gates(
    connection: &Connection,
    bridges: Vec<Arc<str>>,
) -> BTreeMap<Arc<str>, Gate> {
    let switch = Switch::new(&connection.ovs_run_directory);
    let mut gates = BTreeMap::new();
    for bridge in bridges {
        let gate = Gate::read(&switch, &bridge)
            .await
            .unwrap_or_else(|error| match error {
                SwitchError::SocketMissing { .. } | SwitchError::Refused { .. } => Gate::NoFlows,
                error => Gate::Unknown(error),
            });
        gates.insert(bridge, gate);
    }
    gates
}

/// Returns the bridges whose [`Gate`] is inconclusive.
pub(crate) fn inconclusive_bridges(gates: &BTreeMap<Arc<str>, Gate>) -> BTreeSet<Arc<str>> {
    gates
        .iter()
        .filter(|(_, gate)| !gate.is_known())
        .map(|(bridge, _)| Arc::clone(bridge))
        .collect()
}

/// Static bindings on external ports that either belong to a local gateway router or no longer
/// exist.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The rows, sorted by port and address.
    pub(crate) rows: Vec<StaticRow>,
    /// Ports referenced by `rows` that no longer exist.
    pub(crate) deleted_ports: BTreeSet<Arc<str>>,
    /// Whether OVN-Kubernetes is steering each bridge itself.
    pub(crate) ovnkube_feature_gates: BTreeMap<Arc<str>, Gate>,
    /// The configured masquerade subnets, plus any found in router routes.
    pub(crate) masquerade: Masquerade,
    /// Maps each port to its bridge.
    bridges: BTreeMap<Arc<str>, Arc<str>>,
}

impl Survey {
    /// Reads the static bindings, and determines which are ours. `state_file_ports` are the ports that an
    /// earlier release listed in the state file.
    ///
    /// # Errors
    /// Fails if the northbound database doesn't respond.
    pub(crate) async fn read(
        connection: &Connection,
        local_routers: &[LocalRouter],
        gates: BTreeMap<Arc<str>, Gate>,
        state_file_ports: &BTreeSet<Arc<str>>,
        masquerade: &Masquerade,
    ) -> Result<Self, SnapshotError> {
        let route_table = Table::StaticRoute.name();
        let columns = ["ip_prefix", "nexthop", "output_port"];
        let request =
            bindings_and_ports_request(&COLUMNS).table(TableRequest::new(route_table, columns));
        let snapshot = oneshot::read(connection, request).await?;
        let ports = Ports::from_snapshot(&snapshot, local_routers);
        // OVN-Kubernetes writes its own static bindings for addresses in the masquerade subnets.
        // The local routers' routes show which subnets those are.
        let extra_subnets_from_routes = snapshot.rows(route_table).filter_map(|(_, route)| {
            let port = route.optional_string("output_port").ok().flatten()?;
            if !ports.local.contains(&port) {
                return None;
            }
            let prefix = route.string("ip_prefix").ok()?;
            let next_hop = route.string("nexthop").ok()?;
            Masquerade::subnet_from_route(&prefix, &next_hop)
        });
        let masquerade = masquerade.with(extra_subnets_from_routes);

        let mut rows: Vec<_> = snapshot
            .rows(TABLE)
            .filter_map(|(uuid, row)| StaticRow::parse(uuid, row).ok())
            .filter(|row| ports.is_local_or_deleted(&row.port))
            .collect();
        rows.sort_by(|one, other| (&one.port, one.ip).cmp(&(&other.port, other.ip)));
        let is_gate_off = |bridge: &str| matches!(gates.get(bridge), Some(Gate::Off));
        claim_unmarked_rows(
            &mut rows,
            state_file_ports,
            local_routers,
            &masquerade,
            is_gate_off,
        );

        let deleted_ports = rows
            .iter()
            .map(|row| &row.port)
            .filter(|port| !ports.local.contains(*port));
        let bridges = local_routers
            .iter()
            .filter_map(|local| Some((Arc::clone(&local.port), local.bridge.clone()?)));
        Ok(Self {
            deleted_ports: deleted_ports.cloned().collect(),
            bridges: bridges.collect(),
            rows,
            ovnkube_feature_gates: gates,
            masquerade,
        })
    }

    /// Returns the ports where we own rows.
    pub(crate) fn ports(&self) -> BTreeSet<Arc<str>> {
        self.rows
            .iter()
            .filter(|row| row.owner != Owner::Foreign)
            .map(|row| Arc::clone(&row.port))
            .collect()
    }

    /// Returns `true` if every bridge's gate is known, meaning that another survey wouldn't
    /// identify any more rows as ours.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.ovnkube_feature_gates.values().all(Gate::is_known)
    }

    /// Returns rows that are neither provably ours nor known to be used by OVN-Kubernetes.
    pub(crate) fn rows_with_unknown_owner(&self) -> impl Iterator<Item = &StaticRow> {
        self.rows.iter().filter(|row| {
            let gate = self
                .bridges
                .get(&row.port)
                .and_then(|bridge| self.ovnkube_feature_gates.get(bridge));
            let is_used_by_ovn_kubernetes = matches!(gate, Some(Gate::On))
                || row.ip.is_some_and(|ip| self.masquerade.contains(ip));
            row.owner == Owner::Foreign
                && (!is_used_by_ovn_kubernetes || self.deleted_ports.contains(&row.port))
        })
    }
}

/// Returns the external ports on local or deleted gateway routers that have a row with our UUID
/// marker.
///
/// This reads less data than [`Survey::read`], so it can return false positives.
///
/// # Errors
/// Fails if the northbound database doesn't respond.
pub(crate) async fn read_ports_with_marked_rows(
    connection: &Connection,
    model: &Model,
) -> Result<BTreeSet<Arc<str>>, SnapshotError> {
    let snapshot = oneshot::read(connection, bindings_and_ports_request(&["logical_port"])).await?;
    let ports = Ports::from_snapshot(&snapshot, model.local_routers());
    let marked = snapshot
        .rows(TABLE)
        .filter(|(uuid, _)| marked_mac(*uuid).is_some())
        .filter_map(|(_, row)| row.string("logical_port").ok());
    Ok(marked
        .filter(|port| ports.is_local_or_deleted(port))
        .collect())
}

/// Requests static bindings and router ports in a single snapshot, so that a port newer than the
/// model isn't mistaken for a deleted one.
fn bindings_and_ports_request(columns: &[&'static str]) -> MonitorRequest {
    MonitorRequest::new()
        .table(TableRequest::new(TABLE, columns.iter().copied()))
        .table(TableRequest::new(Table::LogicalRouterPort.name(), ["name"]))
}

/// Names of router ports.
struct Ports {
    /// The external ports of this node's gateway routers.
    local: BTreeSet<Arc<str>>,
    all: BTreeSet<Arc<str>>,
}

impl Ports {
    fn from_snapshot(snapshot: &Snapshot, local_routers: &[LocalRouter]) -> Self {
        let all = snapshot.rows(Table::LogicalRouterPort.name());
        Self {
            local: local_routers
                .iter()
                .map(|local| Arc::clone(&local.port))
                .collect(),
            all: all.filter_map(|(_, row)| row.string("name").ok()).collect(),
        }
    }

    /// Returns `true` if `port` is an external port on a local or deleted gateway router.
    fn is_local_or_deleted(&self, port: &str) -> bool {
        self.local.contains(port) || (is_external_port(port) && !self.all.contains(port))
    }
}
