//! Checks `Static_MAC_Binding` rows for `doctor`. It reports orphaned rows, which stall northd
//! before OVN 25.03, and rows that are not marked as ours.

use std::{collections::BTreeSet, sync::Arc};

use super::report::Report;
use crate::{
    agent::{
        Connection,
        bindings::static_rows::survey::{Survey, gates},
        chain,
        model::Model,
        state::StateFile,
    },
    cli::{
        args::agent::AgentSettings,
        commands::{cleanup::report::LIST_FOREIGN_ROWS_COMMAND, plural::count},
    },
    statics::{Masquerade, Owner, StaticRow},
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
    let gates = gates(connection, model).await;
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
        Err(error) => return report.warn(CHECK, chain(&error), "check the northbound database"),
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
        let advice = "run `neighsteer cleanup` while no agent runs, then start the agent again";
        report.error(CHECK, found, advice);
    }
    // Foreign rows are those that cannot be attributed to neighsteer.
    let (foreign_orphans, other_foreign_rows): (Vec<_>, Vec<_>) =
        survey.unexplained().partition(is_orphan);
    if let Some(found) = describe_orphans(&foreign_orphans)
        && let Some(first) = foreign_orphans.first()
    {
        let found = format!("{found}; there is no evidence that neighsteer wrote them");
        report.error(CHECK, found, removal_advice(first));
    }
    if let Some(first) = other_foreign_rows.first() {
        let found = format!(
            "this node's gateway routers have {} without neighsteer's mark, the first at {}: the agent \
             neither corrects nor deletes such rows",
            count(other_foreign_rows.len(), "row"),
            first.port
        );
        let advice = format!(
            "nothing if a program needs them; otherwise {}",
            removal_advice(first)
        );
        report.warn(CHECK, found, advice);
    }
}

/// Builds the error message for static bindings on deleted router ports. Returns `None` if `rows`
/// is empty.
fn describe_orphans(rows: &[&StaticRow]) -> Option<String> {
    let ports: BTreeSet<&Arc<str>> = rows.iter().map(|row| &row.port).collect();
    Some(format!(
        "rows remain for {}, the first for {}: before OVN 25.03, northd processes no change \
         until these rows are deleted",
        count(ports.len(), "deleted router port"),
        ports.first()?
    ))
}

fn removal_advice(first: &StaticRow) -> String {
    let command = first.removal_command();
    format!(
        "run `{command}` for that one; `{LIST_FOREIGN_ROWS_COMMAND}` prints the commands \
         for all rows"
    )
}
