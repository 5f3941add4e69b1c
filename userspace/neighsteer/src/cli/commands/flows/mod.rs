//! Implements `neighsteer flows`, which prints the desired flows for each bridge or diffs them
//! against the installed ones.

mod shared_lookup;
#[cfg(test)]
mod tests;

use std::{io, sync::Arc};

use neighsteer_contract::words::count;
use neighsteer_openflow::{
    changes::FlowChanges,
    error::SwitchError,
    flow::{Flow, InstalledFlow},
    switch::Switch,
};
use neighsteer_ovn::{
    model::topology::BridgeGroup,
    steering::plan::{COOKIE, Gates, Install, ManagerBehaviours, diff, plan},
};
use serde::Serialize;

use self::shared_lookup::LookupFlows;
use super::audit::select_groups;
use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            socket::{Command, request_as},
        },
        errors::format_error_chain,
        monitor::switch::integration_bridge,
    },
    cli::{
        args::connection::{ConnectionArgs, StateArgs},
        client::live,
        output::{Finding, print::Output},
    },
};

/// The flags of `neighsteer flows`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer flows --bridge br-ex
      print the desired flows in the syntax of ovs-ofctl(8)
  neighsteer flows --bridge br-int
      print the flows of the shared lookup on OVN's integration bridge
  neighsteer flows --diff
      compare them with the installed flows; the exit code is 1 if they differ")]
