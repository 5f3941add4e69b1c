//! Deletes our static bindings for node IPs, and lists any rows that cannot be attributed to us.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::Context as _;
use neighsteer_ovn::{
    mirroring::statics::{Mode, RowOperation, Target, recompute as plan_operations, targets},
    model::{masquerade::Masquerade, rows::monitored::Database},
};
use neighsteer_ovsdb::wire::operation::Operation;

use super::{
    args::CleanupArgs,
    report::{ForeignRow, Report},
};
use crate::{
    agent::{
        bindings::static_rows::survey::{Gate, Survey, read_ovnkube_steering_gates},
        db::oneshot,
        errors::format_error_chain,
        state::StateFile,
    },
    cli::client::live,
};

/// The maximum number of rows that one transaction deletes.
const ROWS_PER_TRANSACTION: usize = 5_000;

/// Deletes our static bindings. Most nodes never had any, so a failure is only treated as an error
/// if there is reason to think that some exist.
pub(super) async fn clean(args: &CleanupArgs, report: &mut Report) {
    let state = StateFile::open(&args.state.state_dir).ok();
    report.may_have_rows = report.bridges.iter().any(|bridge| bridge.flows_deleted > 0);
    let recorded_ports = state.as_ref().map(StateFile::static_ports);
    let state_lists_no_ports = recorded_ports.as_ref().is_some_and(BTreeSet::is_empty);
    match delete(args, &recorded_ports.unwrap_or_default(), report).await {
        Ok(may_forget_ports) => {
            if let Some(state) = state
                && may_forget_ports
                && !args.dry_run
            {
                report.ok_or_record(state.set_static_ports(BTreeSet::new()));
            }
        }
        // Nothing suggests that we wrote any rows, so only note that they were not checked.
        Err(error) if state_lists_no_ports && !report.may_have_rows => {
            report.static_bindings_unknown = Some(format_error_chain(error.as_ref()));
        }
        Err(error) => report.errors.push(format_error_chain(error.as_ref())),
    }
}

/// Deletes our static bindings, except with `--keep-rows` or on bridges that OVN-Kubernetes steers.
/// `recorded_ports` lists the ports that an older release wrote rows for. Returns `true` if they
/// can now be removed from the state file.
async fn delete(
    args: &CleanupArgs,
    recorded_ports: &BTreeSet<Arc<str>>,
    report: &mut Report,
) -> anyhow::Result<bool> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    let model = live::model_up_to(Database::Northbound, &connection).await?;
    // Infer from each bridge's flows whether OVN-Kubernetes' own steering feature gate is on.
    let mut feature_gates = read_ovnkube_steering_gates(&connection, &model).await;
    for cleaned in report
        .bridges
        .iter()
        .filter(|bridge| bridge.flows_deleted > 0)
    {
        // The bridge is only empty because we just deleted our flows.
        if let Some(gate @ Gate::NoFlows) = feature_gates.get_mut(&*cleaned.bridge) {
            *gate = Gate::Off;
        }
    }

    let masquerade = Masquerade::new(args.masquerade_subnet.iter().copied());
    // Read the existing static bindings, and work out which of them are ours.
    let existing = Survey::read(
        &connection,
        model.local_routers(),
        feature_gates,
        recorded_ports,
        &masquerade,
    )
    .await?;
    // Report, but keep, the rows that cannot be attributed to neighsteer.
    report.static_bindings_not_ours = existing
        .rows_with_unknown_owner()
        .map(ForeignRow::from)
        .collect();
    let ports_with_our_rows = existing.ports();
    report.may_have_rows = !ports_with_our_rows.is_empty();
    let mut targets = targets(
        model.local_routers(),
        model.rows(),
        model.topology(),
        &ports_with_our_rows,
    );
    let plan_deletions = |targets: &[Target]| -> Vec<Operation> {
        // Withdrawing deletes our rows, so there are no desired bindings.
        let desired_bindings = None;
        let operations = plan_operations(
            &existing.rows,
            targets,
            desired_bindings,
            Mode::Withdraw,
            &masquerade,
        );
        operations.iter().map(RowOperation::operation).collect()
    };
    let our_row_count = plan_deletions(&targets).len();

    // Decide for each router port whether its rows must be kept.
    for target in &mut targets {
        let gate = target
            .bridge
            .as_ref()
            .and_then(|bridge| existing.ovnkube_feature_gates.get(bridge));
        if let Some(Gate::Unknown(error)) = gate {
            anyhow::bail!(
                "static bindings of node IPs were not deleted: {}",
                format_error_chain(error)
            );
        }
        // If OVN-Kubernetes steers, it also relies on these rows and might not recreate them.
        if args.keep_rows || matches!(gate, Some(Gate::On)) {
            target.keep_rows_unless_removal_is_urgent();
        }
    }

    let deletions = plan_deletions(&targets);
    if !args.dry_run {
        let result = oneshot::write(&connection, deletions.chunks(ROWS_PER_TRANSACTION)).await;
        result.context("static bindings of node IPs could not be deleted")?;
    }
    report.static_bindings_deleted = deletions.len();
    report.static_bindings_kept = our_row_count - deletions.len();
    // Keep the list of ports if a later run could still identify more rows as ours.
    let may_forget_ports = report.static_bindings_kept == 0 && existing.is_conclusive();
    Ok(may_forget_ports)
}
