//! Implements `neighsteer audit`, which compares each bridge with its intended configuration and
//! reports problems such as ARP/NDP fan-out or too many resubmits.
//!
//! *Fan-out* means that a frame is copied to every gateway router. Each copy costs *resubmits*
//! (OpenFlow table lookups), which Open vSwitch limits per frame. The *resolver* is the part of the
//! agent that handles the followers' ARP requests and NS; its *lease* shows that it is running.

#[cfg(test)]
mod tests;

use std::{io, sync::Arc, time::Duration};

use neighsteer_contract::{
    audit::{Audit, Verdict},
    words::count,
};
use neighsteer_datapath::hook::Hook;
use neighsteer_diagnosis::{
    audit::{self, BridgeAudit, FollowerNoFlood, RESUBMIT_LIMIT},
    incidents::Cause,
    node_checks::{Fault, verdict},
};
use neighsteer_openflow::flow::Flow;
use neighsteer_ovn::{
    mirroring::mirror::GroupMembers,
    model::topology::{BridgeGroup, Topology},
    steering::plan::{
        BYPASS_PRIORITY, GateError, Gates, Install, MANAGER_COOKIE, is_steered_by_others, plan,
    },
};
use tokio::time::sleep;

use crate::{
    agent::{
        api::{agent_status::AgentStatus, answers::bridge_audit, socket::Command},
        ebpf::no_evidence::why_no_evidence,
        monitor::resubmits::{
            TraceCache, count_resubmits, count_sample_resubmits, trace_node_requests,
        },
    },
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        client::{
            node_checks::{bridge_faults, controller_fault, read_bridge_state},
            source::{FromArgs, NotTraced, Source},
        },
        output::{Finding, print::Output, terminal::print_to_stderr},
    },
};

/// Delay between audits. An audit with findings is repeated until the findings stabilise, up to
/// `MAX_REPEATS` times.
///
/// Findings can be transient: ovnkube-node may have just removed our flows, and a new network's
/// flows are installed shortly after its port appears.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const MAX_REPEATS: usize = 3;
/// How many skipped objects an error message lists.
const MAX_SKIP_REASONS: usize = 3;

const V0_1_0_NOTE: &str = "the agent is version 0.1.0, which does not steer the host's ARP \
     replies: this fan-out is not a problem with the node, and upgrading removes it";
const OBSERVING_NOTE: &str =
    "the agent is not steering, so the fan-out is expected and the exit code is 0";

/// The flags of `neighsteer audit`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
This command works without an agent. It first prints a verdict on whether each bridge needs \
healing or steering, based on OVN's meter and the resubmit limit.

The exit code is 1 if there is a finding, so also for a bridge that is not steered. Beside an agent \
that observes, such a bridge gives 1 only if a reply or an announcement exceeds the limit.

Examples:
  neighsteer audit
  neighsteer audit --bridge br-ex --output json | jq '.[].findings'")]
