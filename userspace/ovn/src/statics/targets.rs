//! Which ports may hold static bindings of node IPs, and what may be done there.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    ovsdb::Uuid,
    rows::{Rows, Table},
    topology::{LocalRouter, SkipReason, Topology},
};

/// What may be done with the rows of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Treatment {
    /// A follower's port: every node IP is written there.
    Follower,
    /// The port of an uplink's source: rows from its time as a follower are updated and deleted, and none is
    /// inserted.
    UplinkSource,
    /// The port of the default network's router: the router learns by itself, and our rows there go.
    DefaultSource,
    /// A router that is in no group for a reason that the switch has, or that is not known, such as
    /// while ovs-vswitchd restarts: its rows are updated and deleted, and none is inserted.
    Held,
    /// The router's bridge is left alone, because it is paused or another program steers it: the rows stay as
    /// they are. [`targets()`] never returns this. The driver sets it, so that the port is remembered in case
    /// it goes.
    Paused,
    /// A router that the northbound database no longer makes a follower: its rows go at once.
    Leaving,
    /// The router was deleted and made again under the same name, and northd has not seen that yet:
    /// rows go at once, and none is inserted before northd has.
    Recreated,
    /// The port or its router is gone, or on another chassis: the rows that we wrote go at once.
    Gone,
}

impl Treatment {
    /// Whether all our rows go at once: on OVN 23.03, a row that is left for a deleted port stops northd.
    #[must_use]
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Leaving | Self::Recreated | Self::Gone)
    }
}

/// A port that holds, or may hold, rows of ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The router port's name, `logical_port` of its rows.
    pub port: Arc<str>,
    /// Its row in `Logical_Router_Port`; `None` if the port is gone.
    pub port_row: Option<Uuid>,
    /// The bridge whose nodes it should know; `None` if no mapping names one.
    pub bridge: Option<Arc<str>>,
    /// What may be done there.
    pub treatment: Treatment,
}

impl Target {
    /// Its rows stay as they are, unless they could stop northd.
    pub fn leave_alone(&mut self) {
        if !self.treatment.is_urgent() {
            self.treatment = Treatment::Paused;
        }
    }
}

/// The ports of this chassis' gateway routers, and those that `remembered` names besides: ports to
/// which this agent has written once ([`StaticBindings::remembered`](super::StaticBindings::remembered)).
/// Sorted by the port's name.
///
/// `local_routers` are those of the rows. Ports of other chassis' gateway routers are no targets: the agent there owns them.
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

/// A port that was written to and that no gateway router of this chassis has.
fn missing(port: &Arc<str>, rows: &Rows, topology: &Topology) -> Target {
    let row = rows.router_ports.iter().find(|(_, row)| row.name == *port);
    // A router whose row cannot be read, or an agent that does not know its own chassis, is no
    // reason to take a port for gone that is there.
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
    for group in topology.groups.iter().filter(|it| !it.is_egress_gateway) {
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
