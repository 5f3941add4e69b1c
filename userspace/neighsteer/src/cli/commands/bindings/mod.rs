//! Implements `neighsteer bindings`, which checks that the followers on each bridge have the same
//! `MAC_Binding` rows as the source.
//!
//! On each bridge, the *source* is the gateway router that receives ARP and NDP. Its MAC bindings
//! are mirrored to the other routers, the *followers*.

mod args;
mod not_mirrored;
mod other_bridges;
mod report;
mod table;
#[cfg(test)]
mod tests;
mod watch;
mod watch_loop;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

pub(crate) use args::BindingsArgs;
use neighsteer_diagnosis::incidents::Neighbor;
use neighsteer_ovn::{
    mirroring::mirror::{BindingRow, GroupMembers, RowState},
    steering::plan::is_steering,
};
pub use other_bridges::OtherSources;
pub use report::report;
pub(crate) use report::{BindingsReport, FollowerBindings};
use tokio::time::sleep;
pub use watch::Watch;

use self::{
    not_mirrored::MirrorExclusions,
    report::{Difference, WrongStaticRow},
};
use super::audit::select_groups;
use crate::{
    agent::api::{agent_status::AgentStatus, socket::Command},
    cli::{
        client::{node_checks::controller_fault, source::Source as DataSource},
        output::{Finding, print::Output},
    },
};

/// How long a difference must persist before it is treated as a fault. After a request, the mirror
/// waits 2 s for OVN to write the row itself.
pub(super) const IN_FLIGHT_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Identifies a follower's row that differs from the source, so it can be tracked across polls.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct DifferingRow {
    port: String,
    ip: IpAddr,
    state: RowState,
}

impl From<&WrongStaticRow> for DifferingRow {
    fn from(row: &WrongStaticRow) -> Self {
        Self {
            port: row.port.clone(),
            ip: row.ip,
            state: RowState::Wrong,
        }
    }
}

impl DifferingRow {
    fn new(follower: &FollowerBindings, difference: &Difference) -> Self {
        Self {
            port: follower.port.clone(),
            ip: difference.ip,
            state: difference.state,
        }
    }
}

/// Compares follower rows against the source, and returns [`Finding::Found`] if a row stays
/// missing, stale or wrong for 4 s. When mirroring is off, only a wrong MAC is a fault.
pub(crate) async fn run(args: &BindingsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    if args.watch {
        return watch_loop::run(args, output).await;
    }
    // With `--from`, this is printed after the time at which the bundle was recorded.
    let caveat = "ages are relative to that time, and a bundle cannot show what has changed since";
    let mut data = DataSource::open(&args.from, &args.connection, &args.state, caveat, output)?;
    let bridge = args.bridge.as_deref();
    let node_addresses = &*args.node_address;

    let mut reports = read_reports(&data, bridge, node_addresses).await?;
    let is_unmirrored = is_mirroring_off(&data, &reports).await;
    let mut persistent_faults = faulty_rows(&reports, is_unmirrored);

    // A difference may be a write in flight, so reread and keep only those that persist.
    // A bundle cannot be reread, but may hold a second, later snapshot of the rows.
    let deadline = Instant::now() + IN_FLIGHT_TIMEOUT;
    while !persistent_faults.is_empty() {
        if data.bundle().is_none() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        } else {
            let has_later_snapshot = data.use_later_bindings();
            if !has_later_snapshot {
                break;
            }
        }
        reports = read_reports(&data, bridge, node_addresses).await?;
        let still_differing = differences(&reports);
        persistent_faults.retain(|row| still_differing.contains(row));
    }

    let valid_rows = rows_with_valid_other_mac(&data, &reports, is_unmirrored).await;
    persistent_faults.retain(|fault| !valid_rows.contains(fault));
    let has_faults = !persistent_faults.is_empty();
    let controller_problem = controller_fault(&data).await;
    output.report(&reports, |output| {
        table::print(&reports, args.all, output)?;
        if let Some(fault) = &controller_problem {
            writeln!(output, "the routers may not use these rows: {fault}")?;
        }
        for ip in valid_rows.iter().map(|row| row.ip).collect::<BTreeSet<_>>() {
            writeln!(
                output,
                "several MACs answer for {ip}: a row with any of them is valid"
            )?;
        }
        // If the table shows differences that are not faults, explain why.
        if has_faults || differences(&reports).is_subset(&valid_rows) {
            return Ok(());
        }
        if is_unmirrored {
            writeln!(
                output,
                "the agent does not steer, so mirroring is off; missing and stale rows \
                 are expected"
            )
        } else {
            writeln!(
                output,
                "these differences are updates in progress; all earlier ones have been resolved"
            )
        }
    })?;
    Ok(Finding::found_if(has_faults))
}

/// Whether any follower row differs from the source, in which case `bindings` would reread the
/// rows. When mirroring is off, only wrong MACs are considered. Returns `false` if the rows cannot
/// be read.
pub(super) async fn has_differences(data: &DataSource) -> bool {
    let all_bridges = None;
    let node_addresses = [];
    let reports = read_reports(data, all_bridges, &node_addresses)
        .await
        .unwrap_or_default();
    let is_unmirrored = is_mirroring_off(data, &reports).await;
    !faulty_rows(&reports, is_unmirrored).is_empty()
}

fn faulty_rows(reports: &[BindingsReport], is_unmirrored: bool) -> BTreeSet<DifferingRow> {
    let mut faults = differences(reports);
    // Without a mirror each router resolves only what it needs, so missing and stale rows are
    // normal.
    if is_unmirrored {
        faults.retain(|row| row.state == RowState::Wrong);
    }
    faults
}