pub(crate) struct AuditArgs {
    /// Audit only this bridge [default: every bridge that gateway routers share]
    #[arg(long, value_name = "NAME")]
    bridge: Option<String>,
    #[command(flatten)]
    from: FromArgs,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The printable audit result for one bridge.
#[derive(Debug)]
struct Report {
    audit: BridgeAudit,
    verdict: Verdict<String>,
    /// Whether an agent holds the resolver's lease, or `None` if the bridge has no resolver flows.
    /// A missing lease is not a finding, since the bridge is still configured correctly.
    resolver_lease: Option<bool>,
    node_faults: Vec<Fault>,
    /// A note if not all followers were traced.
    untraced_note: Option<String>,
    /// Whether the bridge is steered but no-flood is intentionally left unset on the followers.
    floods_by_design: bool,
    /// Whether another program steers the bridge and the only findings are that requests for
    /// service addresses fan out, without a loss. OVN-Kubernetes keeps the flows for
    /// these requests (its "ARP bypass") when it does the steering itself.
    has_only_service_fan_out: bool,
}

/// A finding of any type.
#[derive(Debug, PartialEq, serde::Serialize, thiserror::Error)]
#[serde(untagged)]
enum AnyFinding<'a> {
    #[error("{0}")]
    Node(&'a Fault),
    #[error("{0}")]
    Bridge(&'a audit::Finding),
}

impl From<BridgeAudit> for Report {
    fn from(audit: BridgeAudit) -> Self {
        Self {
            // Base the verdict on the audit alone, without the bridge's state or extra traces.
            verdict: verdict(&audit, None, &[]),
            audit,
            resolver_lease: None,
            node_faults: Vec::new(),
            untraced_note: None,
            floods_by_design: false,
            has_only_service_fan_out: false,
        }
    }
}

impl Report {
    fn findings(&self) -> Vec<AnyFinding<'_>> {
        let bridge_findings = self.audit.findings.iter().map(AnyFinding::Bridge);
        self.node_faults
            .iter()
            .map(AnyFinding::Node)
            .chain(bridge_findings)
            .collect()
    }

    /// Renders the findings as text. On an unsteered bridge, the standard fan-out flows are
    /// collapsed into one line.
    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut fan_out_sizes = Vec::new();
        let findings = self.findings();
        let not_steered = AnyFinding::Bridge(&audit::Finding::NotSteered);
        for finding in findings.iter().filter(|finding| **finding != not_steered) {
            match finding {
                AnyFinding::Bridge(audit::Finding::FanOut(fan_out))
                    if !self.audit.steered && is_ovnkube_flow(&fan_out.flow) =>
                {
                    fan_out_sizes.push(fan_out.routers);
                }
                _ => lines.push(finding.to_string()),
            }
        }
        let summary = match fan_out_sizes.iter().max() {
            Some(routers) => Some(format!(
                "not steered: the usual OVN-Kubernetes fan-out copies ARP and NDP to up to \
                 {routers} gateway routers; `--output json` lists its {}",
                count(fan_out_sizes.len(), "flow")
            )),
            None if findings.contains(&not_steered) => Some(not_steered.to_string()),
            None => None,
        };
        summary.into_iter().chain(lines).collect()
    }

    fn json(&self) -> Audit<String, AnyFinding<'_>> {
        bridge_audit(
            &self.audit,
            self.findings(),
            self.resolver_lease,
            self.verdict.clone(),
        )
    }

    fn lacks_lease(&self) -> bool {
        self.resolver_lease == Some(false)
    }

    /// Returns the findings and whether the resolver's lease is missing. Consecutive audits are
    /// compared on this value to decide when to stop retrying.
    fn comparison_key(&self) -> (Vec<AnyFinding<'_>>, bool) {
        (self.findings(), self.lacks_lease())
    }
}

/// Audits the bridges and returns [`Finding::Found`] if there are any findings. If the agent is not
/// steering, fan-out within the resubmit limit does not affect the result.
pub(crate) async fn run(args: &AuditArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let caveat =
        "a bundle cannot show whether a finding persisted or the agent was just restoring a flow";
    let data_source = Source::open(&args.from, &args.connection, &args.state, caveat, output)?;
    let bridge_filter = args.bridge.as_deref();
    let mut reports = audit_once(&data_source, bridge_filter).await?;
    // Fan-out is not a fault if the agent is not meant to prevent it.
    let is_observing = is_agent_observing(&data_source).await;
    let has_only_expected_fan_out = |reports: &[Report]| {
        is_observing && has_faults(reports) && reports.iter().all(has_only_expected_findings)
    };
    for _ in 0..MAX_REPEATS {
        let is_clean = !has_faults(&reports) && !reports.iter().any(Report::lacks_lease);
        if is_clean || has_only_expected_fan_out(&reports) || data_source.bundle().is_some() {
            break;
        }
        sleep(SETTLE_TIME).await;
        let previous =
            std::mem::replace(&mut reports, audit_once(&data_source, bridge_filter).await?);
        let previous_keys = previous.iter().map(Report::comparison_key);
        if previous_keys.eq(reports.iter().map(Report::comparison_key)) {
            break;
        }
    }

    if let Some(fault) = controller_fault(&data_source).await {
        for report in &mut reports {
            report.node_faults.insert(0, fault.clone());
            report.has_only_service_fan_out = false;
        }
    }

    let is_fan_out_expected = has_only_expected_fan_out(&reports);
    // A healthy bundle of 0.1.0 has this fan-out.
    let is_v0_1_0_limitation = has_faults(&reports)
        && reports.iter().all(has_only_host_arp_fan_out)
        && is_agent_v0_1_0(&data_source).await;

    let suspensions = if has_faults(&reports) {
        suspension_notes(&data_source).await
    } else {
        Vec::new()
    };

    let json: Vec<_> = reports.iter().map(Report::json).collect();
    output.report(&json, |output| {
        print_verdicts(&reports, output)?;
        print(&reports, output)?;
        output.lines("", &suspensions)?;
        if is_v0_1_0_limitation {
            writeln!(output)?;
            writeln!(output, "{V0_1_0_NOTE}")?;
        }
        if is_fan_out_expected {
            writeln!(output)?;
            writeln!(output, "{OBSERVING_NOTE}")?;
        }
        Ok(())
    })?;
    let are_faults_expected = is_fan_out_expected || is_v0_1_0_limitation;
    let has_unexpected_faults = has_faults(&reports) && !are_faults_expected;
    Ok(Finding::found_if(has_unexpected_faults))
}

