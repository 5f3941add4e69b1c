//! Takes static bindings of node IPs away.

use std::{collections::BTreeSet, sync::Arc};

use anyhow::Context as _;

use super::{CleanupArgs, Report};
use crate::{
    agent::{
        chain, databases::STATIC_MAC_BINDING, northbound, state::StateFile,
        static_rows::orphans::orphaned_ports,
    },
    cli::live,
    openflow::{Switch, SwitchError},
    ovsdb::Operation,
    plan::{MANAGER_COOKIE, is_steered_by_others},
    rows::Database,
    statics::{Masquerade, Mode, RowOperation, StaticRow, Target, Treatment, recompute, targets},
};

/// Rows deleted in one transaction.
const CHUNK: usize = 5_000;

/// Deletes ours. Where the northbound database cannot be read that is an error only if this node's
/// state says that there are some.
pub(super) async fn clean(args: &CleanupArgs, report: &mut Report) {
    let state = StateFile::open(&args.state.state_dir).ok();
    let recorded = state.as_ref().map(StateFile::static_ports);
    match delete(args, recorded.clone().unwrap_or_default()).await {
        Ok((deleted, kept)) => {
            report.static_bindings_deleted = deleted;
            report.static_bindings_kept = kept;
            // Those that are kept are an agent's again that is started later.
            if let Some(state) = state.filter(|_| kept == 0 && !args.dry_run) {
                report.take(state.set_static_ports([].into()));
            }
        }
        Err(error) if recorded.is_some_and(|ports| ports.is_empty()) => {
            report.static_bindings_unknown = Some(chain(error.as_ref()));
        }
        Err(error) => report.errors.push(chain(error.as_ref())),
    }
}

/// How many were deleted, and how many kept.
async fn delete(
    args: &CleanupArgs,
    recorded: BTreeSet<Arc<str>>,
) -> anyhow::Result<(usize, usize)> {
    let connection = args.connection.parse(live::PATIENCE)?;
    let model = live::model_up_to(Database::Northbound, &connection).await?;
    let mut known = orphaned_ports(&connection).await?;
    known.extend(recorded);
    let mut targets = targets(model.places(), model.rows(), model.topology(), &known);
    let rows = live::static_rows(&connection, &model, targets.iter().map(|it| &it.port)).await?;
    let masquerade = Masquerade::new(args.masquerade_subnet.iter().copied());
    let all = deletions(&rows, &targets, &masquerade).len();
    // Where another program steers, it minds the rows too, and may not write them again.
    let switch = Switch::new(&connection.ovs_run_directory);
    for group in &model.topology().groups {
        let flows = switch.dump_flows(&group.bridge, Some(MANAGER_COOKIE)).await;
        let is_theirs = match flows {
            Ok(flows) => is_steered_by_others(&flows),
            // Without ovs-vswitchd nothing steers.
            Err(SwitchError::SocketMissing { .. } | SwitchError::Refused { .. }) => false,
            Err(error) => return Err(error).context("static bindings of node IPs stay"),
        };
        for target in &mut targets {
            if is_theirs && target.bridge.as_ref() == Some(&group.bridge) {
                target.leave_alone();
            }
        }
    }
    if args.keep_rows {
        targets.iter_mut().for_each(Target::leave_alone);
    }
    let deletions = deletions(&rows, &targets, &masquerade);
    if !args.dry_run {
        let written = northbound::write(&connection, deletions.chunks(CHUNK)).await;
        written.context("static bindings of node IPs could not be deleted")?;
    }
    Ok((deletions.len(), all - deletions.len()))
}

/// Deletes our rows, and every row of a port that no router has: such a row is of no use and stops
/// northd before OVN 25.03.
fn deletions(rows: &[StaticRow], targets: &[Target], masquerade: &Masquerade) -> Vec<Operation> {
    let is_gone = |it: &&Target| it.treatment == Treatment::Gone && it.port_row.is_none();
    let gone: BTreeSet<&str> = targets.iter().filter(is_gone).map(|it| &*it.port).collect();
    let (orphaned, others): (Vec<_>, Vec<_>) =
        rows.iter().partition(|row| gone.contains(&*row.port));
    let ours = recompute(others, targets, None, Mode::Withdraw, masquerade);
    let delete = |row: &StaticRow| Operation::delete(STATIC_MAC_BINDING).by_uuid(row.uuid);
    let orphaned = orphaned.into_iter().map(|row| delete(row).into());
    let ours = ours.iter().map(RowOperation::operation);
    ours.chain(orphaned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ovsdb::Uuid;

    #[test]
    fn every_row_of_a_port_that_is_gone_goes_even_one_with_an_unreadable_address() {
        let row = |number, port: &str, ip: &str| StaticRow {
            uuid: Uuid(uuid::Uuid::from_u128(number)),
            port: port.into(),
            ip: ip.parse().ok(),
            mac: None,
            override_dynamic_mac: true,
        };
        let target = |port: &str, treatment| Target {
            port: port.into(),
            port_row: None,
            bridge: None,
            treatment,
        };
        let rows = [
            row(1, "rtoe-GR_gone", "172.18.0.4"),
            row(2, "rtoe-GR_gone", "172.18.0.4/16"),
            row(3, "rtoe-GR_gone", "169.254.0.2"),
            row(4, "rtoe-GR_there", "172.18.0.4/16"),
            row(5, "rtoe-GR_there", "169.254.0.2"),
        ];
        let targets = [
            target("rtoe-GR_gone", Treatment::Gone),
            target("rtoe-GR_there", Treatment::Follower),
        ];
        let deletions = deletions(&rows, &targets, &Masquerade::default());
        assert_eq!(deletions.len(), 3);
    }
}
