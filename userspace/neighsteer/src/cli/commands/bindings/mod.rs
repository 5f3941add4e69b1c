//! `neighsteer bindings`: compares the `MAC_Binding` rows of each bridge's followers with those of its source.

mod args;
mod not_mirrored;
mod other_bridges;
mod report;
mod table;
#[cfg(test)]
mod tests;
mod watch;
mod watch_loop;

pub use args::BindingsArgs;
pub use other_bridges::OtherSources;
pub use report::{BindingsReport, FollowerBindings, report};
pub use watch::{Record, Watch};

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use self::{not_mirrored::NotMirrored, report::Difference};
use super::audit::chosen;
use crate::{
    agent::api::{agent_status::AgentStatus, answers::Neighbor, socket::Command},
    cli::{
        client::{node_checks::controller_fault, source::Source},
        output::{Finding, print::Output},
    },
    mirror::{BindingRow, GroupMembers, RowState},
    plan::is_steering,
};

/// How long a difference must last to count as a fault. The mirror leaves a row to OVN for 2 s after a request.
pub(super) const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Compares the followers' rows with the source's; [`Finding::Found`] if a row stays missing, stale or wrong for 4 s.
/// If nothing mirrors, only a wrong MAC counts.
pub(crate) async fn run(args: &BindingsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    if args.watch {
        return watch_loop::run(args, output).await;
    }
    let limit = "ages count to then, and a bundle cannot tell what has changed since";
    let mut source = Source::open(&args.from, (&args.connection, &args.state), limit, output)?;
    let bridge = args.bridge.as_deref();
    let node_addresses = &*args.node_address;

    let mut reports = read(&source, bridge, node_addresses).await?;
    let is_unmirrored = is_unmirrored(&source, &reports).await;
    let mut lasting = faults(&reports, is_unmirrored);
    let deadline = Instant::now() + IN_FLIGHT_TIMEOUT;
    while !lasting.is_empty() {
        if source.bundle().is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        } else if !source.advance() {
            break;
        }
        reports = read(&source, bridge, node_addresses).await?;
        lasting = &lasting & &differences(&reports);
    }

    let shared = shared_rows(&source, &reports, is_unmirrored).await;
    lasting.retain(|fault| !shared.contains(fault));
    let controller = controller_fault(&source).await;
    output.report(&reports, |output| {
        table::print(&reports, args.all, output)?;
        if let Some(fault) = &controller {
            writeln!(output, "the routers may not use these rows: {fault}")?;
        }
        for ip in shared.iter().map(|(_, ip, _)| ip).collect::<BTreeSet<_>>() {
            writeln!(
                output,
                "several MACs answer for {ip}: a row with any of them is no fault"
            )?;
        }
        if !lasting.is_empty() || differences(&reports).is_subset(&shared) {
            return Ok(());
        }
        if is_unmirrored {
            writeln!(
                output,
                "the agent only observes, so nothing mirrors: missing and stale rows are no fault"
            )
        } else {
            writeln!(
                output,
                "the rows that differ are in flight: every earlier difference has gone"
            )
        }
    })?;
    Ok(Finding::if_any(!lasting.is_empty()))
}

/// Whether a follower's row differs from the source's, so that `bindings` would read the rows again. If nothing
/// mirrors, only a wrong MAC counts. `false` if the rows cannot be read.
pub(super) async fn has_differences(source: &Source) -> bool {
    let reports = read(source, None, &[]).await.unwrap_or_default();
    !faults(&reports, is_unmirrored(source, &reports).await).is_empty()
}

fn faults(reports: &[BindingsReport], is_unmirrored: bool) -> BTreeSet<(String, IpAddr, RowState)> {
    let mut faults = differences(reports);
    // Without a mirror each router resolves only what it needs, so missing and stale rows are normal.
    faults.retain(|(.., state)| !is_unmirrored || *state == RowState::Wrong);
    faults
}

