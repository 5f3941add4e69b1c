//! Which ports may hold static bindings of node IPs, and what may be done there.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        rows::{Rows, Table},
        topology::{LocalRouter, SkipReason, Topology},
    },
    ovsdb::Uuid,
};

/// A router port's role, which decides whether our static bindings there are inserted, only maintained, left or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Treatment {
    /// A follower's port: every node IP is written there.
    Follower,
    /// The port of an uplink's source: rows from its time as a follower are updated and deleted, and none is
    /// inserted.
    UplinkSource,
    /// The port of the default network's router, which learns by itself: our rows there are
    /// deleted.
    DefaultSource,
    /// A follower without a datapath yet, or a router that is in no group for an unknown or passing reason, such as a
    /// restart of ovs-vswitchd: its rows are updated and deleted, and none is added.
    Held,
    /// The router's bridge is left alone, because it is paused or another program steers it: the rows stay as
    /// they are. [`targets()`] never returns this. The driver sets it, so that the port is remembered in case
    /// it goes.
    Paused,
    /// A router that the northbound database no longer makes a follower: our rows are deleted at
    /// once.
    Leaving,
    /// The router was recreated under the same name, and northd has not seen that yet: our rows are
    /// deleted at once, and none is inserted until it has.
    Recreated,
    /// The port or its router is gone, or on another chassis: our rows are deleted at once.
    Gone,
}

impl Treatment {
    /// Whether all our rows must be deleted at once: on OVN 23.03, a row that is left for a deleted
    /// port stops northd.
    #[must_use]
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Leaving | Self::Recreated | Self::Gone)
    }
}

/// A gateway router's external port that has, or may get, static bindings from neighsteer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The router port's name, `logical_port` of its rows.
    pub port: Arc<str>,
    /// The UUID of the port's `Logical_Router_Port` row; `None` if the port is gone.
    pub port_row: Option<Uuid>,
    /// The bridge for whose nodes the port gets rows; `None` if no bridge mapping names one, or no gateway router of
    /// this chassis has the port.
    pub bridge: Option<Arc<str>>,
    /// Whether our static bindings at the port are inserted, only maintained, left or deleted.
    pub treatment: Treatment,
}

impl Target {
    /// Sets the treatment to [`Treatment::Paused`], unless the port's rows must be deleted at once.
    pub fn leave_alone(&mut self) {
        if !self.treatment.is_urgent() {
            self.treatment = Treatment::Paused;
        }
    }
}

/// The external ports of this chassis' gateway routers, and the `remembered` ports to which this
/// agent has written before ([`StaticBindings::remembered`](super::StaticBindings::remembered)).
/// Sorted by the port's name.
///
/// `local_routers` must come from `rows`. Ports of other chassis' gateway routers are no targets:
/// the agent there owns them.
#[must_use]
pub fn targets(
    local_routers: &[LocalRouter],
    rows: &Rows,
    topology: &Topology,
    remembered: &BTreeSet<Arc<str>>,
) -> Vec<Target> {
    let reasons: BTreeMap<&str, &SkipReason> = topology
        .skipped
        .iter()
        .map(|skipped| (&*skipped.object, &skipped.reason))
        .collect();
    let mut targets: BTreeMap<Arc<str>, Target> = BTreeMap::new();
    for local in local_routers {
        let treatment = treatment(local, topology, reasons.get(&*local.router).copied());
        let target = Target {
            port: Arc::clone(&local.port),
            port_row: Some(local.port_row),
            bridge: local.bridge.clone(),
            treatment,
        };
        targets.insert(Arc::clone(&local.port), target);
    }
    for port in remembered {
        let entry = targets.entry(Arc::clone(port));
        entry.or_insert_with(|| missing(port, rows, topology));
    }
    targets.into_values().collect()
}

/// The target for a port that may have our rows, but is on no gateway router of this chassis: `Gone`, or `Held` if
/// unreadable rows or an unknown chassis leave that in doubt.
fn missing(port: &Arc<str>, rows: &Rows, topology: &Topology) -> Target {
    let row = rows.router_ports.iter().find(|(_, row)| row.name == *port);
    // A port does not count as gone if a router's row is merely unreadable, or if the agent does
    // not know its own chassis.
    let unreadable = rows
        .unreadable
        .keys()
        .any(|(table, _)| matches!(table, Table::LogicalRouter | Table::LogicalRouterPort));
    let unknown = unreadable || (row.is_some() && topology.chassis.is_none());
    Target {
        port: Arc::clone(port),
        port_row: row.map(|(uuid, _)| *uuid),
        bridge: None,
        treatment: if unknown {
            Treatment::Held
        } else {
            Treatment::Gone
        },
    }
}

fn treatment(local: &LocalRouter, topology: &Topology, reason: Option<&SkipReason>) -> Treatment {
    // northd 23.03 would give a row that stays to the former router's port, and could not delete that.
    if local.is_former_in_southbound {
        return Treatment::Recreated;
    }
    if local.network.is_none() {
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
        // The northbound database says that the router is no follower (any more). A contradictory or
        // incomplete answer does not count.
        Some(SkipReason::NoFollower(_)) => Treatment::Leaving,
        _ => Treatment::Held,
    }
}
