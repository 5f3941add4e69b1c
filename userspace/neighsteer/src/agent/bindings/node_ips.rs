//! Derives static MAC bindings from the addresses in Node objects, and decides which node IPs the
//! mirror should skip.
//!
//! A binding goes through three stages. The Node objects determine the `wanted` bindings. One
//! becomes `confirmed` once the address is seen to resolve to that MAC. Finally, probes replace the
//! MAC of any address that has failed over, and the result is written to the database.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    mirroring::statics::{
        self, BridgeBindings, Confirmations, Mode, NodeMacs, OwnNode, Strategy, StrategyReason,
        Target, WantedBindings, Warning, northd_version, own_node, rows_wanted,
    },
    model::{
        gateway::Gateway,
        nodes::Inventory,
        topology::{BridgeGroup, Topology},
    },
    neighbours::Event,
};
use neighsteer_ovsdb::lock_state::LockState;
use neighsteer_sources::feed::{NodeFeed, SourceEnded, SourceStatus};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::static_rows::{
    InheritedRows, StaticRows,
    survey::{self, Survey},
};
use crate::agent::{
    clock::{Clock, MAX_CLOCK_LAG_MS},
    config::{Config, Connection, NodeConfig},
    db::{connect::Databases, locks::lock_name},
    errors::format_error_chain,
    mode::NodeMode,
    model::Model,
    state::StateFile,
    tasks::{or_pending, propagate_panic},
};

/// Maximum number of new node warnings to log at once. The full list is available in `status`.
const MAX_LOGGED_WARNINGS: usize = 10;
/// Advice shown when no known Node object matches this node.
pub(crate) const ADD_OWN_NODE: &str =
    "add this node's Node object to the source of --nodes, or set --node-name to its name";

/// Watches the Node objects, and maintains the followers' `Static_MAC_Binding` rows for the nodes'
/// IPs.
#[derive(Debug)]
pub(crate) struct NodeBindings {
    config: NodeConfig,
    /// [`Model::node_name`] as of the last `update_node_name`.
    node_name: Option<String>,
    /// `None` if no node source is configured, in which case rows from previous runs are withdrawn.
    feed: Option<NodeFeed>,
    /// The northbound `Static_MAC_Binding` rows.
    pub(crate) rows: StaticRows,
    /// The MAC that each node's static bindings get.
    pub(crate) macs: NodeMacs,
    /// Following a failover requires the eBPF program. Packet-ins are metered, so a spoofer could
    /// drown out the node's reply with a flood.
    has_ebpf_program: bool,
    clock: Clock,
    confirmations: Confirmations,
    /// Whether `confirmations` have changed since the last plan.
    has_new_confirmations: bool,
    /// The desired bindings according to the Node objects.
    wanted: Option<WantedBindings>,
    /// The subset of `wanted` that [`Confirmations`] allows us to write.
    confirmed: Option<WantedBindings>,
    /// How followers resolve node IPs, and why. `None` until the Node objects have been read.
    strategy: Option<(Strategy, StrategyReason)>,
    /// Whether static bindings could be written at the last check. If not, other nodes' IPs that lack
    /// static bindings are mirrored.
    was_writable: bool,
    /// Whether to skip IPv6 bindings, for example on a DPU.
    ipv4_only: bool,
    /// Whether any of our rows were found at startup or by a later survey (a scan of the table).
    has_inherited_rows: bool,
    /// At most one task, which rescans for rows written by an earlier release.
    survey: JoinSet<Option<InheritedRows>>,
}

/// The addresses on a bridge that its mirror does not copy to all followers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeIps {
    /// Addresses the mirror skips: this node's own, and any that every follower has or will soon
    /// have a static binding for.
    pub(crate) not_mirrored: BTreeSet<IpAddr>,
    /// Node addresses whose static bindings await confirmation. They aren't copied to all followers
    /// yet, because the source's first row for a node arrives before that confirmation.
    pub(crate) asked: BTreeSet<IpAddr>,
}

impl NodeIps {
    /// Node addresses whose static bindings await confirmation.
    pub(crate) fn into_unconfirmed_static_ips(self) -> BTreeSet<IpAddr> {
        self.asked
    }
}