/// Explains each bridge that the agent has stopped steering. The flows cannot show the cause.
async fn suspension_notes(data_source: &Source) -> Vec<String> {
    let status = data_source
        .query_agent::<AgentStatus>(Command::Status)
        .await;
    let suspended = status.iter().flat_map(|status| &status.suspended);
    suspended
        .map(|(bridge, reason)| {
            format!("steering of {bridge} is suspended, because the agent cannot mirror: {reason}")
        })
        .collect()
}

async fn is_agent_observing(data_source: &Source) -> bool {
    let status = data_source
        .query_agent::<AgentStatus>(Command::Status)
        .await;
    status.is_ok_and(|status| !status.steering_gate)
}

async fn is_agent_v0_1_0(data_source: &Source) -> bool {
    let status = data_source
        .query_agent::<serde_json::Value>(Command::Status)
        .await;
    status.is_ok_and(|status| {
        status
            .get("version")
            .is_some_and(|version| version == "0.1.0")
    })
}

/// Whether the bridge is either healthy, or unsteered with only `NotSteered` and `FanOut` findings.
fn has_only_expected_findings(report: &Report) -> bool {
    let audit = &report.audit;
    if report.has_only_service_fan_out {
        return true;
    }
    let is_expected = |finding: &audit::Finding| {
        !audit.steered
            && matches!(
                finding,
                audit::Finding::NotSteered | audit::Finding::FanOut(_)
            )
    };
    report.node_faults.is_empty() && audit.findings.iter().all(is_expected)
}

/// Whether the bridge is steered and the only findings are fan-out of unicast ARP sent from inside
/// the node.
fn has_only_host_arp_fan_out(report: &Report) -> bool {
    /// The priority of the OVN-Kubernetes flow for the shared MAC. External frames never reach it
    /// because the steering flows match first.
    const SHARED_MAC_PRIORITY: u16 = 10;
    let is_host_arp_fan_out = |finding: &AnyFinding<'_>| match finding {
        AnyFinding::Bridge(audit::Finding::FanOut(fan_out)) => {
            fan_out.flow.priority == SHARED_MAC_PRIORITY
        }
        _ => false,
    };
    report.audit.steered && report.findings().iter().all(is_host_arp_fan_out)
}

fn has_faults(reports: &[Report]) -> bool {
    reports
        .iter()
        .any(|report| !report.has_only_service_fan_out && !report.findings().is_empty())
}

