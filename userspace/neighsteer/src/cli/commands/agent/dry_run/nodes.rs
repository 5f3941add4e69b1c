//! Works out which static bindings for node IPs the agent would change, for `agent --dry-run`.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use anyhow::Context as _;
use neighsteer_contract::{dry_run::NodeChanges, lists::TruncatedList};
use neighsteer_ovn::mirroring::statics::{
    Mode, OwnNode, Reason, RowOperation, RowWrite, Strategy, WantedBindings, conflicting_rows,
    northd_version, recompute, rows_wanted, strategy, targets, wanted,
};
use serde::Serialize;

use super::rows::RowChanges;
use crate::{
    agent::{
        bindings::static_rows::survey::{Survey, read_ovnkube_steering_gates},
        config::Config,
        mode::NodeMode,
        model::Model,
        state::StateFile,
    },
    cli::{client::node_objects::read_inventory, commands::status::nodes::describe_strategy},
};

/// Whether the agent would write, delete or keep the static bindings of node IPs.
#[derive(Clone, Copy, Debug, Serialize)]
enum BindingAction {
    #[serde(rename = "wanted")]
    Write,
    #[serde(rename = "withdrawn")]
    Delete,
    #[serde(rename = "kept")]
    Keep,
}

/// The planned changes to static bindings for node IPs.
#[derive(Debug, Serialize)]
pub(super) struct PlannedNodes {
    /// The number of Node objects.
    nodes: usize,
    /// How followers resolve node IPs, or `None` if no node source is configured.
    strategy: Option<Strategy>,
    /// The reason for `strategy`.
    why: String,
    #[serde(rename = "standing")]
    action: BindingAction,
    /// A one-sentence summary of the plan.
    summary: String,
    #[serde(flatten)]
    pub(super) changes: NodeChanges<String, RowChanges<RowOperation>>,
    /// The bindings that each bridge should have, or `None` if no node source is configured.
    #[serde(skip)]
    wanted: Option<WantedBindings>,
}