/// The followers' rows whose MAC differs from the source's although both MACs are current, as when hosts share the load
/// of an address. A mirror gives all followers one MAC: after a stray frame, the old one that answers.
async fn shared_rows(
    source: &Source,
    reports: &[BindingsReport],
    is_unmirrored: bool,
) -> BTreeSet<(String, IpAddr, RowState)> {
    let mut shared = BTreeSet::new();
    if reports.iter().all(|report| report.total.wrong == 0) {
        return shared;
    }
    let entries = source.agent::<Vec<Neighbor>>(Command::Neighbours).await;
    let entries = entries.unwrap_or_default();
    for report in reports {
        let mut current = BTreeSet::new();
        for entry in entries
            .iter()
            .filter(|entry| *entry.bridge == *report.bridge)
        {
            let macs = &entry.record.current;
            if let Some(mac) = entry.record.shared_lookup {
                current.insert((entry.address, Some(mac)));
            }
            if is_unmirrored && entry.source.is_some_and(|mac| macs.contains(&mac)) {
                current.extend(macs.iter().map(|mac| (entry.address, Some(*mac))));
            }
        }
        let is_shared = |row: &&Difference| {
            row.state == RowState::Wrong && current.contains(&(row.ip, row.mac))
        };
        for follower in &report.followers {
            let rows = follower.differences.iter().filter(is_shared);
            shared.extend(rows.map(|row| (follower.port.clone(), row.ip, row.state)));
        }
    }
    shared
}

/// The port, the neighbour's address and the state of each follower's row that differs from the source's.
fn differences(reports: &[BindingsReport]) -> BTreeSet<(String, IpAddr, RowState)> {
    let followers = reports.iter().flat_map(|report| &report.followers);
    let rows = followers.flat_map(|follower| {
        let rows = follower.differences.iter();
        rows.map(|row| (follower.port.clone(), row.ip, row.state))
    });
    rows.collect()
}

/// Whether nothing mirrors: the running agent only observes, and none of the bridges has steering flows. `false` if the
/// agent or a bridge does not answer.
async fn is_unmirrored(source: &Source, reports: &[BindingsReport]) -> bool {
    let status = source.agent::<AgentStatus>(Command::Status).await;
    if !status.is_ok_and(|status| !status.steering_gate) {
        return false;
    }
    for report in reports {
        let flows = source.flows(&report.bridge).await;
        if !flows.is_ok_and(|flows| flows.iter().all(|installed| !is_steering(&installed.flow))) {
            return false;
        }
    }
    true
}

async fn read(
    source: &Source,
    bridge: Option<&str>,
    node_addresses: &[IpAddr],
) -> anyhow::Result<Vec<BindingsReport>> {
    let model = source.model().await?;
    let groups = chosen(model.topology(), bridge)?;
    let agent = NotMirrored::of(
        source.agent(Command::Nodes).await.unwrap_or_default(),
        source.agent(Command::Status).await.unwrap_or_default(),
    );
    // The sources of other bridges are read too: their rows show which rows a router learned there.
    let all = model.topology().groups.iter();
    let members: BTreeMap<&str, GroupMembers> = all
        .map(|group| (&*group.bridge, agent.members(group, node_addresses)))
        .collect();
    let rows = source.binding_rows(&model, members.values()).await?;
    let rows: Vec<&BindingRow> = rows.iter().collect();
    let now = source.now();
    let reports = groups.into_iter().filter_map(|group| {
        let bridge = &*group.bridge;
        let others = members.iter().filter(|(other, _)| **other != bridge);
        let others: Vec<_> = others
            .filter_map(|(other, members)| Some((*other, members.source.as_ref()?)))
            .collect();
        let is_default = group.source.network.is_none();
        let others = OtherSources::of(&others, &rows).for_the_default_router(is_default);
        let members = members.get(bridge)?;
        let mut report = report(
            bridge,
            members,
            &rows,
            &others,
            &agent.settings(bridge),
            now,
        );
        report.left_out = agent.waiting(bridge);
        if agent.shared.contains(bridge) {
            let by_neighbour = report.bindings.iter_mut().map(|row| &mut row.followers);
            let by_follower = report.followers.iter_mut().map(|router| &mut router.rows);
            for tally in by_neighbour.chain(by_follower).chain([&mut report.total]) {
                tally.count_as_shared();
            }
        }
        Some(report)
    });
    Ok(reports.collect())
}