/// Status of the node IP bindings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeBindingsStatus {
    /// Status of the node source, if one is configured.
    pub(crate) source: Option<SourceStatus>,
    /// Whether followers use static bindings for node IPs or resolve them dynamically. `None` until
    /// the Node objects have been read.
    #[serde(deserialize_with = "neighsteer_ovn::base::lenient::or_default")]
    pub(crate) strategy: Option<Strategy>,
    /// Why this strategy was chosen.
    pub(crate) why: Option<String>,
    /// Problems with Node and `UplinkState` objects, plus the first few foreign rows that conflict
    /// with ours.
    pub(crate) warnings: Vec<String>,
    /// Those of `warnings` that are flaws of an object, and no fault of this agent.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) object_warnings: BTreeSet<String>,
    /// Whether `--keep-rows` is preserving our static bindings even though steering is disabled.
    pub(crate) keep_rows: bool,
    /// Whether rows from a previous run are being deleted because no node source is configured.
    pub(crate) withdraws: bool,
    /// State of the northbound static binding lock for this chassis. `Unknown` until the lock is
    /// requested.
    #[serde(deserialize_with = "neighsteer_ovn::base::lenient::or_default")]
    pub(crate) lock: LockState,
    /// The northbound `Static_MAC_Binding` rows.
    pub(crate) static_rows: statics::Status,
    /// Always `None`: static bindings no longer depend on the state file.
    pub(crate) state_error: Option<String>,
    /// Number of static bindings received with an invalid `logical_port` since startup.
    pub(crate) bad_rows: u64,
}

impl NodeBindings {
    /// Starts watching Node objects. If no node source is configured, `plan` deletes the static
    /// bindings left by previous runs.
    pub(crate) fn start(
        config: &Config,
        databases: &Databases,
        state: &StateFile,
        clock: Clock,
        inherited: InheritedRows,
    ) -> anyhow::Result<Self> {
        let nodes = config.nodes.clone();
        let feed = nodes
            .source
            .clone()
            .map(neighsteer_sources::start)
            .transpose()?;
        let client = databases.northbound.client.clone();
        let lock = lock_name("static", &databases.chassis);
        let settings = nodes.settings.clone();
        let state = state.clone();
        Ok(Self {
            has_inherited_rows: !inherited.ports.is_empty(),
            macs: NodeMacs::default(),
            has_ebpf_program: config.hook.is_some(),
            clock: clock.clone(),
            rows: StaticRows::for_agent(client, clock, settings, lock, state, inherited),
            survey: JoinSet::new(),
            node_name: nodes.name.clone(),
            config: nodes,
            feed,
            confirmations: Confirmations::default(),
            has_new_confirmations: false,
            wanted: None,
            confirmed: None,
            strategy: None,
            was_writable: true,
            ipv4_only: config.connection.host.mode == NodeMode::Dpu,
        })
    }

    /// Starts a background survey, which looks for static bindings that an earlier release wrote
    /// on the `recorded_ports` from the state file.
    ///
    /// Does nothing if `recorded_ports` is empty, a survey is already running, or a previous one
    /// was conclusive.
    pub(crate) fn retry_inherited_row_survey(
        &mut self,
        connection: &Connection,
        model: &Model,
        recorded_ports: BTreeSet<Arc<str>>,
    ) {
        if recorded_ports.is_empty()
            || self.rows.inherited.may_clear_recorded_ports
            || !self.survey.is_empty()
        {
            return;
        }
        let connection = connection.clone();
        let local_routers = model.local_routers().to_vec();
        let bridges: Vec<_> = model.bridges_with_routers().into_iter().cloned().collect();
        let masquerade = self.config.settings.masquerade.clone();
        let previously_inconclusive = self.rows.inherited.inconclusive_bridges.clone();
        self.survey.spawn(async move {
            // The state of OVN-Kubernetes' own steering feature gate on each bridge.
            let gates = survey::read_gates(&connection, bridges).await;
            // Row ownership depends on whether OVN-Kubernetes steers each bridge. The table may be
            // large, so skip the survey if it would be inconclusive on the same bridges as before.
            if previously_inconclusive == Some(survey::inconclusive_bridges(&gates)) {
                return None;
            }
            match Survey::read(&connection, &local_routers, gates, &recorded_ports, &masquerade).await {
                Ok(survey) => Some(InheritedRows::from(survey)),
                Err(error) => {
                    tracing::debug!(error = %format_error_chain(&error), "cannot read the static bindings of an earlier release");
                    None
                }
            }
        });
    }