pub(crate) struct FlowsArgs {
    /// Only this bridge [default: every bridge that gateway routers share, and the integration
    /// bridge as comments]
    #[arg(long, value_name = "NAME")]
    bridge: Option<String>,
    /// Which flows to print. Use overlay for the steering flows that take priority over those of
    /// ovnkube-node. Use complete for all ARP and NDP flows, on
    /// bridges that ovnkube-node does not manage
    #[arg(long, value_name = "SET", default_value_t)]
    flows: Install,
    /// Compare with the installed flows. If the running agent observes, is paused or leaves a bridge
    /// to OVN-Kubernetes, no steering flows are desired there. Missing flows are marked with +, and unwanted ones with -.
    /// Another program's flow is marked with ! if it has the match and priority of a desired flow
    #[arg(long)]
    diff: bool,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// The output of `flows` for one bridge.
#[derive(Serialize)]
struct BridgeFlows {
    bridge: Arc<str>,
    /// The flows that the bridge should have.
    flows: Vec<Flow>,
    #[serde(skip)]
    installed: Vec<InstalledFlow>,
    /// With `--diff`: the additions and deletions that turn the installed flows into the desired
    /// ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    changes: Option<FlowChanges>,
    /// The integration bridge flows for this bridge's followers. These are nested rather than
    /// listed as a separate entry, because scripts pass each entry's flows to ovs-ofctl.
    #[serde(skip_serializing_if = "Option::is_none")]
    shared_lookup: Option<LookupFlows>,
}

/// Prints the flows that steering requires, whether or not it is enabled. With `--diff`, returns
/// [`Finding::Found`] if the installed flows differ.
pub(crate) async fn run(args: &FlowsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    let model = live::model(&connection).await?;
    let switch = Switch::new(&connection.ovs_run_directory);
    // A diff is against what the running agent wants, and without an agent against steering.
    let status = if args.diff {
        request_as::<AgentStatus>(&args.state.state_dir, Command::Status)
            .await
            .ok()
    } else {
        None
    };
    let is_wanted = |bridge: &str| status.as_ref().is_none_or(|it| !it.leaves_alone(bridge));
    if args.bridge.as_deref() == Some(&*integration_bridge(model.rows())) {
        let mut groups = select_groups(model.topology(), None)?;
        groups.retain(|group| is_wanted(&group.bridge));
        return shared_lookup::show(&switch, &model, &groups, args.diff, output).await;
    }
    let groups = select_groups(model.topology(), args.bridge.as_deref())?;
    let dump_flows = async |bridge: &str| switch.dump_flows(bridge, None).await;
    let should_steer = status.as_ref().is_none_or(AgentStatus::should_steer);
    let mut bridges =
        plan_bridges(&groups, should_steer, args.flows, args.diff, dump_flows).await?;
    // Without steering, the plan is already empty, except for the fan-out of `--flows complete`.
    let is_left_to_ovnkube = |entry: &&mut BridgeFlows| should_steer && !is_wanted(&entry.bridge);
    for entry in bridges.iter_mut().filter(is_left_to_ovnkube) {
        entry.flows.clear();
        entry.changes = Some(diff(&[], &entry.installed));
    }
    if args.bridge.is_none() && !args.diff {
        for (entry, group) in bridges.iter_mut().zip(groups) {
            match LookupFlows::planned(&switch, &model, &[group]).await {
                Ok(lookup) if lookup.is_empty() => {}
                Ok(lookup) => entry.shared_lookup = Some(lookup),
                Err(error) => {
                    tracing::warn!(error = %format_error_chain(&*error), "the flows of the shared lookup are not shown")
                }
            }
        }
    }
    show(&bridges, output)
}

async fn plan_bridges(
    groups: &[&BridgeGroup],
    should_steer: bool,
    install: Install,
    compare: bool,
    dump_flows: impl AsyncFn(&str) -> Result<Vec<InstalledFlow>, SwitchError>,
) -> anyhow::Result<Vec<BridgeFlows>> {
    let network_segmentation = true;
    let gates = Gates::new(network_segmentation, should_steer)?;
    let mut bridges = Vec::new();
    for group in groups {
        let plan = plan(group, gates, install);
        let installed = match dump_flows(&plan.bridge).await {
            // A diff needs the installed flows, but a plain listing can go on without them.
            Err(error) if !compare => {
                tracing::warn!(%error, "the flows for service addresses are not shown");
                Vec::new()
            }
            result => result?,
        };
        // Adapt the plan to ovnkube-node's installed flows, which also reveal service addresses.
        let plan = plan.adapted_to(&ManagerBehaviours::from_flows(&installed));
        let flows = plan.service_flows(&installed).appended_to(&plan.flows);
        bridges.push(BridgeFlows {
            changes: compare.then(|| diff(&flows, &installed)),
            bridge: plan.bridge,
            flows,
            installed,
            shared_lookup: None,
        });
    }
    Ok(bridges)
}

fn show(bridges: &[BridgeFlows], output: &mut Output<'_>) -> anyhow::Result<Finding> {
    output.report(&bridges, |output| {
        for bridge in bridges {
            print(bridge, output)?;
        }
        Ok(())
    })?;
    let differs = bridges
        .iter()
        .filter_map(|bridge| bridge.changes.as_ref())
        .any(|changes| !changes.is_empty() || !changes.foreign.is_empty());
    Ok(Finding::found_if(differs))
}

/// Prints the desired flows or the diff for one bridge. Comments start with `#` so that the plain
/// output can be fed to `ovs-ofctl add-flows`.
fn print(entry: &BridgeFlows, output: &mut Output<'_>) -> io::Result<()> {
    let BridgeFlows { bridge, flows, .. } = entry;
    let Some(changes) = &entry.changes else {
        writeln!(output, "# bridge {bridge}, {}", count(flows.len(), "flow"))?;
        output.lines("", flows)?;
        return match &entry.shared_lookup {
            Some(lookup) => lookup.print("# ", output),
            None => Ok(()),
        };
    };
    if changes.is_empty() && flows.is_empty() {
        return writeln!(
            output,
            "# bridge {bridge}: no difference; the agent does not steer it, and has no flows there"
        );
    }
    if changes.is_empty() && changes.foreign.is_empty() {
        return writeln!(
            output,
            "# bridge {bridge}: no difference in {}",
            count(flows.len(), "flow")
        );
    }
    writeln!(output, "--- {bridge}, installed")?;
    writeln!(output, "+++ {bridge}, desired")?;
    output.lines("-", &changes.delete)?;
    for flow in flows {
        let key = flow.key();
        let existing = entry
            .installed
            .iter()
            .find(|installed| installed.flow.key() == key);
        match existing.map(|installed| &installed.flow) {
            None => writeln!(output, "+{flow}")?,
            Some(existing) if changes.foreign.contains(existing) => {
                writeln!(output, "!{existing}")?
            }
            // Another program's flow, which the plan accepts in place of ours.
            Some(existing) if existing.cookie != COOKIE => {}
            Some(existing) if existing == flow => {}
            Some(existing) => {
                writeln!(output, "-{existing}")?;
                writeln!(output, "+{flow}")?;
            }
        }
    }
    Ok(())
}
