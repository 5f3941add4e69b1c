//! Implements `check` for a live cluster by running `doctor`, `audit` and an agent dry run on each
//! node.

use neighsteer_contract::{audit::Audit, doctor::Check, dry_run::DryRun, lists::List};

use crate::{
    api::Error,
    fleet::{Agent, Fleet},
    merge::{
        Coverage,
        check::{CheckReport, NodeCheck},
    },
    node_health::StatusAnswer,
};

/// Flags that enable steering, matching `values-steer.yaml`.
const STEERING_FLAGS: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];
/// Maximum size of the dry run output, in MiB. Older agents list every row they would write, which
/// reaches half this limit with 500 dual-stack networks on 500 nodes.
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
    match dry_run(fleet, agent).await {
        Ok((run, _exit_code)) => check.add_dry_run(&run),
        Err(error) => check.add_error(format!("dry run: {error}")),
    }
    Ok(check)
}

/// Returns what the agent would do with steering enabled, and the command's exit code.
async fn dry_run(fleet: &Fleet, agent: &Agent) -> Result<(DryRun, u8), Error> {
    let run = async |flag: &str| {
        let arguments = [["agent", flag], STEERING_FLAGS].concat();
        fleet
            .exec_json_streaming(agent, &arguments, MAX_DRY_RUN_MIB)
            .await
    };
    match run("--dry-run=counts").await {
        // Versions up to 0.1.0 don't accept a value for `--dry-run`.
        Err(Error::Other(message)) if message.contains("--dry-run") => run("--dry-run").await,
        result => result,
    }
}
