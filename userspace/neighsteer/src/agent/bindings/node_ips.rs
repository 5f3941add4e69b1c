//! Turns the addresses of nodes into static bindings.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::{
    node_probes::Probes,
    static_rows::{
        Inherited, StaticRows,
        survey::{self, Survey},
    },
};
use crate::{
    agent::{
        clock::Clock,
        config::{Config, Connection, NodeConfig},
        db::{connect::Databases, locks::lock_name},
        errors::chain,
        mode::NodeMode,
        model::Model,
        state::StateFile,
        tasks::{if_any, pass_on_panic},
    },
    gateway::Gateway,
    ids::Mac,
    nodes::Inventory,
    ovsdb::LockState,
    sources::{self, NodeFeed, SourceEnded, SourceStatus},
    statics::{
        self, BridgeBindings, Confirmations, Mode, OwnNode, Strategy, Target, WantedBindings,
        Warning, Why, northd_version, own_node, rows_wanted, strategy, targets, wanted,
    },
    topology::{BridgeGroup, Topology},
};

/// The most new warnings about nodes that are logged at once; `status` has them all.
const MAX_LOGGED_WARNINGS: usize = 10;

/// Watches the Node objects, and maintains the followers' `Static_MAC_Binding` rows for the nodes' IPs.
#[derive(Debug)]
pub struct NodeBindings {
    config: NodeConfig,
    /// [`Model::node_name`] as of the last `follow_name`.
    name: Option<String>,
    /// `None` if no source of nodes is configured: then rows of earlier runs are withdrawn.
    feed: Option<NodeFeed>,
    /// The northbound `Static_MAC_Binding` rows.
    pub rows: StaticRows,
    /// The probes of nodes whose address another MAC claims.
    pub(crate) probes: Probes,
    confirmations: Confirmations,
    /// Whether `confirmations` have changed since the last plan.
    has_new_confirmations: bool,
    /// The bindings that the Node objects call for.
    wanted: Option<WantedBindings>,
    /// The part of `wanted` that may have rows, by [`Confirmations`].
    confirmed: Option<WantedBindings>,
    strategy: Option<(Strategy, Why)>,
    /// `rows.can_write()` as of the last `follow_rows`. If false, other nodes' IPs that lack static bindings are mirrored.
    could_write: bool,
    /// Whether no binding of an IPv6 address is wanted, as on a DPU.
    ipv4_only: bool,
    /// Whether rows of ours were found at the start, or by a later survey.
    has_inherited: bool,
    /// The task that repeats the survey of an earlier release's rows; one at most.
    survey: JoinSet<Option<Inherited>>,
}

/// The addresses on a bridge that its mirror does not copy to all followers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIps {
    /// The addresses that the mirror leaves alone: this node's, and those for which every follower
    /// has a static binding or gets one soon.
    pub not_mirrored: BTreeSet<IpAddr>,
    /// The addresses that get no copies yet: the source's first row for a node arrives before the
    /// check that allows its static bindings.
    pub asked: BTreeSet<IpAddr>,
}

/// The status of node IPs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeBindingsStatus {
    /// The state of the source of nodes; `None` if none is configured.
    pub source: Option<SourceStatus>,
    /// Whether followers get static bindings for node IPs or resolve them; `None` until the Node objects are read.
    #[serde(deserialize_with = "neighsteer_ovn::lenient::or_default")]
    pub strategy: Option<Strategy>,
    /// Why this strategy is in force.
    pub why: Option<String>,
    /// What is wrong with the Node and `UplinkState` objects, and the first rows of other programs that block ours.
    pub warnings: Vec<String>,
    /// Whether `--keep-rows` preserves our static bindings although steering is disabled.
    pub keep_rows: bool,
    /// Whether rows of an earlier run are deleted, because no source of nodes is configured.
    pub withdraws: bool,
    /// The state of this chassis' northbound lock for static bindings; `Unknown` until the lock is requested.
    #[serde(deserialize_with = "neighsteer_ovn::lenient::or_default")]
    pub lock: LockState,
    /// The northbound `Static_MAC_Binding` rows.
    pub static_rows: statics::Status,
    /// Always `None`: static bindings no longer depend on the state file.
    pub state_error: Option<String>,
    /// How often a static binding arrived with an unreadable `logical_port` column since the agent's start.
    pub bad_rows: u64,
}