    /// Updates this node's name from the Open_vSwitch row. Returns whether it has changed.
    pub(crate) fn update_node_name(&mut self, model: &Model) -> bool {
        let name = model
            .node_name(self.config.name.as_deref())
            .map(str::to_owned);
        let has_changed = self.node_name != name;
        self.node_name = name;
        has_changed
    }

    /// Returns the DPU host's IPv4 address from this node's Node object.
    #[must_use]
    pub(crate) fn dpu_host_address(&self, topology: &Topology) -> Option<Ipv4Addr> {
        let inventory = self.feed.as_ref().and_then(NodeFeed::inventory)?;
        let name = own_node(&inventory, topology, self.node_name.as_deref())?;
        match inventory.nodes.get(name)?.dpu_host?.address {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        }
    }

    /// Waits for the next event: a Node or lock change, or a transaction or
    /// survey completing. Applies any result and returns `true` if `plan` should be called again.
    /// Cancel-safe.
    ///
    /// # Errors
    /// Fails if the node source task has exited.
    pub(crate) async fn next(&mut self) -> Result<bool, SourceEnded> {
        tokio::select! {
            biased;
            event = self.rows.next_write_event() => {
                self.rows.on_write_event(event);
                Ok(false)
            }
            Some(result) = self.survey.join_next() => {
                let Ok(Some(found)) = result.map_err(propagate_panic) else {
                    return Ok(false);
                };
                self.has_inherited_rows |= !found.ports.is_empty();
                self.rows.merge_inherited_rows(found);
                Ok(true)
            }
            changed = or_pending(self.feed.as_mut().map(NodeFeed::changed)) => changed.map(|_| true),
        }
    }

    /// Recomputes the desired static bindings. Rows are left untouched if `keep_rows` is set or
    /// `is_active` returns `false` for their bridge.
    ///
    /// The rest of our rows are deleted if `steering` is off, there is no node source, or the
    /// strategy is `Strategy::Asked` (followers resolve node IPs on demand).
    pub(crate) fn plan(&mut self, model: &Model, steering: bool, is_active: impl Fn(&str) -> bool) {
        self.update_node_name(model);
        let rows = model.rows();
        let topology = model.topology();
        // A target is a router port whose static bindings we manage.
        let ports_with_our_rows = self.rows.remembered_ports();
        let mut targets =
            statics::targets(model.local_routers(), rows, topology, &ports_with_our_rows);
        for target in &mut targets {
            let bridge = target.bridge.as_deref();
            if self.config.keep_rows || bridge.is_some_and(|bridge| !is_active(bridge)) {
                // Pause writes to this router port, unless its rows must be deleted at once.
                target.keep_rows_unless_removal_is_urgent();
            }
        }
        let inventory = self.feed.as_ref().and_then(NodeFeed::inventory);

        let own = OwnNode {
            name: self.node_name.as_deref(),
            masquerade: &self.config.settings.masquerade,
        };
        let wanted = statics::wanted(inventory.as_deref(), model.local_routers(), topology, own);
        let wanted = if self.ipv4_only {
            wanted.map(WantedBindings::without_ipv6)
        } else {
            wanted
        };
        if let Some(wanted) = wanted {
            self.log_new_warnings(&wanted);
            self.wanted = Some(wanted);
        }

        let version: Option<&str> = northd_version(rows).map(AsRef::as_ref);
        self.choose_strategy(&targets, version);
        let mode = if !steering || self.feed.is_none() {
            Mode::Withdraw
        } else {
            match &self.strategy {
                Some((Strategy::Static, _)) => Mode::Write,
                // Followers resolve node IPs on demand, so they need no static bindings.
                Some((Strategy::Asked, _)) => Mode::Withdraw,
                // No strategy has been chosen yet, so leave the rows as they are.
                None => Mode::Retain,
            }
        };
        self.plan_rows(&targets, mode, is_active);
    }

