//! What the agent knows: the rows of three databases, the groups that follow from them, and the desired state
//! of each bridge. No I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use crate::{
    ids::OfPort,
    ovsdb::Change,
    plan::{BridgePlan, Gates, Install, plan},
    rows::{Applied, Rows, Table},
    topology::{self, Dpu, Incumbents, LocalRouter, SkipReason, Skipped, Topology},
};

/// The desired state of every bridge of the node, by name. An empty plan removes everything of ours from the
/// bridge.
pub type Desired = BTreeMap<Arc<str>, DesiredBridge>;

/// The desired state of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredBridge {
    /// The flows, port flags and static FDB entry that the bridge should have.
    pub plan: BridgePlan,
    /// The number of each port of the bridge except LOCAL, by its untruncated name.
    pub ports: BTreeMap<Arc<str>, OfPort>,
    /// Whether `--flows complete` is set: the plan has all ARP and NDP flows, so OVN-Kubernetes must not manage the
    /// bridge.
    pub alone: bool,
    /// Whether gateway routers have their first external port on the bridge.
    pub has_routers: bool,
}

impl DesiredBridge {
    /// Whether the default network's router has its second external port on the bridge.
    pub(crate) const fn is_egress_gateway(&self) -> bool {
        self.plan.shares_no_flood && !self.has_routers
    }

    /// Whether OVN-Kubernetes could steer the bridge: it has gateway routers, or is the egress-gateway bridge.
    pub(crate) const fn may_be_taken_over(&self) -> bool {
        self.has_routers || self.is_egress_gateway()
    }
}

/// The monitored rows, and the topology that is computed from them.
#[derive(Debug, Default)]
pub struct Model {
    rows: Rows,
    topology: Topology,
    /// This chassis' gateway routers, cached until the rows change.
    local_routers: OnceLock<Vec<LocalRouter>>,
    /// On a DPU, the host's representors and address; `None` on other nodes. The next [`Model::rebuild`] uses it.
    pub(crate) dpu: Option<Dpu>,
    /// The last source of each bridge's group. A group that disappears for a while, as during a
    /// restart of the switch, comes back with the same source.
    pub incumbents: Incumbents,
}

impl Model {
    /// The monitored rows of the three databases.
    #[must_use]
    pub const fn rows(&self) -> &Rows {
        &self.rows
    }

    /// The gateway routers, grouped by bridge, as of the last [`Model::rebuild`].
    #[must_use]
    pub const fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The `configured` name of this node, else `external_ids:host-k8s-nodename`: the host for which a DPU's ovnkube runs.
    pub(crate) fn node_name<'a>(&'a self, configured: Option<&'a str>) -> Option<&'a str> {
        let mut rows = self.rows.open_vswitch.values();
        let host = rows.find_map(|row| row.external_ids.get("host-k8s-nodename"));
        configured.or(host.map(|name| &**name).filter(|name| !name.is_empty()))
    }

    /// This chassis' gateway routers.
    #[must_use]
    pub fn local_routers(&self) -> &[LocalRouter] {
        self.local_routers
            .get_or_init(|| topology::local_routers(&self.rows))
    }

    /// The bridges of this chassis' gateway routers, whether or not they have a group.
    #[must_use]
    pub fn bridges_with_routers(&self) -> BTreeSet<&Arc<str>> {
        let mapped: BTreeSet<_> = self
            .local_routers()
            .iter()
            .flat_map(|router| &router.bridge)
            .collect();
        let bridges = self.rows.bridges.values().map(|bridge| &bridge.name);
        bridges.filter(|name| mapped.contains(name)).collect()
    }

    /// [`Model::bridges_with_routers`], plus the egress-gateway bridge while it has a group.
    #[must_use]
    pub fn bridges_to_steer(&self) -> BTreeSet<&Arc<str>> {
        let mut bridges = self.bridges_with_routers();
        bridges.extend(self.topology.groups.iter().map(|group| &group.bridge));
        bridges
    }

    /// Applies changed rows, but does not rebuild the topology. Returns whether `rebuild` is needed.
    pub fn apply(&mut self, changes: &[Change]) -> bool {
        let mut changed = false;
        for change in changes {
            let is_named = |table: &Table| table.name() == &*change.table;
            let Some(table) = Table::ALL.into_iter().find(is_named) else {
                continue;
            };
            match topology::apply_row(&mut self.rows, table, change.uuid, change.new.as_ref()) {
                Applied::Changed => changed = true,
                Applied::Unchanged => {}
                Applied::Skipped(error) => {
                    changed = true;
                    tracing::warn!(table = table.name(), uuid = %change.uuid, %error, "row skipped");
                }
            }
        }
        if changed {
            self.local_routers = OnceLock::new();
        }
        changed
    }