impl NodeBindings {
    /// Starts watching the Node objects. If no source for them is configured, `plan` deletes earlier runs' static bindings.
    pub(crate) fn start(
        config: &Config,
        databases: &Databases,
        state: &StateFile,
        clock: Clock,
        inherited: Inherited,
    ) -> anyhow::Result<Self> {
        let nodes = config.nodes.clone();
        let feed = nodes.source.clone().map(sources::start).transpose()?;
        let client = databases.northbound.client.clone();
        let lock = lock_name("static", &databases.chassis);
        let settings = nodes.settings.clone();
        let state = state.clone();
        Ok(Self {
            has_inherited: !inherited.ports.is_empty(),
            probes: Probes::new(config, clock.clone()),
            rows: StaticRows::of_agent(client, clock, settings, lock, state, inherited),
            survey: JoinSet::new(),
            name: nodes.name.clone(),
            config: nodes,
            feed,
            confirmations: Confirmations::default(),
            has_new_confirmations: false,
            wanted: None,
            confirmed: None,
            strategy: None,
            could_write: true,
            ipv4_only: config.connection.host.mode == NodeMode::Dpu,
        })
    }

    /// Rereads in the background which static bindings at the `recorded` ports an earlier release wrote. Does nothing
    /// without such ports, or if a read is running or was conclusive.
    pub(crate) fn survey_again(
        &mut self,
        connection: &Connection,
        model: &Model,
        recorded: BTreeSet<Arc<str>>,
    ) {
        if recorded.is_empty() || self.rows.inherited.ends_record || !self.survey.is_empty() {
            return;
        }
        let connection = connection.clone();
        let local_routers = model.local_routers().to_vec();
        let bridges: Vec<_> = model.bridges_with_routers().into_iter().cloned().collect();
        let masquerade = self.config.settings.masquerade.clone();
        let unknown = self.rows.inherited.unknown_gates.clone();
        self.survey.spawn(async move {
            let gates = survey::gates_of(&connection, bridges).await;
            // The table may be large, and the same gates give the same result.
            if unknown == Some(survey::unknown(&gates)) {
                return None;
            }
            match Survey::read(&connection, &local_routers, gates, &recorded, &masquerade).await {
                Ok(survey) => Some(Inherited::from(survey)),
                Err(error) => {
                    tracing::debug!(error = %chain(&error), "cannot read the static bindings of an earlier release");
                    None
                }
            }
        });
    }

    /// Updates this node's name from the Open_vSwitch row. Returns whether it has changed.
    pub(crate) fn follow_name(&mut self, model: &Model) -> bool {
        let name = model
            .node_name(self.config.name.as_deref())
            .map(str::to_owned);
        let has_changed = self.name != name;
        self.name = name;
        has_changed
    }

    /// The IPv4 address of this DPU's host, from this node's Node object.
    #[must_use]
    pub fn dpu_host_address(&self, topology: &Topology) -> Option<Ipv4Addr> {
        let inventory = self.feed.as_ref().and_then(NodeFeed::inventory)?;
        let name = own_node(&inventory, topology, self.name.as_deref())?;
        match inventory.nodes.get(name)?.dpu_host?.address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }

    /// Waits for a change of the Node objects or the lock, a due probe, or the end of a transaction or survey,
    /// whose result it applies. Returns whether to call `plan` again. Cancel-safe.
    ///
    /// # Errors
    /// If the source's task has ended.
    pub async fn next(&mut self) -> Result<bool, SourceEnded> {
        tokio::select! {
            biased;
            done = self.rows.finished() => {
                self.rows.settle(done);
                Ok(false)
            }
            () = self.probes.due() => Ok(false),
            Some(ended) = self.survey.join_next() => {
                let Ok(Some(found)) = ended.map_err(pass_on_panic) else {
                    return Ok(false);
                };
                self.has_inherited |= !found.ports.is_empty();
                self.rows.inherit(found);
                Ok(true)
            }
            changed = if_any(self.feed.as_mut().map(NodeFeed::changed)) => changed.map(|_| true),
        }
    }