async fn audit_once(
    data_source: &Source,
    bridge_filter: Option<&str>,
) -> anyhow::Result<Vec<Report>> {
    let model = data_source.model().await?;
    let mut skipped_bridges = audit::skipped_bridges(model.topology(), model.rows());
    skipped_bridges.retain(|audit| bridge_filter.is_none_or(|name| *audit.bridge == *name));
    let groups = match select_groups(model.topology(), bridge_filter) {
        // The findings already explain why there is no group.
        Err(_) if !skipped_bridges.is_empty() => Vec::new(),
        result => result?,
    };
    let mut switch = data_source.control().await?;
    let gates = steering_gates()?;
    let meters = data_source.meters().await;
    let status: AgentStatus = data_source
        .query_agent(Command::Status)
        .await
        .unwrap_or_default();
    let mut reports = Vec::with_capacity(groups.len());
    for group in groups {
        let installed = switch.observe(group, &model).await?;
        let mut tracer = TraceCache::new(&mut switch);
        // Trace sample frames to count their resubmits.
        let resubmit_counts = match count_sample_resubmits(group, &installed.names, &mut tracer)
            .await
        {
            Err(error) if error.is::<NotTraced>() => {
                let bridge = &group.bridge;
                print_to_stderr(&format!(
                    "warning: the bundle lacks a trace on bridge {bridge}, so resubmits are not \
                     checked there"
                ));
                Vec::new()
            }
            result => result?,
        };

        // Compare the bridge with the plan for all ARP and NDP flows, including those that
        // ovnkube-node normally installs.
        let complete_plan = plan(group, gates, Install::Complete);
        let mut audit = audit::audit(group, &complete_plan, &installed, resubmit_counts);
        let mut has_only_service_fan_out = false;
        let mut service_request_costs = Vec::new();
        if is_steered_by_others(&installed.flows) {
            // Check the rows mirrored by the other program. Our own rows are covered by
            // `neighsteer bindings`.
            let members = GroupMembers::for_group(group, Arc::default());
            let rows = data_source.binding_rows(&model, [&members]).await?;
            let ports = group
                .followers
                .iter()
                .map(|follower| &follower.external_port);
            let static_rows = data_source.static_rows(&model, ports).await?;
            let rows: Vec<_> = rows.iter().collect();
            let now = data_source.now();
            let row_findings = audit::check_mirrored_rows(group, &rows, &static_rows, now);
            audit.findings.extend(row_findings);

            // Requests for service addresses still fan out, but no router has to answer them. An
            // output to the host needs no resubmit, so only localnet ports can miss a request.
            let service_requests = audit::bypass_probes(group, &audit.findings);
            let measured =
                count_resubmits(group, &installed.names, service_requests, &mut tracer).await;
            service_request_costs = match measured {
                Err(error) if error.is::<NotTraced>() => Vec::new(),
                result => result?,
            };
            has_only_service_fan_out = !service_request_costs.is_empty();
            let has_localnet = !group.secondary.is_empty();
            for cost in service_request_costs
                .iter()
                .filter(|cost| cost.over_limit && has_localnet)
            {
                has_only_service_fan_out = false;
                audit.findings.push(audit::Finding::LookupLimit {
                    frame: cost.frame,
                    lookups: cost.lookups,
                });
            }
        }

        // Check the port flags, and trace probe frames through the bridge.
        let no_flood = FollowerNoFlood::find(group, &installed.flows, &installed.ports);
        let mut bridge_state = read_bridge_state(data_source, group, model.rows()).await;
        // The verdict also uses OVN's meter settings and what the running agent has observed.
        bridge_state.setup = meters.setup_for_bridge(group);
        // Only the agent knows its `--datapath`.
        bridge_state.setup.no_evidence = why_no_evidence(model.topology(), group, Some(Hook::Tc))
            .or_else(|| status.no_evidence(&group.bridge));
        bridge_state.observed = status.observed(&group.bridge);
        let (mut traces, mut node_faults) = bridge_faults(
            &bridge_state,
            &installed.flows,
            no_flood.as_ref(),
            &mut tracer,
        )
        .await?;
        // Bundles from older releases don't contain these traces.
        if let Err(error) = trace_node_requests(&bridge_state, &mut traces, &mut tracer).await
            && !error.is::<NotTraced>()
        {
            return Err(error);
        }
        // On a steered bridge, the audit findings explain dropped frames more precisely.
        let is_steered_with_findings = audit.steered && !audit.findings.is_empty();
        if is_steered_with_findings && !has_only_service_fan_out {
            node_faults.retain(|fault| !fault.is(Cause::FramesDropped));
        }

        let is_flooded = |cost: &audit::Lookups| cost.frame.is_multicast() && cost.routers > 1;
        let floods_by_design = audit.steered
            && audit::needs_floods(&installed)
            && audit.lookups.iter().any(is_flooded);
        let resolver_lease = audit::resolver_lease(&installed);
        let verdict = verdict(
            &audit,
            Some((&bridge_state, &traces)),
            &service_request_costs,
        );
        audit
            .findings
            .extend(no_flood.map(audit::Finding::FollowerNoFlood));
        reports.push(Report {
            verdict,
            audit,
            resolver_lease,
            has_only_service_fan_out: has_only_service_fan_out && node_faults.is_empty(),
            node_faults,
            untraced_note: traces.untraced_followers(group),
            floods_by_design,
        });
    }
    reports.extend(skipped_bridges.into_iter().map(Report::from));
    Ok(reports)
}