    /// Recomputes the topology from the rows. Returns whether it has changed.
    pub fn rebuild(&mut self) -> bool {
        let topology = match &self.dpu {
            Some(dpu) => topology::build_on_dpu(&self.rows, &self.incumbents, dpu),
            None => topology::build(&self.rows, &self.incumbents),
        };
        let changed = topology != self.topology;
        let bridges = self.rows.bridges.values();
        let bridges: BTreeSet<_> = bridges.map(|bridge| &bridge.name).collect();
        self.incumbents.retain(|bridge, _| bridges.contains(bridge));
        self.incumbents.extend(topology.incumbents());
        self.topology = topology;
        changed
    }

    /// The desired state of every bridge: its group's plan, or an empty plan if it has no group.
    #[must_use]
    pub fn desired(&self, gates: Gates, install: Install) -> Desired {
        let plan = |bridge: &Arc<str>| match self.topology.group(bridge) {
            Some(group) => plan(group, gates, install),
            None => BridgePlan::empty(bridge),
        };
        let with_routers = self.bridges_with_routers();
        let bridges = self.rows.bridges.values().map(|bridge| {
            let desired = DesiredBridge {
                plan: plan(&bridge.name),
                ports: self.ports(&bridge.ports),
                alone: install == Install::Complete,
                has_routers: with_routers.contains(&bridge.name),
            };
            (Arc::clone(&bridge.name), desired)
        });
        bridges.collect()
    }

    /// The desired state that removes our flows, flags and FDB entries from every bridge.
    #[must_use]
    pub fn unsteered(&self) -> Desired {
        self.desired(Gates::default(), Install::Overlay)
    }

    /// The OpenFlow numbers of the interfaces of these `Port` rows, by interface name.
    fn ports(&self, ports: &[crate::ovsdb::Uuid]) -> BTreeMap<Arc<str>, OfPort> {
        let interfaces = ports
            .iter()
            .filter_map(|port| self.rows.ports.get(port))
            .flat_map(|port| &port.interfaces)
            .filter_map(|interface| self.rows.interfaces.get(interface));
        interfaces
            .filter_map(|interface| Some((Arc::clone(&interface.name), interface.ofport?)))
            .collect()
    }

    /// Warns of bridges that can be neither observed nor steered: they have gateway routers but no uplink or,
    /// on a DPU, no port that leads to the host. The agent goes on with the node's other bridges.
    ///
    /// # Errors
    /// If a bridge has no uplink and no other bridge has a group. A missing representor is no
    /// error, since it may still appear.
    pub fn check_bridges(&self) -> anyhow::Result<()> {
        let lacks_uplink = |reason: &SkipReason| matches!(reason, SkipReason::NoUplink(_));
        let is_fatal = self.topology.groups.is_empty();
        for skipped in &self.topology.skipped {
            let Skipped { object, reason } = skipped;
            anyhow::ensure!(
                !lacks_uplink(reason) || !is_fatal,
                "bridge {object}: {reason}"
            );
            if matches!(reason, SkipReason::NoRepresentor(_)) || lacks_uplink(reason) {
                tracing::warn!(bridge = %object, %reason, "bridge is left out");
            }
        }
        for bridge in self.unknown_bridges() {
            tracing::warn!(%bridge, "--host-representor names a bridge that does not exist");
        }
        Ok(())
    }

    /// The bridges that have a configured host representor, but do not exist.
    pub fn unknown_bridges(&self) -> impl Iterator<Item = &Arc<str>> {
        let configured = self.dpu.iter();
        let named = configured.flat_map(|dpu| dpu.representors.configured().bridges());
        named.filter(|bridge| !self.rows.bridges.values().any(|row| row.name == **bridge))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Network, Node};

    fn model(networks: &[Network]) -> Model {
        let mut node = Node::default();
        node.map("physnet", "breth0");
        node.bridge("breth0", "eth0", &[]);
        node.map("net-br-up", "br-up");
        node.bridge("br-up", "eth1", &[("bridge-uplink", "gone")]);
        for network in networks {
            node.network(network);
        }
        let mut model = Model {
            rows: node.rows(),
            ..Model::default()
        };
        model.rebuild();
        model
    }

    #[test]
    fn a_bridge_without_an_uplink_is_an_error_only_if_there_is_no_other_one() {
        let coral = Network::user_defined("coral", 6).on_uplink("br-up");
        let alone = model(std::slice::from_ref(&coral)).check_bridges();
        let message = alone.unwrap_err().to_string();
        assert!(message.starts_with("bridge br-up: "), "{message}");
        model(&[Network::default_network(), coral])
            .check_bridges()
            .unwrap();
    }
}