    /// Recomputes the wanted static bindings. Rows stay as they are with `keep_rows`, and on bridges for which `active` is
    /// false.
    ///
    /// All our other rows are deleted without `steering`, without a source of nodes, or with `Strategy::Asked`.
    pub fn plan(&mut self, model: &Model, steering: bool, active: impl Fn(&str) -> bool) {
        self.follow_name(model);
        let rows = model.rows();
        let topology = model.topology();
        let remembered = self.rows.remembered();
        let mut targets = targets(model.local_routers(), rows, topology, &remembered);
        for target in &mut targets {
            let bridge = target.bridge.as_deref();
            if self.config.keep_rows || bridge.is_some_and(|bridge| !active(bridge)) {
                target.leave_alone();
            }
        }
        let inventory = self.feed.as_ref().and_then(NodeFeed::inventory);

        let own = OwnNode {
            name: self.name.as_deref(),
            masquerade: &self.config.settings.masquerade,
        };
        let wanted = wanted(inventory.as_deref(), model.local_routers(), topology, own);
        let wanted = if self.ipv4_only {
            wanted.map(WantedBindings::without_ipv6)
        } else {
            wanted
        };
        if let Some(wanted) = wanted {
            self.log_new_warnings(&wanted);
            self.wanted = Some(wanted);
        }

        self.choose_strategy(&targets, northd_version(rows).map(|version| &**version));
        let mode = match &self.strategy {
            _ if !steering || self.feed.is_none() => Mode::Withdraw,
            Some((Strategy::Static, _)) => Mode::Write,
            Some((Strategy::Asked, _)) => Mode::Withdraw,
            None => Mode::Retain,
        };
        let has_rows = |bridge: &str| mode == Mode::Write && active(bridge);
        // An earlier run's rows first let an address have rows, and in the next pass give it their
        // MAC. Both must happen before any row is written.
        loop {
            self.confirmed = self
                .wanted
                .as_ref()
                .map(|wanted| self.confirmations.plan(wanted, has_rows));
            let wanted = self
                .confirmed
                .as_ref()
                .map(|wanted| self.probes.plan(wanted, has_rows));
            self.rows.plan(targets.clone(), wanted.as_ref(), mode);
            if !self
                .rows
                .pass_macs_to(&mut self.confirmations, &mut self.probes.failovers)
            {
                break;
            }
        }
    }

    /// Passes the MACs that the host and the source have resolved to [`Confirmations::observe`].
    /// [`follow_rows`](Self::follow_rows) then says whether to plan again.
    pub(crate) fn observe(
        &mut self,
        group: &BridgeGroup,
        resolved: impl Fn(IpAddr) -> [Option<Mac>; 2],
    ) {
        let gateway = Gateway::of(group);
        let failovers: Vec<_> = self.probes.failovers.active().collect();
        // With BGP and no overlay every node is a next hop. Its MAC must not count as a gateway's.
        let nodes = self.of_bridge(&group.bridge);
        let is_node = |hop: &IpAddr| nodes.is_some_and(|nodes| nodes.bindings.contains_key(hop));
        let gateways: Vec<_> = gateway.next_hops().filter(|hop| !is_node(hop)).collect();
        self.has_new_confirmations |=
            self.confirmations
                .observe(&group.bridge, gateways.into_iter(), &failovers, resolved);
    }

    fn choose_strategy(&mut self, targets: &[Target], version: Option<&str>) {
        let Some(wanted) = &self.wanted else { return };
        let count = rows_wanted(targets, wanted);
        let current = self.strategy.as_ref().map(|(strategy, _)| *strategy);
        let configured = self.config.bindings;
        let max_rows = self.config.static_rows;
        let (next, why) = strategy(configured, version, count, max_rows, current);
        if current != Some(next) {
            tracing::info!(strategy = %next, %why, "chose how followers resolve node IPs");
        }
        self.strategy = Some((next, why));
    }

    /// The node IPs that a bridge's mirror does not copy to all followers; empty while its nodes are unknown.
    #[must_use]
    pub fn node_ips(&self, bridge: &str) -> NodeIps {
        let (Some(bindings), Some((strategy, _))) = (self.of_bridge(bridge), &self.strategy) else {
            return NodeIps::default();
        };
        let confirmed = self.confirmed(bridge).unwrap_or(bindings);
        let mut not_mirrored = confirmed.not_mirrored(*strategy);
        if !self.could_write {
            let written = self.rows.written(bridge);
            not_mirrored.retain(|ip| written.contains(ip) || bindings.own.contains(ip));
        }
        let asked = if *strategy == Strategy::Static {
            self.confirmations.unresolved(bridge).collect()
        } else {
            BTreeSet::new()
        };
        NodeIps {
            not_mirrored,
            asked,
        }
    }

