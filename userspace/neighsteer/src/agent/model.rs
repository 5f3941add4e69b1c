//! The agent's in-memory model. It caches rows from the three databases and derives the router
//! groups and each bridge's desired state from them. This module does no I/O.
//!
//! A *group* is the set of gateway routers on one bridge. Its *source* is the router that receives
//! the steered ARP and NDP, and its *incumbent* is the source that was chosen last time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use neighsteer_common::ids::OfPort;
use neighsteer_ovn::{
    model::{
        rows::{Applied, Rows, monitored::Table},
        topology::{
            self, Dpu, HostAnswers, HostQuery, Incumbents, LocalRouter, SkipReason, Skipped,
            Topology,
        },
    },
    steering::plan::{BridgePlan, Gates, Install, plan},
};
use neighsteer_ovsdb::cache::Change;

/// Desired state for every bridge on the node, keyed by name. An empty plan removes everything the
/// agent installed on that bridge.
pub(crate) type Desired = BTreeMap<Arc<str>, DesiredBridge>;

/// The desired state of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DesiredBridge {
    /// The flows, port flags and static FDB entry that the bridge should have.
    pub(crate) plan: BridgePlan,
    /// OpenFlow port numbers keyed by untruncated name, excluding LOCAL.
    pub(crate) ports: BTreeMap<Arc<str>, OfPort>,
    /// Whether `--flows complete` is set: the plan has all ARP and NDP flows, so OVN-Kubernetes
    /// must not manage the bridge.
    pub(crate) is_complete_mode: bool,
    /// Whether gateway routers have their first external port on the bridge. A router has a second
    /// one only if the node has an egress-gateway bridge.
    pub(crate) has_routers: bool,
}

impl DesiredBridge {
    /// Whether the default network's router uses the bridge. OVN-Kubernetes sets no-flood flags
    /// only on such bridges.
    pub(crate) const fn carries_default_network(&self) -> bool {
        self.plan.shares_no_flood
    }

    /// Whether the default network's router has its second external port on the bridge.
    pub(crate) const fn is_egress_gateway(&self) -> bool {
        self.carries_default_network() && !self.has_routers
    }

    /// Whether OVN-Kubernetes could steer the bridge: it has gateway routers, or is the
    /// egress-gateway bridge.
    pub(crate) const fn may_be_steered_by_ovnkube(&self) -> bool {
        self.has_routers || self.is_egress_gateway()
    }
}

/// The monitored rows, and the topology that is computed from them.
#[derive(Debug, Default)]
pub(crate) struct Model {
    rows: Rows,
    topology: Topology,
    /// This chassis' gateway routers, cached until the rows change.
    local_routers: OnceLock<Vec<LocalRouter>>,
    /// On a DPU, the host's representors and address; `None` on other nodes. The next
    /// [`Model::rebuild`] uses it.
    pub(crate) dpu: Option<Dpu>,
    /// The bridges that must be asked for the host's port, as of the last [`Model::rebuild`].
    pub(crate) host_queries: BTreeSet<HostQuery>,
    /// What those bridges have said. The next [`Model::rebuild`] uses it.
    pub(crate) host_answers: HostAnswers,
    /// Whether no flows are planned from this model, so that it can keep a bridge whose settings
    /// name the wrong port for the host.
    pub(crate) only_observes: bool,
    /// The interfaces on which a shared tc block has kept the eBPF program from attaching.
    pub(crate) shared_blocks: BTreeSet<String>,
    /// The most recent source for each bridge. This lets a group keep its source if it disappears
    /// briefly, for example while the switch restarts.
    pub(crate) incumbents: Incumbents,
}

impl Model {
    /// The monitored rows of the three databases.
    #[must_use]
    pub(crate) const fn rows(&self) -> &Rows {
        &self.rows
    }

    /// The gateway routers, grouped by bridge, as of the last [`Model::rebuild`].
    #[must_use]
    pub(crate) const fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Returns the `configured` node name, falling back to `external_ids:host-k8s-nodename`, which
    /// identifies the host that a DPU's ovnkube serves.
    pub(crate) fn node_name<'a>(&'a self, configured: Option<&'a str>) -> Option<&'a str> {
        let host_name = self
            .rows
            .open_vswitch
            .values()
            .find_map(|row| row.external_ids.get("host-k8s-nodename"))
            .map(|name| &**name)
            .filter(|name| !name.is_empty());
        configured.or(host_name)
    }

    /// This chassis' gateway routers.
    #[must_use]
    pub(crate) fn local_routers(&self) -> &[LocalRouter] {
        self.local_routers
            .get_or_init(|| topology::local_routers(&self.rows))
    }

    /// Returns the bridges used by local gateway routers, whether or not they have a group.
    #[must_use]
    pub(crate) fn bridges_with_routers(&self) -> BTreeSet<&Arc<str>> {
        let router_bridges: BTreeSet<_> = self
            .local_routers()
            .iter()
            .flat_map(|router| &router.bridge)
            .collect();
        self.rows
            .bridges
            .values()
            .map(|bridge| &bridge.name)
            .filter(|name| router_bridges.contains(name))
            .collect()
    }

    /// [`Model::bridges_with_routers`], plus the egress-gateway bridge while it has a group.
    #[must_use]
    pub(crate) fn bridges_to_steer(&self) -> BTreeSet<&Arc<str>> {
        let mut bridges = self.bridges_with_routers();
        bridges.extend(self.topology.groups.iter().map(|group| &group.bridge));
        bridges
    }

