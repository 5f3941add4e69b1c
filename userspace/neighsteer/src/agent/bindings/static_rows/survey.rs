//! Reads which static bindings are ours: for the agent, a dry run, `cleanup` and `doctor`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_ovn::constants::is_external_port;

use crate::{
    agent::{config::Connection, db::oneshot, model::Model},
    openflow::{Switch, SwitchError},
    ovsdb::{MonitorRequest, Snapshot, SnapshotError, TableRequest},
    plan::{COOKIE, MANAGER_COOKIE, is_steered_by_others},
    rows::Table,
    statics::{COLUMNS, Masquerade, Owner, StaticRow, TABLE, claim_earlier, marked_mac},
    topology::LocalRouter,
};

/// OVN-Kubernetes' own steering on a bridge, as the flows show it.
#[derive(Debug)]
pub(crate) enum Gate {
    /// OVN-Kubernetes steers the bridge.
    On,
    /// OVN-Kubernetes does not steer: the bridge has flows from OVN-Kubernetes or the agent, but no steering flows from
    /// OVN-Kubernetes.
    Off,
    /// The bridge has neither OVN-Kubernetes' flows nor ours, as after a restart of ovs-vswitchd;
    /// or that daemon does not run.
    NoFlows,
    /// The flows could not be read.
    Unknown(SwitchError),
}

impl Gate {
    /// True if the bridge's flows show whether OVN-Kubernetes itself steers it.
    pub(crate) const fn is_known(&self) -> bool {
        matches!(self, Self::On | Self::Off)
    }

    async fn read(switch: &Switch, bridge: &str) -> Result<Self, SwitchError> {
        let theirs = switch.dump_flows(bridge, Some(MANAGER_COOKIE)).await?;
        Ok(if is_steered_by_others(&theirs) {
            Self::On
        } else if theirs.is_empty() && switch.dump_flows(bridge, Some(COOKIE)).await?.is_empty() {
            Self::NoFlows
        } else {
            Self::Off
        })
    }
}

/// Reads from the flows whether OVN-Kubernetes itself steers each bridge that has gateway routers, including bridges
/// without a group.
pub(crate) async fn gates(connection: &Connection, model: &Model) -> BTreeMap<Arc<str>, Gate> {
    let bridges: Vec<_> = model.bridges_with_routers().into_iter().cloned().collect();
    gates_of(connection, bridges).await
}

/// Reads from the flows whether OVN-Kubernetes itself steers each of these bridges.
pub(crate) async fn gates_of(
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

/// The bridges for which it is unknown whether OVN-Kubernetes itself steers them.
pub(crate) fn unknown(gates: &BTreeMap<Arc<str>, Gate>) -> BTreeSet<Arc<str>> {
    let unknown = gates.iter().filter(|(_, gate)| !gate.is_known());
    unknown.map(|(bridge, _)| Arc::clone(bridge)).collect()
}

/// The static bindings at the external ports of this node's gateway routers, and at those that no router has.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The rows, sorted by port and address.
    pub(crate) rows: Vec<StaticRow>,
    /// The ports of these rows that no router has.
    pub(crate) gone: BTreeSet<Arc<str>>,
    /// Whether OVN-Kubernetes itself steers, by bridge.
    pub(crate) gates: BTreeMap<Arc<str>, Gate>,
    /// The configured masquerade subnets, and those that the routers have routes for.
    pub(crate) masquerade: Masquerade,
    /// The bridge of each port.
    bridges: BTreeMap<Arc<str>, Arc<str>>,
}

