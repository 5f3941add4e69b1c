//! Implements `check` for a live cluster by running `doctor`, `audit` and an agent dry run on each
//! node.

use neighsteer_contract::{
    audit::Audit, doctor::Check, dry_run::DryRun, lists::List, status::is_too_old,
};

use crate::{
    api::Error,
    fleet::{Fleet, agents::Agent},
    merge::{
        Coverage,
        check::{CheckReport, NodeCheck},
    },
    node_health::StatusAnswer,
};

/// A dry run with the flags that enable steering, matching `values-steer.yaml`.
const DRY_RUN: [&str; 4] = [
    "agent",
    "--dry-run=counts",
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];
/// Maximum size of the dry run output, in MiB. It lists every flow.
const MAX_DRY_RUN_MIB: usize = 256;

pub(super) async fn run(fleet: &Fleet) -> anyhow::Result<(CheckReport, Coverage)> {
    let mut report = CheckReport::default();
    let query = async |agent: &Agent| check(fleet, agent).await;
    let merge = |agent: &Agent, check| {
        report.nodes.insert(agent.node.clone(), check);
    };
    let queries = fleet.query_each(fleet.agents(), query, merge);
    let (coverage, without_agent) = tokio::join!(queries, fleet.nodes_without_agent());
    report.without_agent = without_agent;
    Ok((report, coverage?))
}

/// Checks one node. The commands run sequentially because they share the agent pod's memory limit.
async fn check(fleet: &Fleet, agent: &Agent) -> Result<NodeCheck, Error> {
    let mut check = NodeCheck::default();
    let (doctor, _exit_code): (List<Check>, _) = fleet.exec_json(agent, &["doctor"]).await?;
    // Errors can be ignored, since `doctor` has already reported an unresponsive agent.
    let answer = fleet.exec_json::<StatusAnswer>(agent, &["status"]).await;
    let answer = answer.ok().map(|(answer, _exit_code)| answer);
    if answer.iter().any(|it| is_too_old(&it.status.version)) {
        return Err(Error::TooOld);
    }
    let groups = answer.iter().flat_map(|answer| answer.status.groups.iter());
    let networks = groups
        .map(|group| (group.bridge.clone(), group.networks()))
        .collect();
    check.add_findings(&doctor, answer);
    // The remaining checks need OVN, which runs on the DPU and not on its host.
    if agent.is_dpu_host {
        return Ok(check);
    }
    match fleet.exec_json::<List<Audit>>(agent, &["audit"]).await {
        Ok((audits, _exit_code)) => check.add_audit(&audits, &networks),
        Err(error) => check.add_error(format!("audit: {error}")),
    }
    let dry_run = fleet.exec_json_streaming::<DryRun>(agent, &DRY_RUN, MAX_DRY_RUN_MIB);
    match dry_run.await {
        Ok((run, _exit_code)) => check.add_dry_run(&run),
        Err(error) => check.add_error(format!("dry run: {error}")),
    }
    Ok(check)
}
