//! Checks `Static_MAC_Binding` rows for `doctor`. It reports orphaned rows, which stall northd
//! before OVN 25.03, and rows that are not marked as ours.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_contract::words::count;
use neighsteer_ovn::{
    mirroring::statics::{Owner, StaticRow, northd_version, scales_linearly},
    model::masquerade::Masquerade,
};

use super::report::Report;
use crate::{
    agent::{
        bindings::static_rows::survey::{Survey, read_ovnkube_steering_gates},
        config::Connection,
        errors::format_error_chain,
        model::Model,
        state::StateFile,
    },
    cli::{args::agent::AgentSettings, commands::cleanup::report::LIST_FOREIGN_ROWS_COMMAND},
};

const CHECK: &str = "static bindings";

pub(super) async fn check(
    report: &mut Report,
    settings: &AgentSettings,
    connection: &Connection,
    model: &Model,
    masquerade: &Masquerade,
) {
    let state = StateFile::open(&settings.state.state_dir);
    let recorded_ports = state.map(|state| state.static_ports()).unwrap_or_default();
    // For each bridge, whether OVN-Kubernetes' own steering feature gate is on.
    let gates = read_ovnkube_steering_gates(connection, model).await;
    // Read the static bindings and work out who owns each one.
    let survey = match Survey::read(
        connection,
        model.local_routers(),
        gates,
        &recorded_ports,
        masquerade,
    )
    .await
    {
        Ok(survey) => survey,
        Err(error) => {
            return report.warn(
                CHECK,
                format_error_chain(&error),
                "check the northbound database",
            );
        }
    };

    let version = northd_version(model.rows());
    check_rows(
        report,
        &survey,
        version.is_some_and(|version| scales_linearly(version)),
    );
}

fn check_rows(report: &mut Report, survey: &Survey, is_since_25_03: bool) {
    let mut report_orphans = |found: String, advice: &str| {
        if is_since_25_03 {
            let effect = "a new router of the same name would use them";
            report.warn(CHECK, format!("{found}; {effect}"), advice);
        } else {
            let effect =
                "before OVN 25.03, northd stops processing changes until these rows are deleted";
            report.error(CHECK, format!("{found}; {effect}"), advice);
        }
    };
    // An orphan is a row whose router port has been deleted.
    let is_orphan = |row: &&StaticRow| survey.deleted_ports.contains(&row.port);
    let our_orphans: Vec<_> = survey
        .rows
        .iter()
        .filter(|row| row.owner != Owner::Foreign)
        .filter(is_orphan)
        .collect();
    if let Some(found) = describe_orphans(&our_orphans) {
        let advice = "stop the agent, run `neighsteer cleanup`, then start the agent again";
        report_orphans(found, advice);
    }
    let (foreign_orphans, other_foreign_rows): (Vec<_>, Vec<_>) =
        survey.rows_with_unknown_owner().partition(is_orphan);
    if let Some(found) = describe_orphans(&foreign_orphans)
        && let Some(first) = foreign_orphans.first()
    {
        let found = format!("{found}; there is no evidence that neighsteer wrote them");
        report_orphans(found, &removal_advice(first));
    }
    if let Some(first) = other_foreign_rows.first() {
        let found = format!(
            "this node's gateway routers have {} not marked as neighsteer's (the first is on \
             port {}); the agent neither corrects nor deletes such rows",
            count(other_foreign_rows.len(), "row"),
            first.port
        );
        let advice = format!(
            "keep the rows if another program needs them; otherwise {}",
            removal_advice(first)
        );
        report.warn(CHECK, found, advice);
    }
}

/// Builds the message for static bindings on deleted router ports. Returns `None` if `rows`
/// is empty.
fn describe_orphans(rows: &[&StaticRow]) -> Option<String> {
    let ports: BTreeSet<&Arc<str>> = rows.iter().map(|row| &row.port).collect();
    Some(format!(
        "rows still refer to {} (the first is {})",
        count(ports.len(), "deleted router port"),
        ports.first()?
    ))
}

fn removal_advice(first: &StaticRow) -> String {
    let command = first.removal_command();
    format!(
        "run `{command}` to delete the first row; `{LIST_FOREIGN_ROWS_COMMAND}` prints the \
         commands for all rows"
    )
}
