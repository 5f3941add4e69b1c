//! Implements `neighsteer audit`, which compares each bridge with its intended configuration and
//! reports problems such as ARP/NDP fan-out or too many resubmits.

#[cfg(test)]
mod tests;

use std::{io, sync::Arc, time::Duration};

use neighsteer_contract::audit::{Audit, Verdict};
use neighsteer_ovn::node_checks::{Fault, verdict};
use tokio::time::sleep;

use super::plural::count;
use crate::{
    agent::{
        api::{agent_status::AgentStatus, answers::bridge_audit, socket::Command},
        monitor::resubmits::{Cached, measure, measure_frames, trace_node_requests},
    },
    audit::{self, BridgeAudit, FollowerNoFlood, RESUBMIT_LIMIT},
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        client::{
            node_checks::{bridge_faults, controller_fault, subject_of},
            source::{FromArgs, NotTraced, Source},
        },
        output::{Finding, print::Output, terminal::say},
    },
    diagnosis::incidents::Cause,
    mirror::GroupMembers,
    openflow::Flow,
    plan::{BYPASS_PRIORITY, Gates, Install, MANAGER_COOKIE, is_steered_by_others, plan},
    topology::{BridgeGroup, Topology},
};

/// Delay between audits. An audit with findings is repeated until the findings stabilise, up to
/// `MAX_REPEATS` times.
///
/// Findings can be transient: ovnkube-node may have just removed our flows, and a new network's
/// flows are installed shortly after its port appears.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const MAX_REPEATS: usize = 3;

const FIRST_RELEASE_NOTE: &str = "the agent is version 0.1.0, which does not steer the host's ARP replies: this fan-out \
     is not a problem with the node, and upgrading removes it";
const OBSERVING_NOTE: &str =
    "the agent does not steer, so the fan-out is expected, and the exit code is 0";

/// The flags of `neighsteer audit`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Needs no agent. Begins with a verdict for each bridge: whether it needs healing or steering, by OVN's meter and the resubmit limit.
Exit code 1 if there is a finding. While the agent does not steer, the fan-out is listed, and counts only if a reply or an announcement exceeds the limit.

Examples:
  neighsteer audit
  neighsteer audit --bridge br-ex --output json | jq '.[].findings'")]
pub struct AuditArgs {
    /// Only this bridge [default: every bridge that gateway routers share]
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
    no_flood: Option<FollowerNoFlood>,
    node_faults: Vec<Fault>,
    /// A note if not all followers were traced.
    untraced: Option<String>,
    /// Whether the bridge is steered but no-flood is intentionally left unset on the followers.
    keeps_floods: bool,
    /// Whether another program steers the bridge and the only findings are service ARP bypass flows
    /// that stay within the resubmit limit. OVN-Kubernetes keeps these flows when it does the
    /// steering itself.
    has_only_bypasses: bool,
}