/// Returns the feature gates of a steered node, which the audit compares against.
const fn steering_gates() -> Result<Gates, GateError> {
    let segmentation = true;
    let steering = true;
    Gates::new(segmentation, steering)
}

/// Returns the group for `bridge`, or all groups if it is `None`. Fails if nothing matches.
pub(crate) fn select_groups<'a>(
    topology: &'a Topology,
    bridge: Option<&str>,
) -> anyhow::Result<Vec<&'a BridgeGroup>> {
    let groups: Vec<&BridgeGroup> = match bridge {
        Some(bridge) => topology.group(bridge).into_iter().collect(),
        None => topology.groups.iter().collect(),
    };
    if groups.is_empty() {
        let which = bridge.map_or_else(|| "a bridge".to_owned(), |name| format!("bridge {name}"));
        let reasons: String = topology
            .skipped
            .iter()
            .take(MAX_SKIP_REASONS)
            .map(|skipped| format!("; left out: {skipped}"))
            .collect();
        anyhow::bail!(
            "no gateway routers of this node share {which}{reasons}; see `neighsteer topology`"
        );
    }
    Ok(groups)
}

/// Whether `flow` was installed by OVN-Kubernetes. Its service flows and its priority 0 flow use
/// different cookies, so they are recognised by priority.
fn is_ovnkube_flow(flow: &Flow) -> bool {
    flow.cookie == MANAGER_COOKIE || [0, BYPASS_PRIORITY].contains(&flow.priority)
}

fn print_verdicts(reports: &[Report], output: &mut Output<'_>) -> io::Result<()> {
    for Report { audit, verdict, .. } in reports {
        if let Some(need) = &verdict.need {
            writeln!(output, "verdict: {} {}", audit.bridge, need.summary)?;
            output.lines("  ", need.reasons.iter())?;
        }
    }
    writeln!(output)
}

fn print(reports: &[Report], output: &mut Output<'_>) -> io::Result<()> {
    for (position, report) in reports.iter().enumerate() {
        let audit = &report.audit;
        if position > 0 {
            writeln!(output)?;
        }
        let bridge = &audit.bridge;
        let findings = report.lines();
        match findings.len() {
            0 => writeln!(output, "bridge {bridge}: no findings")?,
            1 => writeln!(output, "bridge {bridge}: 1 finding")?,
            count => writeln!(output, "bridge {bridge}: {count} findings")?,
        }
        output.lines("  ", &findings)?;
        output.lines("  note: ", &report.untraced_note)?;
        let fallback_cookie = format!("cookie={}", neighsteer_ovn::steering::plan::FALLBACK_COOKIE);
        if findings
            .iter()
            .any(|finding| finding.contains(&fallback_cookie))
        {
            writeln!(
                output,
                "  note: the flows with {fallback_cookie} are neighsteer's fallback flows; to do: \
                 start the agent, or run `neighsteer cleanup`; do not delete them by hand"
            )?;
        }
        if report.has_only_service_fan_out {
            writeln!(
                output,
                "  note: another program steers this bridge and keeps the ARP bypass for \
                 services; no router has to answer these requests, so this fan-out is not a fault"
            )?;
        }
        if report.floods_by_design {
            writeln!(
                output,
                "  note: broadcasts still reach the followers, as with --no-lasting-flows; do \
                 not set no-flood by hand, because this ovnkube-node needs floods whenever the \
                 steering flows are absent"
            )?;
        }
        if report.lacks_lease() {
            writeln!(
                output,
                "  note: the bridge has our flows, but no agent holds the resolver's lease, \
                 so each follower sends its own requests; to do: see `neighsteer status`, and \
                 start the agent if it is not running"
            )?;
        }
        if audit.lookups.is_empty() {
            continue;
        }
        let rows = audit.lookups.iter().map(|cost| {
            let remark = if cost.over_limit {
                "over the limit"
            } else {
                ""
            };
            let lookups = cost.lookups.to_string();
            let routers = cost.routers.to_string();
            [cost.frame.to_string(), lookups, routers, remark.to_owned()]
        });
        let header = format!("frame on the uplink|resubmits of {RESUBMIT_LIMIT}|routers|");
        writeln!(output)?;
        let numeric_columns = [1, 2];
        output.table(&header, rows, numeric_columns)?;
    }
    Ok(())
}