    /// The bindings that the Node objects call for on a bridge, confirmed or not.
    #[must_use]
    pub fn of_bridge(&self, bridge: &str) -> Option<&BridgeBindings> {
        self.wanted.as_ref()?.bridges.get(bridge)
    }

    /// Like [`of_bridge`](Self::of_bridge), but with bindings only for the addresses that may have static bindings, judged
    /// by whether nodes resolve to the MACs in their Node objects.
    pub(crate) fn confirmed(&self, bridge: &str) -> Option<&BridgeBindings> {
        self.confirmed.as_ref()?.bridges.get(bridge)
    }

    /// The Node and `UplinkState` objects, once all are known.
    pub(crate) fn inventory(&self) -> Option<Arc<Inventory>> {
        self.feed.as_ref()?.inventory()
    }

    /// The name of this chassis' Node object, else of the one that `--node-name` or `host-k8s-nodename` names; `None` if neither is known.
    #[must_use]
    pub fn own_name(&self, topology: &Topology) -> Option<Arc<str>> {
        let inventory = self.feed.as_ref().and_then(NodeFeed::inventory)?;
        own_node(&inventory, topology, self.name.as_deref()).cloned()
    }

    /// Adopts the addresses and MACs of an earlier run's static bindings. Returns whether to plan rows and mirrors again:
    /// if that or `observe` changed something, or the northbound connection went up or down.
    pub fn follow_rows(&mut self) -> bool {
        let can_write = self.rows.can_write();
        let has_other_macs = self
            .rows
            .pass_macs_to(&mut self.confirmations, &mut self.probes.failovers);
        let has_new_confirmations = std::mem::take(&mut self.has_new_confirmations);
        let connection_changed = self.could_write != can_write;
        self.could_write = can_write;
        connection_changed || has_other_macs || has_new_confirmations
    }

    /// Logs the warnings that the previous plan did not have.
    fn log_new_warnings(&self, wanted: &WantedBindings) {
        let previous = self.wanted.as_ref().map(|wanted| &wanted.warnings);
        let known =
            |warning: &&Warning| previous.is_some_and(|previous| previous.contains(*warning));
        let mut new = wanted.warnings.iter().filter(|warning| !known(warning));
        for warning in new.by_ref().take(MAX_LOGGED_WARNINGS) {
            tracing::warn!(kind = warning.kind(), %warning, "a node's addresses need attention");
        }
        let further = new.count();
        if further > 0 {
            tracing::warn!(
                further,
                "more warnings about nodes are not logged: see `neighsteer status`"
            );
        }
    }

    /// The state of the nodes' source and of the static bindings, for `status`.
    #[must_use]
    pub fn status(&self) -> NodeBindingsStatus {
        let warnings = self.wanted.iter().flat_map(|wanted| &wanted.warnings);
        let in_the_way = self
            .rows
            .in_the_way()
            .into_iter()
            .map(|row| row.to_string());
        let why = self.strategy.as_ref().map(|(strategy, why)| {
            match self.confirmations.unconfirmed() {
                count @ 1.. if *strategy == Strategy::Static => format!(
                    "{why}; addresses that get no static bindings until they resolve to the MAC \
                     of their Node object: {count}"
                ),
                _ => why.to_string(),
            }
        });

        NodeBindingsStatus {
            source: self.feed.as_ref().map(NodeFeed::status),
            strategy: self.strategy.as_ref().map(|(strategy, _)| *strategy),
            why,
            keep_rows: self.config.keep_rows,
            withdraws: self.feed.is_none() && self.has_inherited,
            warnings: warnings
                .map(ToString::to_string)
                .chain(in_the_way)
                .collect(),
            lock: self.rows.lock_state(),
            static_rows: self.rows.status(),
            state_error: None,
            bad_rows: self.rows.bad_rows,
        }
    }
}