impl Survey {
    /// Reads the static bindings, and determines which are ours. `recorded` are the ports that an earlier release listed in
    /// the state file.
    ///
    /// # Errors
    /// If the northbound database does not answer.
    pub(crate) async fn read(
        connection: &Connection,
        local_routers: &[LocalRouter],
        gates: BTreeMap<Arc<str>, Gate>,
        recorded: &BTreeSet<Arc<str>>,
        masquerade: &Masquerade,
    ) -> Result<Self, SnapshotError> {
        let routes = Table::StaticRoute.name();
        let columns = ["ip_prefix", "nexthop", "output_port"];
        let request = request(&COLUMNS).table(TableRequest::new(routes, columns));
        let snapshot = oneshot::read(connection, request).await?;
        let ports = Ports::of(&snapshot, local_routers);
        let routed = snapshot.rows(routes).filter_map(|(_, route)| {
            let port = route.optional_string("output_port").ok()??;
            if !ports.local.contains(&port) {
                return None;
            }
            let prefix = route.string("ip_prefix").ok()?;
            let next_hop = route.string("nexthop").ok()?;
            Masquerade::of_route(&prefix, &next_hop)
        });
        let masquerade = masquerade.with(routed);

        let mut rows: Vec<_> = snapshot
            .rows(TABLE)
            .filter_map(|(uuid, row)| StaticRow::parse(uuid, row).ok())
            .filter(|row| ports.is_local_or_deleted(&row.port))
            .collect();
        rows.sort_by(|one, other| (&one.port, one.ip).cmp(&(&other.port, other.ip)));
        let is_off = |bridge: &str| matches!(gates.get(bridge), Some(Gate::Off));
        claim_earlier(&mut rows, recorded, local_routers, &masquerade, is_off);

        let gone = rows.iter().map(|row| &row.port);
        let gone = gone.filter(|port| !ports.local.contains(*port));
        let local_routers = local_routers.iter();
        let bridges = local_routers
            .filter_map(|local| Some((Arc::clone(&local.port), local.bridge.clone()?)));
        Ok(Self {
            gone: gone.cloned().collect(),
            bridges: bridges.collect(),
            rows,
            gates,
            masquerade,
        })
    }

    /// The ports that have rows of ours.
    pub(crate) fn ports(&self) -> BTreeSet<Arc<str>> {
        let ours = self.rows.iter().filter(|row| row.owner != Owner::Foreign);
        ours.map(|row| Arc::clone(&row.port)).collect()
    }

    /// True if it is known for each bridge whether OVN-Kubernetes steers it. A later survey would then identify no
    /// further row as ours.
    pub(crate) fn is_conclusive(&self) -> bool {
        self.gates.values().all(Gate::is_known)
    }

    /// The rows that cannot be shown to be ours, and are not known to be in use by OVN-Kubernetes either.
    pub(crate) fn unexplained(&self) -> impl Iterator<Item = &StaticRow> {
        self.rows.iter().filter(|row| {
            let gate = self
                .bridges
                .get(&row.port)
                .and_then(|bridge| self.gates.get(bridge));
            let is_theirs = matches!(gate, Some(Gate::On))
                || row.ip.is_some_and(|ip| self.masquerade.contains(ip));
            row.owner == Owner::Foreign && (!is_theirs || self.gone.contains(&row.port))
        })
    }
}

/// The external ports, of this node's gateway routers or of deleted ones, that have a row whose UUID has our mark.
/// It reads less than [`Survey::read`], so such a row may not be ours.
///
/// # Errors
/// If the northbound database does not answer.
pub(crate) async fn marked_ports(
    connection: &Connection,
    model: &Model,
) -> Result<BTreeSet<Arc<str>>, SnapshotError> {
    let snapshot = oneshot::read(connection, request(&["logical_port"])).await?;
    let ports = Ports::of(&snapshot, model.local_routers());
    let rows = snapshot.rows(TABLE);
    let marked = rows.filter(|(uuid, _)| marked_mac(*uuid).is_some());
    let marked = marked.filter_map(|(_, row)| row.string("logical_port").ok());
    Ok(marked
        .filter(|port| ports.is_local_or_deleted(port))
        .collect())
}

/// A request for static bindings and router ports in one snapshot, so that a port that is newer than
/// the model does not count as gone.
fn request(columns: &[&'static str]) -> MonitorRequest {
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
    fn of(snapshot: &Snapshot, local_routers: &[LocalRouter]) -> Self {
        let all = snapshot.rows(Table::LogicalRouterPort.name());
        Self {
            local: local_routers
                .iter()
                .map(|local| Arc::clone(&local.port))
                .collect(),
            all: all.filter_map(|(_, row)| row.string("name").ok()).collect(),
        }
    }

    /// Whether `port` is the external port of one of this node's gateway routers, or of any deleted gateway router.
    fn is_local_or_deleted(&self, port: &str) -> bool {
        self.local.contains(port) || (is_external_port(port) && !self.all.contains(port))
    }
}