    /// Applies changed rows, but does not rebuild the topology. Returns whether `rebuild` is
    /// needed.
    pub(crate) fn apply(&mut self, changes: &[Change]) -> bool {
        let mut changed = false;
        for change in changes {
            let matches_name = |table: &Table| table.name() == &*change.table;
            let Some(table) = Table::ALL.into_iter().find(matches_name) else {
                continue;
            };
            match topology::apply_row(&mut self.rows, table, change.uuid, change.new.as_ref()) {
                Applied::Changed => changed = true,
                Applied::Unchanged => {}
                Applied::Skipped(error) => {
                    changed = true;
                    tracing::warn!(table = table.name(), uuid = %change.uuid, %error, "skipping an invalid database row");
                }
            }
        }
        if changed {
            self.local_routers = OnceLock::new();
        }
        changed
    }

    /// Recomputes the topology from the rows. Returns whether it has changed.
    pub(crate) fn rebuild(&mut self) -> bool {
        let (mut topology, host_queries) = topology::build_with_answers(
            &self.rows,
            &self.incumbents,
            self.dpu.as_ref(),
            &self.host_answers,
            self.only_observes,
        );
        topology.exclude_shared_blocks(&self.rows, &self.shared_blocks);
        self.host_queries = host_queries;
        let changed = topology != self.topology;
        let bridges: BTreeSet<_> = self
            .rows
            .bridges
            .values()
            .map(|bridge| &bridge.name)
            .collect();
        self.incumbents.retain(|bridge, _| bridges.contains(bridge));
        self.incumbents.extend(topology.incumbents());
        self.topology = topology;
        changed
    }

    /// The desired state of every bridge: its group's plan, or an empty plan if it has no group.
    #[must_use]
    pub(crate) fn desired(&self, gates: Gates, install: Install) -> Desired {
        let plan_for = |bridge: &Arc<str>| match self.topology.group(bridge) {
            Some(group) => plan(group, gates, install),
            None => BridgePlan::empty(bridge),
        };
        let with_routers = self.bridges_with_routers();
        self.rows
            .bridges
            .values()
            .map(|bridge| {
                let desired = DesiredBridge {
                    plan: plan_for(&bridge.name),
                    ports: self.ports(&bridge.ports),
                    is_complete_mode: install == Install::Complete,
                    has_routers: with_routers.contains(&bridge.name),
                };
                (Arc::clone(&bridge.name), desired)
            })
            .collect()
    }

    /// The desired state that removes our flows, flags and FDB entries from every bridge.
    #[must_use]
    pub(crate) fn unsteered(&self) -> Desired {
        self.desired(Gates::default(), Install::Overlay)
    }

    /// Maps each interface in the given `Port` rows to its OpenFlow port number.
    fn ports(&self, ports: &[neighsteer_ovsdb::value::Uuid]) -> BTreeMap<Arc<str>, OfPort> {
        ports
            .iter()
            .filter_map(|port| self.rows.ports.get(port))
            .flat_map(|port| &port.interfaces)
            .filter_map(|interface| self.rows.interfaces.get(interface))
            .filter_map(|interface| Some((Arc::clone(&interface.name), interface.ofport?)))
            .collect()
    }

    /// Warns about bridges that have gateway routers but cannot be observed or steered because they
    /// lack an uplink or a known port of the host. Other bridges are unaffected.
    ///
    /// # Errors
    /// If a bridge lacks an uplink and no other bridge has a group. A missing representor is not an
    /// error, since it may appear later.
    pub(crate) fn check_bridges(&self) -> anyhow::Result<()> {
        let lacks_uplink = |reason: &SkipReason| matches!(reason, SkipReason::NoUplink(_));
        let has_no_groups = self.topology.groups.is_empty();
        for skipped in &self.topology.skipped {
            let Skipped { object, reason } = skipped;
            if lacks_uplink(reason) && has_no_groups {
                anyhow::bail!("bridge {object}: {reason}");
            }
            if matches!(reason, SkipReason::NoRepresentor(_)) || lacks_uplink(reason) {
                tracing::warn!(bridge = %object, %reason, "cannot observe or steer a bridge");
            }
        }
        for bridge in self.unknown_bridges() {
            tracing::warn!(%bridge, "--host-representor names a bridge that does not exist");
        }
        Ok(())
    }

    /// The bridges that have a configured host representor, but do not exist.
    pub(crate) fn unknown_bridges(&self) -> impl Iterator<Item = &Arc<str>> {
        self.dpu
            .iter()
            .flat_map(|dpu| dpu.representors.configured().bridges())
            .filter(|bridge| !self.rows.bridges.values().any(|row| row.name == **bridge))
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::fixtures::{Network, Node};

    use super::*;

    fn model(networks: &[Network]) -> Model {
        let mut node = Node::default();
        node.add_bridge_mapping("physnet", "breth0");
        node.add_bridge("breth0", "eth0", &[]);
        node.add_bridge_mapping("net-br-up", "br-up");
        node.add_bridge("br-up", "eth1", &[("bridge-uplink", "gone")]);
        for network in networks {
            node.add_network(network);
        }
        let mut model = Model {
            rows: node.rows(),
            ..Model::default()
        };
        model.rebuild();
        model
    }

    #[test]
    fn missing_uplink_fails_only_without_another_usable_bridge() {
        let without_uplink = Network::user_defined("coral", 6).on_uplink("br-up");
        let result = model(std::slice::from_ref(&without_uplink)).check_bridges();
        let message = result.unwrap_err().to_string();
        assert!(message.starts_with("bridge br-up: "), "{message}");
        model(&[Network::default_network(), without_uplink])
            .check_bridges()
            .unwrap();
    }
}