    /// Narrows `wanted` to the confirmed addresses, applies failovers and passes the result to the
    /// row writer.
    fn plan_rows(&mut self, targets: &[Target], mode: Mode, is_active: impl Fn(&str) -> bool) {
        let gets_static_rows = |bridge: &str| mode == Mode::Write && is_active(bridge);
        let follows_failovers = |bridge: &str| self.has_ebpf_program && gets_static_rows(bridge);
        // Adopting rows from a previous run takes two passes: one to confirm the address and one to
        // adopt its MAC. Both must finish before anything is written.
        loop {
            self.confirmed = self
                .wanted
                .as_ref()
                .map(|wanted| self.confirmations.plan(wanted, gets_static_rows));
            let after_failovers = self.confirmed.as_ref().map(|confirmed| {
                self.macs
                    .plan(confirmed, follows_failovers, self.clock.now().at)
            });
            self.rows
                .plan(targets.to_vec(), after_failovers.as_ref(), mode);
            let needs_replan = self
                .rows
                .seed_inherited_macs(&mut self.confirmations, &mut self.macs);
            if !needs_replan {
                break;
            }
        }
    }

    /// Passes the MACs resolved by the host and the source to [`Confirmations::observe`]. Call
    /// [`sync_with_rows`](Self::sync_with_rows) afterwards to find out whether to replan.
    pub(crate) fn observe_macs(
        &mut self,
        group: &BridgeGroup,
        resolved_macs: impl Fn(IpAddr) -> [Option<Mac>; 2],
    ) {
        let gateway = Gateway::for_group(group);
        let failovers: Vec<_> = self.macs.active().collect();
        // With BGP and no overlay, every node is a next hop. Exclude nodes so that their MACs
        // aren't mistaken for gateway MACs.
        let nodes = self.for_bridge(&group.bridge);
        let is_node = |hop: &IpAddr| nodes.is_some_and(|nodes| nodes.bindings.contains_key(hop));
        let gateways: Vec<_> = gateway.next_hops().filter(|hop| !is_node(hop)).collect();
        self.has_new_confirmations |= self.confirmations.observe(
            &group.bridge,
            gateways.into_iter(),
            &failovers,
            resolved_macs,
        );
    }

    /// Records the frames among `events` that claim a node's address. The eBPF program's counters
    /// then start no verification for these frames or for earlier ones.
    pub(crate) fn record_claims(
        &mut self,
        bridge: &Arc<str>,
        events: impl Iterator<Item = (IpAddr, Event)>,
    ) {
        let now = self.clock.now().at.after(MAX_CLOCK_LAG_MS);
        for (ip, mac) in events.filter_map(|(ip, event)| Some((ip, event.sender()?))) {
            self.macs.record_claim(bridge, ip, mac, now);
        }
    }

    fn choose_strategy(&mut self, targets: &[Target], version: Option<&str>) {
        let Some(wanted) = &self.wanted else { return };
        let row_count = rows_wanted(targets, wanted);
        let current = self.strategy.as_ref().map(|(strategy, _)| *strategy);
        let configured = self.config.bindings;
        let max_rows = self.config.static_rows;
        let (chosen, why) = statics::strategy(configured, version, row_count, max_rows, current);
        if current != Some(chosen) {
            tracing::info!(strategy = %chosen, %why, "chose how followers resolve node IPs");
        }
        self.strategy = Some((chosen, why));
    }

    /// Returns the node IPs that the mirror on `bridge` doesn't copy to all followers. Empty until
    /// the nodes are known.
    #[must_use]
    pub(crate) fn node_ips(&self, bridge: &str) -> NodeIps {
        let (Some(bindings), Some((strategy, _))) = (self.for_bridge(bridge), &self.strategy)
        else {
            return NodeIps::default();
        };
        let confirmed = self.confirmed(bridge).unwrap_or(bindings);
        let mut not_mirrored = confirmed.unmirrored_addresses(*strategy);
        if !self.was_writable {
            let written = self.rows.written_addresses(bridge);
            not_mirrored.retain(|ip| written.contains(ip) || bindings.own_addresses.contains(ip));
        }
        let unconfirmed = if *strategy == Strategy::Static {
            self.confirmations.unresolved(bridge).collect()
        } else {
            BTreeSet::new()
        };
        NodeIps {
            not_mirrored,
            // Until they are confirmed, followers get these addresses only on request.
            asked: unconfirmed,
        }
    }

    /// Returns the desired bindings for `bridge`, including unconfirmed ones.
    #[must_use]
    pub(crate) fn for_bridge(&self, bridge: &str) -> Option<&BridgeBindings> {
        self.wanted.as_ref()?.bridges.get(bridge)
    }