/// A finding of any type.
#[derive(Debug, PartialEq, serde::Serialize, thiserror::Error)]
#[serde(untagged)]
enum AnyFinding<'a> {
    #[error("{0}")]
    Node(&'a Fault),
    #[error("{0}")]
    NoFlood(&'a FollowerNoFlood),
    #[error("{0}")]
    Bridge(&'a audit::Finding),
}

impl From<BridgeAudit> for Report {
    fn from(audit: BridgeAudit) -> Self {
        Self {
            verdict: verdict(&audit, None, &[]),
            audit,
            resolver_lease: None,
            no_flood: None,
            node_faults: Vec::new(),
            untraced: None,
            keeps_floods: false,
            has_only_bypasses: false,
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
            .chain(self.no_flood.iter().map(AnyFinding::NoFlood))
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
        "a bundle cannot show whether a finding lasted, or the agent was just restoring a flow";
    let source = Source::open(&args.from, &args.connection, &args.state, caveat, output)?;
    let bridge_filter = args.bridge.as_deref();
    let mut audits = audit_once(&source, bridge_filter).await?;
    for _ in 0..MAX_REPEATS {
        let is_clean = !has_faults(&audits) && !audits.iter().any(Report::lacks_lease);
        if is_clean || source.bundle().is_some() {
            break;
        }
        sleep(SETTLE_TIME).await;
        let previous = std::mem::replace(&mut audits, audit_once(&source, bridge_filter).await?);
        if previous
            .iter()
            .map(Report::comparison_key)
            .eq(audits.iter().map(Report::comparison_key))
        {
            break;
        }
    }

    if let Some(fault) = controller_fault(&source).await {
        for report in &mut audits {
            report.node_faults.insert(0, fault.clone());
            report.has_only_bypasses = false;
        }
    }

    let is_fan_out_expected =
        has_faults(&audits) && audits.iter().all(has_only_expected_findings) && {
            let status = source.query_agent::<AgentStatus>(Command::Status).await;
            status.is_ok_and(|status| !status.steering_gate)
        };
    let is_first_release = has_faults(&audits) && audits.iter().all(lacks_only_inner_steering) && {
        let status = source
            .query_agent::<serde_json::Value>(Command::Status)
            .await;
        status.is_ok_and(|status| {
            status
                .get("version")
                .is_some_and(|version| version == "0.1.0")
        })
    };

    let json: Vec<_> = audits.iter().map(Report::json).collect();
    output.report(&json, |output| {
        print_verdicts(&audits, output)?;
        print(&audits, output)?;
        if is_first_release {
            writeln!(output)?;
            writeln!(output, "{FIRST_RELEASE_NOTE}")?;
        }
        if is_fan_out_expected {
            writeln!(output)?;
            writeln!(output, "{OBSERVING_NOTE}")?;
        }
        Ok(())
    })?;
    Ok(Finding::if_any(
        has_faults(&audits) && !is_fan_out_expected && !is_first_release,
    ))
}

/// Whether the bridge is either healthy, or unsteered with only `NotSteered` and `FanOut` findings.
fn has_only_expected_findings(report: &Report) -> bool {
    let audit = &report.audit;
    report.has_only_bypasses
        || report.no_flood.is_none()
            && report.node_faults.is_empty()
            && audit.findings.iter().all(|finding| {
                !audit.steered
                    && matches!(
                        finding,
                        audit::Finding::NotSteered | audit::Finding::FanOut(_)
                    )
            })
}

/// Whether the bridge is steered and the only findings are fan-out of unicast ARP sent from inside
/// the node.
fn lacks_only_inner_steering(report: &Report) -> bool {
    /// The priority of the OVN-Kubernetes flow for the shared MAC. External frames never reach it
    /// because the steering flows match first.
    const SHARED_MAC_PRIORITY: u16 = 10;
    let is_inner = |finding: &AnyFinding<'_>| match finding {
        AnyFinding::Bridge(audit::Finding::FanOut(found)) => {
            found.flow.priority == SHARED_MAC_PRIORITY
        }
        _ => false,
    };
    report.audit.steered && report.findings().iter().all(is_inner)
}

fn has_faults(audits: &[Report]) -> bool {
    audits
        .iter()
        .any(|report| !report.has_only_bypasses && !report.findings().is_empty())
}

async fn audit_once(source: &Source, bridge_filter: Option<&str>) -> anyhow::Result<Vec<Report>> {
    let model = source.model().await?;
    let mut left_out = audit::left_out(model.topology(), model.rows());
    left_out.retain(|audit| bridge_filter.is_none_or(|name| *audit.bridge == *name));
    let groups = match select_groups(model.topology(), bridge_filter) {
        // The findings already explain why there is no group.
        Err(_) if !left_out.is_empty() => Vec::new(),
        chosen => chosen?,
    };
    let mut control = source.control().await?;
    let gates = Gates::new(true, true)?;
    let meters = source.meters().await;
    let status: AgentStatus = source
        .query_agent(Command::Status)
        .await
        .unwrap_or_default();
    let mut audits = Vec::with_capacity(groups.len());
    for group in groups {
        let observed = control.observe(group, &model).await?;
        let mut control = Cached::new(&mut control);
        let lookups = match measure(group, &observed.names, &mut control).await {
            Err(error) if error.is::<NotTraced>() => {
                let bridge = &group.bridge;
                say(&format!(
                    "warning: the bundle lacks a trace on bridge {bridge}, so resubmits are not \
                     checked there"
                ));
                Vec::new()
            }
            lookups => lookups?,
        };

        // Audit against the complete plan. The same rules apply when a manager is present; it just
        // installs everything except the steering flows.
        let plan = plan(group, gates, Install::Complete);
        let mut audit = audit::audit(group, &plan, &observed, lookups);
        let mut has_only_bypasses = false;
        let mut costs = Vec::new();
        if is_steered_by_others(&observed.flows) {
            // Check the rows mirrored by the other program. Our own rows are covered by
            // `neighsteer bindings`.
            let members = GroupMembers::of(group, Arc::default());
            let rows = source.binding_rows(&model, [&members]).await?;
            let ports = group
                .followers
                .iter()
                .map(|follower| &follower.external_port);
            let statics = source.static_rows(&model, ports).await?;
            let rows: Vec<_> = rows.iter().collect();
            let now = source.now();
            let mirrored = audit::mirrored(group, &rows, &statics, now);
            audit.findings.extend(mirrored);
            let requests = audit::bypass_probes(group, &audit.findings);
            costs = match measure_frames(group, &observed.names, requests, &mut control).await {
                Err(error) if error.is::<NotTraced>() => Vec::new(),
                costs => costs?,
            };
            has_only_bypasses = !costs.is_empty();
            for cost in costs.iter().filter(|cost| cost.over_limit) {
                has_only_bypasses = false;
                audit.findings.push(audit::Finding::LookupLimit {
                    frame: cost.frame,
                    lookups: cost.lookups,
                });
            }
        }

        // Check the port flags, and trace probe frames through the bridge.
        let no_flood = FollowerNoFlood::find(group, &observed.flows, &observed.ports);
        let mut subject = subject_of(source, group, model.rows()).await;
        subject.setup = meters.of(group);
        subject.observed = status.observed(&group.bridge);
        let (mut traces, mut node_faults) =
            bridge_faults(&subject, &observed.flows, no_flood.as_ref(), &mut control).await?;
        match trace_node_requests(&subject, &mut traces, &mut control).await {
            // Bundles from older releases don't contain these traces.
            Err(error) if !error.is::<NotTraced>() => return Err(error),
            _ => {}
        }
        // On a steered bridge, the audit findings explain dropped frames more precisely.
        if audit.steered && !audit.findings.is_empty() && !has_only_bypasses {
            node_faults.retain(|fault| !fault.is(Cause::FramesDropped));
        }

        let is_flooded = |cost: &audit::Lookups| cost.frame.is_multicast() && cost.routers > 1;
        let keeps_floods =
            audit.steered && audit::needs_floods(&observed) && audit.lookups.iter().any(is_flooded);
        let resolver_lease = audit::resolver_lease(&observed);
        audits.push(Report {
            verdict: verdict(&audit, Some((&subject, &traces)), &costs),
            audit,
            resolver_lease,
            no_flood,
            has_only_bypasses: has_only_bypasses && node_faults.is_empty(),
            node_faults,
            untraced: traces.untraced_followers(group),
            keeps_floods,
        });
    }
    audits.extend(left_out.into_iter().map(Report::from));
    Ok(audits)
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
            .take(3)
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

fn print_verdicts(audits: &[Report], output: &mut Output<'_>) -> io::Result<()> {
    for Report { audit, verdict, .. } in audits {
        if let Some(need) = &verdict.need {
            writeln!(output, "verdict: {} {}", audit.bridge, need.summary)?;
            output.lines("  ", need.reasons.iter())?;
        }
    }
    writeln!(output)
}

fn print(audits: &[Report], output: &mut Output<'_>) -> io::Result<()> {
    for (position, report) in audits.iter().enumerate() {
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
        output.lines("  note: ", &report.untraced)?;
        let fallback = format!("cookie={}", crate::plan::FALLBACK_COOKIE);
        if findings.iter().any(|finding| finding.contains(&fallback)) {
            writeln!(
                output,
                "  note: the flows with {fallback} are neighsteer's fallback flows; to do: \
                 start the agent, or run `neighsteer cleanup`; do not delete them by hand"
            )?;
        }
        if report.has_only_bypasses {
            writeln!(
                output,
                "  note: another program steers, and keeps the ARP bypass of services; no \
                 request exceeds the limit, so this fan-out is not a fault yet"
            )?;
        }
        if report.keeps_floods {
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
                "  note: the bridge has flows of ours, but no agent holds the resolver's lease, \
                 so each follower sends its own requests; to do: see `neighsteer status`, and \
                 start the agent if none runs"
            )?;
        }
        if audit.lookups.is_empty() {
            continue;
        }
        let rows = audit.lookups.iter().map(|cost| {
            let over = if cost.over_limit {
                "over the limit"
            } else {
                ""
            };
            let lookups = cost.lookups.to_string();
            let routers = cost.routers.to_string();
            [cost.frame.to_string(), lookups, routers, over.to_owned()]
        });
        let header = format!("frame by the uplink|resubmits of {RESUBMIT_LIMIT}|routers|");
        writeln!(output)?;
        output.table(&header, rows, [1, 2])?;
    }
    Ok(())
}
