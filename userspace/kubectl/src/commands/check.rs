//! `check`: `doctor`, `audit` and a dry run on each node.

use crate::{
    answers::{Audit, Diagnosis, List, Status},
    api::Error,
    fleet::{Agent, Fleet},
    merge::{
        Coverage,
        check::{CheckReport, NodeCheck},
    },
};

/// What `values-steer.yaml` adds to the pod's own settings.
const DRY_RUN: [&str; 4] = [
    "agent",
    "--dry-run",
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];
/// A dry run lists every row that it would write.
const MAX_DRY_RUN_MIB: usize = 16;

pub(super) async fn run(fleet: &Fleet) -> anyhow::Result<(CheckReport, Coverage)> {
    let mut report = CheckReport::default();
    let query = async |agent: &Agent| check(fleet, agent).await;
    let merge = |agent: &Agent, check| drop(report.nodes.insert(agent.node.clone(), check));
    let queries = fleet.each(fleet.agents(), query, merge);
    let (coverage, without_agent) = tokio::join!(queries, fleet.nodes_without_agent());
    report.without_agent = without_agent;
    Ok((report, coverage?))
}

/// One command after the other: they share the agent's memory limit.
async fn check(fleet: &Fleet, agent: &Agent) -> Result<NodeCheck, Error> {
    let mut check = NodeCheck::default();
    let (doctor, _): (List<Diagnosis>, _) = fleet.json(agent, &["doctor"], None).await?;
    check.add_doctor(&doctor);
    if agent.is_dpu_host {
        return Ok(check);
    }
    // `doctor` has said if no agent answers.
    let status = fleet.json::<Status>(agent, &["status"], None).await.ok();
    match fleet.json::<List<Audit>>(agent, &["audit"], None).await {
        Ok((audits, _)) => check.add_audit(&audits, status.as_ref().map(|it| &it.0)),
        Err(error) => check.error(format!("audit: {error}")),
    }
    match fleet.json(agent, &DRY_RUN, Some(MAX_DRY_RUN_MIB)).await {
        Ok((run, _)) => check.add_dry_run(&run),
        Err(error) => check.error(format!("dry run: {error}")),
    }
    Ok(check)
}