/// Finds follower rows whose MAC differs from the source's but is still valid, for example because
/// several hosts load-balance one address. A MAC is valid if the shared lookup uses it. When
/// mirroring is off, it is also valid if both it and the source's MAC are current for the address.
async fn rows_with_valid_other_mac(
    data: &DataSource,
    reports: &[BindingsReport],
    is_unmirrored: bool,
) -> BTreeSet<DifferingRow> {
    let mut valid_rows = BTreeSet::new();
    if reports.iter().all(|report| report.total.wrong == 0) {
        return valid_rows;
    }
    let entries = data.query_agent::<Vec<Neighbor>>(Command::Neighbours).await;
    let entries = entries.unwrap_or_default();
    for report in reports {
        let mut valid_bindings = BTreeSet::new();
        for entry in entries
            .iter()
            .filter(|entry| *entry.bridge == *report.bridge)
        {
            let current_macs = &entry.record.current;
            // The shared lookup gives this MAC to followers that have no row of their own.
            if let Some(mac) = entry.record.shared_lookup {
                valid_bindings.insert((entry.address, Some(mac)));
            }
            // If the source's MAC is one of the neighbour's current MACs, all of them are valid.
            if is_unmirrored && entry.source.is_some_and(|mac| current_macs.contains(&mac)) {
                valid_bindings.extend(current_macs.iter().map(|mac| (entry.address, Some(*mac))));
            }
        }
        // A static binding may differ from the ARP replies on purpose.
        for row in &report.wrong_static_rows {
            let is_serving =
                |it: &Neighbor| it.address == row.ip && it.record.serving.contains(&row.mac);
            if entries.iter().any(is_serving) {
                valid_rows.insert(DifferingRow::from(row));
            }
        }

        let has_valid_mac = |row: &&Difference| {
            row.state == RowState::Wrong && valid_bindings.contains(&(row.ip, row.mac))
        };
        for follower in &report.followers {
            let rows = follower.differences.iter().filter(has_valid_mac);
            valid_rows.extend(rows.map(|row| DifferingRow::new(follower, row)));
        }
    }
    valid_rows
}

/// Returns every follower row that differs from the source.
fn differences(reports: &[BindingsReport]) -> BTreeSet<DifferingRow> {
    let statics = reports.iter().flat_map(|report| &report.wrong_static_rows);
    reports
        .iter()
        .flat_map(|report| &report.followers)
        .flat_map(|follower| {
            follower
                .differences
                .iter()
                .map(|row| DifferingRow::new(follower, row))
        })
        .chain(statics.map(DifferingRow::from))
        .collect()
}

/// Whether mirroring is off, meaning that the agent is only observing and no bridge has steering
/// flows. Returns `false` if the agent or a bridge is unreachable.
async fn is_mirroring_off(data: &DataSource, reports: &[BindingsReport]) -> bool {
    let status = data.query_agent::<AgentStatus>(Command::Status).await;
    let is_only_observing = status.is_ok_and(|status| !status.steering_gate);
    if !is_only_observing {
        return false;
    }
    for report in reports {
        let Ok(flows) = data.flows(&report.bridge).await else {
            return false;
        };
        if flows.iter().any(|installed| is_steering(&installed.flow)) {
            return false;
        }
    }
    true
}

async fn read_reports(
    data: &DataSource,
    bridge: Option<&str>,
    node_addresses: &[IpAddr],
) -> anyhow::Result<Vec<BindingsReport>> {
    let model = data.model().await?;
    let groups = select_groups(model.topology(), bridge)?;
    let exclusions = MirrorExclusions::new(
        data.query_agent(Command::Nodes).await.unwrap_or_default(),
        data.query_agent(Command::Status).await.unwrap_or_default(),
    );
    // Read the other bridges too. We need their source rows to spot bindings that a router learned
    // there.
    let members_by_bridge: BTreeMap<&str, GroupMembers> = model
        .topology()
        .groups
        .iter()
        .map(|group| (&*group.bridge, exclusions.members(group, node_addresses)))
        .collect();
    let rows = data
        .binding_rows(&model, members_by_bridge.values())
        .await?;
    let rows: Vec<&BindingRow> = rows.iter().collect();
    let routers = groups.iter().flat_map(|group| group.routers());
    let statics = match data
        .static_rows(&model, routers.map(|it| &it.external_port))
        .await
    {
        // A bundle leaves the static bindings out if there are too many.
        Err(_) if data.bundle().is_some() => Vec::new(),
        statics => statics?,
    };
    let now = data.now();
    let reports = groups.into_iter().filter_map(|group| {
        let bridge = &*group.bridge;
        let other_sources: Vec<_> = members_by_bridge
            .iter()
            .filter(|(other, _)| **other != bridge)
            .filter_map(|(other, members)| Some((*other, members.source.as_ref()?)))
            .collect();
        let is_default_network = group.source.network.is_none();
        let others =
            OtherSources::new(&other_sources, &rows).with_default_router(is_default_network);
        let members = members_by_bridge.get(bridge)?;
        let mut report = report(
            bridge,
            members,
            &rows,
            &statics,
            &others,
            &exclusions.settings(bridge),
            now,
        );
        report.over_limit = exclusions.neighbours_over_limit(bridge);
        if exclusions.shared_lookup_bridges.contains(bridge) {
            count_absent_rows_as_shared(&mut report);
        }
        Some(report)
    });
    Ok(reports.collect())
}

/// Adjusts all counts for a bridge with an active shared lookup, where a follower without a row
/// uses the source's row instead.
fn count_absent_rows_as_shared(report: &mut BindingsReport) {
    for binding in &mut report.bindings {
        binding.followers.count_as_shared();
    }
    for follower in &mut report.followers {
        follower.rows.count_as_shared();
    }
    report.total.count_as_shared();
}
