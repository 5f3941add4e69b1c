//! Finds the router ports that may hold static bindings for node IPs, and classifies which writes
//! are allowed on each.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_ovsdb::value::Uuid;
use serde::{Deserialize, Serialize};

use crate::model::{
    rows::{Rows, monitored::Table},
    topology::{LocalRouter, SkipReason, Topology},
};

/// A router port's role, which determines whether our static bindings are inserted, maintained,
/// ignored or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Treatment {
    /// A follower. It receives a row for every node IP.
    Follower,
    /// An uplink's source. Rows left over from its time as a follower are updated or deleted, but
    /// none are inserted.
    UplinkSource,
    /// The default network's router. It learns neighbours dynamically, so our rows are deleted.
    DefaultSource,
    /// A follower still waiting for its datapath, or a router that is ungrouped for an unknown or
    /// transient reason such as an ovs-vswitchd restart. Rows are updated or deleted, but none are
    /// inserted.
    Held,
    /// The router's bridge is paused or steered by another program, so its rows are not touched.
    /// [`targets()`] never returns this. The driver sets it so that the port is still tracked in
    /// case it is deleted.
    Paused,
    /// The router is no longer a follower according to the northbound database. Our rows are
    /// deleted immediately.
    Leaving,
    /// The router was recreated under the same name and northd has not caught up yet. Our rows are
    /// deleted immediately, and inserts wait for northd.
    Recreated,
    /// The port or its router was deleted or moved to another chassis. Our rows are deleted
    /// immediately.
    Gone,
}

impl Treatment {
    /// Returns whether our rows must be deleted immediately. On OVN 23.03, a leftover row for a
    /// deleted port stops northd from working.
    #[must_use]
    pub(crate) const fn is_urgent(self) -> bool {
        matches!(self, Self::Leaving | Self::Recreated | Self::Gone)
    }
}

/// A gateway router's external port that has, or may get, static bindings from neighsteer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The router port's name, as used in the `logical_port` column.
    pub port: Arc<str>,
    /// The UUID of the port's `Logical_Router_Port` row; `None` if the port is gone.
    pub port_row: Option<Uuid>,
    /// The bridge that determines which node IPs the port gets rows for. `None` if the bridge
    /// mapping is missing or the port is not on a local gateway router.
    pub bridge: Option<Arc<str>>,
    /// How our static bindings on this port are handled.
    pub treatment: Treatment,
}

impl Target {
    /// Sets the treatment to [`Treatment::Paused`], unless the port's rows must be deleted at once.
    pub fn keep_rows_unless_removal_is_urgent(&mut self) {
        if !self.treatment.is_urgent() {
            self.treatment = Treatment::Paused;
        }
    }
}

/// Returns the external ports of all local gateway routers, plus the `remembered` ports that this
/// agent has written to before
/// ([`StaticBindings::remembered_ports`](super::StaticBindings::remembered_ports)), sorted by name.
///
/// `local_routers` must be derived from `rows`. Gateway routers on other chassis are excluded
/// because their own agent manages them.
#[must_use]
pub fn targets(
    local_routers: &[LocalRouter],
    rows: &Rows,
    topology: &Topology,
    remembered: &BTreeSet<Arc<str>>,
) -> Vec<Target> {
    let skip_reasons: BTreeMap<&str, &SkipReason> = topology
        .skipped
        .iter()
        .map(|skipped| (&*skipped.object, &skipped.reason))
        .collect();

    let mut targets: BTreeMap<Arc<str>, Target> = BTreeMap::new();
    for local in local_routers {
        let treatment = treatment(local, topology, skip_reasons.get(&*local.router).copied());
        let target = Target {
            port: Arc::clone(&local.port),
            port_row: Some(local.port_row),
            bridge: local.bridge.clone(),
            treatment,
        };
        targets.insert(Arc::clone(&local.port), target);
    }

    for port in remembered {
        targets
            .entry(Arc::clone(port))
            .or_insert_with(|| missing_port_target(port, rows, topology));
    }
    targets.into_values().collect()
}

/// Builds the target for a remembered port that is not on any local gateway router. It is `Gone`
/// unless unreadable rows or an unknown chassis make that uncertain, in which case it is `Held`.
fn missing_port_target(port: &Arc<str>, rows: &Rows, topology: &Topology) -> Target {
    let row = rows.router_ports.iter().find(|(_, row)| row.name == *port);
    // Do not assume that the port is gone just because a router row is unreadable or the local
    // chassis is unknown.
    let has_unreadable_rows = rows
        .unreadable
        .keys()
        .any(|(table, _)| matches!(table, Table::LogicalRouter | Table::LogicalRouterPort));
    let is_uncertain = has_unreadable_rows || (row.is_some() && topology.chassis.is_none());
    Target {
        port: Arc::clone(port),
        port_row: row.map(|(uuid, _)| *uuid),
        bridge: None,
        treatment: if is_uncertain {
            Treatment::Held
        } else {
            Treatment::Gone
        },
    }
}

/// Classifies a router's port. `reason` says why the router is in no group, if it was skipped.
fn treatment(local: &LocalRouter, topology: &Topology, reason: Option<&SkipReason>) -> Treatment {
    // The southbound database still holds an earlier router with this name.
    // northd 23.03 would attach a leftover row to the old router's port and then be unable to
    // delete it.
    if local.has_stale_datapath {
        return Treatment::Recreated;
    }
    let is_default_network = local.network.is_none();
    if is_default_network {
        return Treatment::DefaultSource;
    }

    for group in topology
        .groups
        .iter()
        .filter(|group| !group.is_egress_gateway)
    {
        if group.source.name == local.router {
            return Treatment::UplinkSource;
        }
        let mut followers = group.followers.iter();
        if let Some(router) = followers.find(|router| router.name == local.router) {
            // Without a datapath northd has not seen the port yet.
            return if router.datapath.is_some() {
                Treatment::Follower
            } else {
                Treatment::Held
            };
        }
    }

    match reason {
        // Only delete our rows if the northbound database clearly shows that the router is not a
        // follower. Inconsistent or incomplete data is not enough.
        Some(SkipReason::NoFollower(_)) => Treatment::Leaving,
        _ => Treatment::Held,
    }
}