/// Plans the static bindings from a snapshot of the nodes and the existing rows.
/// `steered_by_others` lists the bridges that another program steers.
///
/// Returns `None` if no node source is configured and no rows remain from a previous run.
pub(super) async fn plan(
    config: &Config,
    model: &Model,
    state: &StateFile,
    steering: bool,
    steered_by_others: &BTreeSet<Arc<str>>,
) -> anyhow::Result<Option<PlannedNodes>> {
    let topology_rows = model.rows();
    let topology = model.topology();
    let connection = &config.connection;
    let masquerade = &config.nodes.settings.masquerade;

    // Read the existing rows, and find the router ports whose rows we may change (the *targets*).
    let feature_gates = read_ovnkube_steering_gates(connection, model).await;
    let ports_from_earlier_release = state.static_ports();
    let existing = Survey::read(
        connection,
        model.local_routers(),
        feature_gates,
        &ports_from_earlier_release,
        masquerade,
    )
    .await?;
    let ports = existing.ports();
    let mut targets = targets(model.local_routers(), topology_rows, topology, &ports);
    for target in &mut targets {
        let bridge = target.bridge.as_ref();
        let is_steered_by_others = bridge.is_some_and(|bridge| steered_by_others.contains(bridge));
        if config.nodes.keep_rows || is_steered_by_others {
            target.keep_rows_unless_removal_is_urgent();
        }
    }

    // Start with the plan for an agent without `--nodes`.
    let action = if config.nodes.keep_rows {
        BindingAction::Keep
    } else if steering && config.nodes.source.is_some() {
        BindingAction::Write
    } else {
        BindingAction::Delete
    };
    let mut planned = PlannedNodes {
        nodes: 0,
        strategy: None,
        action,
        why: "--nodes is not set".to_owned(),
        summary: "static bindings of node IPs are deleted because --nodes is not set".to_owned(),
        changes: NodeChanges {
            warnings: TruncatedList::default(),
            static_rows: RowChanges::default(),
        },
        wanted: None,
    };

    // With a node source, work out the desired bindings and whether they should be static.
    // Unless they should, our existing rows are deleted.
    let mut mode = Mode::Withdraw;
    if let Some(source) = config.nodes.source.clone() {
        // The node source has already logged the warnings.
        let (inventory, _) = read_inventory(source).await?;
        let own_node = OwnNode {
            name: model.node_name(config.nodes.name.as_deref()),
            masquerade,
        };
        let mut bindings = wanted(Some(&inventory), model.local_routers(), topology, own_node)
            .context("no Node objects were found")?;
        if config.connection.host.mode == NodeMode::Dpu {
            bindings = bindings.without_ipv6();
        }
        let version = northd_version(topology_rows).map(|version| &**version);
        let needed_rows = rows_wanted(&targets, &bindings);
        let configured = config.nodes.bindings;
        let max_rows = config.nodes.static_rows;
        let current_strategy = None;
        let (chosen, why) = strategy(configured, version, needed_rows, max_rows, current_strategy);
        if steering && chosen == Strategy::Static {
            mode = Mode::Write;
        }
        planned.nodes = inventory.nodes.len();
        planned.strategy = Some(chosen);
        planned.why = why.to_string();
        planned.summary = if steering {
            describe_strategy(chosen, &planned.why)
        } else {
            "node IPs: no bindings, since steering is off or paused".to_owned()
        };
        planned.add_warnings(bindings.warnings.iter());
        planned.wanted = Some(bindings);
    } else if ports.is_empty() {
        return Ok(None);
    }
    if config.nodes.keep_rows {
        planned.summary = "node IPs: static bindings stay as they are (--keep-rows)".to_owned();
    }

    // Compare with the existing rows, and warn about conflicts with other programs' rows.
    let wanted = planned.wanted.as_ref();
    let operations = recompute(&existing.rows, &targets, wanted, mode, masquerade);
    planned.changes.static_rows.all = operations;
    let conflicts = conflicting_rows(&existing.rows, &targets, wanted, mode);
    planned.add_warnings(conflicts.iter());
    Ok(Some(planned))
}

impl PlannedNodes {
    /// Appends `warnings` to the plan, without truncating the list.
    fn add_warnings(&mut self, warnings: impl Iterator<Item = impl std::fmt::Display>) {
        let listed = &mut self.changes.warnings.kept;
        listed.extend(warnings.map(|warning| warning.to_string()));
    }

    /// Returns the node IPs that are excluded from mirroring on `bridge`.
    pub(super) fn node_ips(&self, bridge: &str) -> Option<BTreeSet<IpAddr>> {
        let wanted = self.wanted.as_ref()?.bridges.get(bridge)?;
        let strategy = self.strategy?;
        Some(wanted.unmirrored_addresses(strategy))
    }

    /// Renders the plan as lines of text.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let warnings = &self.changes.warnings.kept;
        let rows = &self.changes.static_rows;
        let summary = format!("known nodes: {}; {}", self.nodes, self.summary);
        [summary]
            .into_iter()
            .chain(warnings.iter().map(|warning| format!("nodes: {warning}")))
            .chain(rows.count_line("Static_MAC_Binding row"))
            .chain(rows.rows_to_print().iter().filter_map(describe_operation))
    }
}

/// Describes a write in one line. Returns `None` for the deletion of a replaced row, which is
/// reported with its insert.
fn describe_operation(row: &RowOperation) -> Option<String> {
    if row.write.is_delete_for_replacement(row.reason) {
        return None;
    }
    let binding = format!("static binding {} of {}", row.ip, row.port);
    Some(match (row.write, row.reason) {
        (RowWrite::Delete { .. }, _) => format!("delete {binding}"),
        // A row from an earlier release is rewritten only to mark it as ours.
        (_, Reason::Unmarked) => format!("mark {binding}"),
        (RowWrite::Insert { mac }, Reason::Missing) => format!("insert {binding} at {mac}"),
        (RowWrite::Insert { mac }, _) => {
            format!("correct {binding} to {mac}")
        }
    })
}