    /// Like [`for_bridge`](Self::for_bridge), but limited to addresses approved for static
    /// bindings. Approval depends on whether nodes resolve to the MACs in their Node objects.
    pub(crate) fn confirmed(&self, bridge: &str) -> Option<&BridgeBindings> {
        self.confirmed.as_ref()?.bridges.get(bridge)
    }

    /// How followers resolve node IPs, once that is chosen.
    pub(crate) fn strategy(&self) -> Option<Strategy> {
        self.strategy.as_ref().map(|(strategy, _)| *strategy)
    }

    /// Returns the Node and `UplinkState` objects once they have all been loaded.
    pub(crate) fn inventory(&self) -> Option<Arc<Inventory>> {
        self.feed.as_ref()?.inventory()
    }

    /// Returns the name of the Node object for this chassis, falling back to the one identified by
    /// `--node-name` or `host-k8s-nodename`. Returns `None` if neither is found.
    #[must_use]
    pub(crate) fn own_name(&self, topology: &Topology) -> Option<Arc<str>> {
        let inventory = self.feed.as_ref().and_then(NodeFeed::inventory)?;
        own_node(&inventory, topology, self.node_name.as_deref()).cloned()
    }

    /// Adopts addresses and MACs from a previous run's static bindings.
    ///
    /// Returns `true` if rows and mirrors need replanning, either because this call or
    /// `observe_macs` changed something or because the northbound connection went up or down.
    pub(crate) fn sync_with_rows(&mut self) -> bool {
        let can_write = self.rows.can_write();
        let needs_replan = self
            .rows
            .seed_inherited_macs(&mut self.confirmations, &mut self.macs);
        let has_new_confirmations = std::mem::take(&mut self.has_new_confirmations);
        let connection_changed = self.was_writable != can_write;
        self.was_writable = can_write;
        connection_changed || needs_replan || has_new_confirmations
    }

    /// Logs warnings that are new since the previous plan.
    fn log_new_warnings(&self, wanted: &WantedBindings) {
        let previous = self.wanted.as_ref().map(|wanted| &wanted.warnings);
        let is_known =
            |warning: &&Warning| previous.is_some_and(|previous| previous.contains(*warning));
        let mut new = wanted.warnings.iter().filter(|warning| !is_known(warning));
        for warning in new.by_ref().take(MAX_LOGGED_WARNINGS) {
            tracing::warn!(kind = warning.kind(), %warning, "a node's addresses need attention");
        }
        let omitted = new.count();
        if omitted > 0 {
            tracing::warn!(
                further = omitted,
                "further node warnings were omitted from the log; see `neighsteer status`"
            );
        }
    }

    /// Returns what to do about the current warnings, by their text in [`Self::status`].
    pub(crate) fn advice(&self) -> BTreeMap<String, String> {
        self.wanted
            .iter()
            .filter_map(|wanted| wanted.warnings.get(&Warning::OwnNodeUnknown))
            .map(|warning| (warning.to_string(), ADD_OWN_NODE.to_owned()))
            .collect()
    }

    /// Returns the node source and static binding status for `status`.
    #[must_use]
    pub(crate) fn status(&self) -> NodeBindingsStatus {
        let warnings = self.wanted.iter().flat_map(|wanted| &wanted.warnings);
        let conflicts = self
            .rows
            .conflicting_rows()
            .into_iter()
            .map(|row| row.to_string());
        let why = self.strategy.as_ref().map(|(strategy, why)| {
            let count = self.confirmations.unconfirmed();
            if count > 0 && *strategy == Strategy::Static {
                format!(
                    "{why}; static bindings are withheld for addresses that have not yet resolved \
                     to the MAC in their Node object ({count} in total)"
                )
            } else {
                why.to_string()
            }
        });

        NodeBindingsStatus {
            source: self.feed.as_ref().map(NodeFeed::status),
            strategy: self.strategy.as_ref().map(|(strategy, _)| *strategy),
            why,
            keep_rows: self.config.keep_rows,
            // Without a node source, the rows from previous runs are deleted.
            withdraws: self.feed.is_none() && self.has_inherited_rows,
            object_warnings: warnings
                .clone()
                .filter(|it| !it.is_about_own_identity())
                .map(ToString::to_string)
                .collect(),
            warnings: warnings.map(ToString::to_string).chain(conflicts).collect(),
            lock: self.rows.lock_state(),
            static_rows: self.rows.status(),
            state_error: None,
            bad_rows: self.rows.bad_rows,
        }
    }
}
