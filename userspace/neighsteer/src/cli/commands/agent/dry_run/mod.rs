//! Implements `neighsteer agent --dry-run`, which prints the changes the agent would make. Also
//! provides the preflight checks for reloads and handovers.
//!
//! The *mirror* copies the `MAC_Binding` rows of a bridge's source router to the other gateway
//! routers (the *followers*). The agent *stands down* on a bridge that another program steers.

mod frames;
mod nodes;
mod rows;
mod shared_lookup;

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc};

use neighsteer_contract::dry_run as contract;
use neighsteer_openflow::{
    flow::{Action, Flow},
    switch::Switch,
};
use neighsteer_ovn::{
    base::time::Now,
    mirroring::{
        mirror::{
            BindingRow, GroupMembers, Mirror, Mode, RowOperation, RowWrite, Settings, Status,
        },
        statics::northd_version,
    },
    model::topology::Skipped,
};
use serde::Serialize;

pub(super) use self::rows::Detail;
use self::{nodes::PlannedNodes, rows::RowChanges};
use crate::{
    agent::{
        self,
        api::answers::mirror_mode,
        clock::Clock,
        config::Config,
        mode::NodeMode,
        model::Model,
        monitor::switch::integration_bridge,
        state::StateFile,
        steering::reconcile::{Bridge, Difference},
    },
    cli::{
        client::live,
        output::{Finding, print::Output},
    },
};

type DryRun =
    contract::DryRun<BridgeChanges, RowChanges<BindingChange>, PlannedNodes, Vec<Skipped>>;
type BridgeChanges = contract::BridgeChanges<Arc<str>, Vec<String>>;

/// What the agent would write and send.
#[derive(Serialize)]
struct Report {
    #[serde(flatten)]
    changes: DryRun,
    /// The frames of healing, in words.
    frames: Vec<String>,
}

#[derive(Debug, Serialize)]
struct BindingChange {
    bridge: Arc<str>,
    logical_port: Arc<str>,
    ip: IpAddr,
    change: &'static str,
}

/// Prints the changes the agent would make, without applying them.
pub(super) async fn dry_run(
    config: &Config,
    detail: Detail,
    output: &mut Output<'_>,
) -> anyhow::Result<Finding> {
    let mut report = match config.connection.host.mode {
        // There are no databases on a DPU host.
        NodeMode::DpuHost => Report {
            changes: DryRun {
                attach: match config.hook {
                    Some(_) => {
                        to_strings(agent::dpu::host_agent::interfaces(&config.connection.host)?)
                    }
                    None => Vec::new(),
                },
                ..DryRun::default()
            },
            frames: Vec::new(),
        },
        _ => plan_changes(config).await?,
    };
    report.changes.bindings.detail = detail;
    if let Some(nodes) = &mut report.changes.nodes {
        nodes.changes.static_rows.detail = detail;
    }
    output.report(&report, |output| {
        print(&report.changes, output)?;
        output.lines("", &report.frames)
    })?;
    Ok(Finding::Clean)
}

/// Read-only preflight check. Fails if an agent with these settings would exit during startup or
/// block waiting for a database.
pub(super) async fn check(config: &Config) -> anyhow::Result<()> {
    checked_model(config).await.map(drop)
}

/// Like [`check`], but also fails if a bridge or the state file is unreadable, or if a bridge is
/// missing its uplink and no other bridge has a router group. A node without gateway routers
/// passes.
pub(super) async fn check_with_bridges(config: &Config) -> anyhow::Result<()> {
    let Some(model) = checked_model(config).await? else {
        return Ok(());
    };
    model.check_bridges()?;
    let state = StateFile::open(&config.state_directory)?;
    let switch = config.switch();
    for (name, desired) in &model.desired(config.gates, config.install) {
        let bridge = Bridge {
            name,
            desired,
            switch: &switch,
            state: &state,
        };
        bridge.compare().await?;
    }
    Ok(())
}

/// Validates the settings and reads the databases. Returns `None` on a DPU host, where there are no
/// databases.
async fn checked_model(config: &Config) -> anyhow::Result<Option<Model>> {
    if config.connection.host.mode == NodeMode::DpuHost {
        agent::dpu::host_agent::interfaces(&config.connection.host)?;
        return Ok(None);
    }
    config.nodes.check()?;
    let model = live::model(&config.connection).await?;
    let switch = config.switch();
    agent::steering::reconcile::reject_complete_flows_on_managed_bridges(&model, config, &switch)
        .await?;
    Ok(Some(model))
}

async fn plan_changes(config: &Config) -> anyhow::Result<Report> {
    let state = StateFile::open(&config.state_directory)?;
    if let Some(damage) = state.damage() {
        tracing::warn!(%damage, "the state file is damaged");
    }
    let mut model = live::model(&config.connection).await?;
    // Like the agent, prefer the source router that was last chosen for each bridge.
    model.incumbents = state.sources();
    model.rebuild();
    model.check_bridges()?;
    let switch = config.switch();
    agent::steering::reconcile::reject_complete_flows_on_managed_bridges(&model, config, &switch)
        .await?;
    let paused = state.paused();
    let desired = if paused {
        model.unsteered()
    } else {
        model.desired(config.gates, config.install)
    };
    let mut report = DryRun {
        paused,
        left_out: model.topology().skipped.clone(),
        ..DryRun::default()
    };

    // Flows, meters, port flags and FDB entries on each bridge.
    let mut steered_by_others = BTreeSet::new();
    for (name, desired) in &desired {
        let bridge = Bridge {
            name,
            desired,
            switch: &switch,
            state: &state,
        };
        let difference = bridge.compare().await?;
        if difference.stands_down() {
            steered_by_others.insert(Arc::clone(name));
        }
        report
            .bridges
            .push(bridge_changes(&switch, name, &difference).await?);
    }

    // The shared lookup (flows that let followers use the source router's MAC bindings), and static
    // bindings for node IPs.
    let is_steering = config.gates.steering() && !paused;
    let integration = integration_bridge(model.rows());
    if let Some(changes) = report
        .bridges
        .iter_mut()
        .find(|changes| changes.bridge == integration)
    {
        let steered = model
            .topology()
            .groups
            .iter()
            .filter(|group| is_steering && !steered_by_others.contains(&group.bridge));
        shared_lookup::add_changes(config, &model, steered, changes).await?;
    }
    report.nodes = nodes::plan(config, &model, &state, is_steering, &steered_by_others).await?;

    // eBPF attachments, frames and mirrored rows for each group.
    let mut frames = Vec::new();
    for group in &model.topology().groups {
        if config.hook.is_some() {
            let interfaces = group
                .counted_interfaces()
                .chain(group.counted_representor());
            report
                .attach
                .extend(to_strings(interfaces.chain(&group.other_ports)));
        }
        let is_steered = is_steering && !steered_by_others.contains(&group.bridge);
        if config.heal && !paused {
            frames.extend(frames::plan(config, model.topology(), group, is_steered));
        }
        if !is_steered {
            continue;
        }

        let nodes = report.nodes.as_ref();
        let node_ips = nodes.and_then(|nodes| nodes.node_ips(&group.bridge));
        let excluded_by_config = &config.node_addresses;
        let mut not_mirrored = node_ips.unwrap_or_default();
        not_mirrored.extend(excluded_by_config);
        let members = GroupMembers::for_group(group, Arc::new(not_mirrored));
        let rows = live::binding_rows(&config.connection, &model, [&members]).await?;
        let mode = Some(planned_mirror_mode(config, &model));
        let now = Clock::start().now();
        let (writes, status) = simulate_mirror(members, mode, rows, config.mirror, now);
        if let Some(bridge) = report
            .bridges
            .iter_mut()
            .find(|changes| changes.bridge == group.bridge)
        {
            bridge.neighbours_left_out = status.left_out;
            bridge.mirror = status.mode.as_ref().map(mirror_mode);
        }
        let changes = writes.into_iter().map(|operation| BindingChange {
            bridge: Arc::clone(&group.bridge),
            logical_port: operation.port,
            ip: operation.ip,
            change: match operation.write {
                RowWrite::Insert { .. } => "insert",
                RowWrite::Update { mac: Some(_), .. } => "correct",
                RowWrite::Update { mac: None, .. } => "refresh",
            },
        });
        report.bindings.all.extend(changes);
    }
    Ok(Report {
        changes: report,
        frames,
    })
}

/// Describes a bridge's `difference` for the report. The caller fills in the mirror's fields.
async fn bridge_changes(
    switch: &Switch,
    name: &Arc<str>,
    difference: &Difference,
) -> anyhow::Result<BridgeChanges> {
    let flags = difference.no_flood.iter().map(|(port, no_flood)| {
        let verb = if *no_flood { "set" } else { "clear" };
        format!("{verb} no-flood on port {port}")
    });
    let flows = difference.all_flows();
    Ok(BridgeChanges {
        bridge: Arc::clone(name),
        standing_down: difference.stands_down(),
        waits_for_manager: difference.awaits_manager(),
        delete_flows: to_strings(&flows.delete),
        add_flows: to_strings(&flows.add),
        foreign_flows: to_strings(&difference.flows.foreign),
        add_meters: missing_meters(switch, name, &difference.flows.add).await?,
        delete_meters: difference.meters.clone(),
        no_flood: flags.collect(),
        static_fdb: to_strings(difference.fdb()),
        neighbours_left_out: 0,
        mirror: None,
    })
}

/// Returns the IDs of meters that `flows` reference but that don't exist on the bridge.
async fn missing_meters(switch: &Switch, bridge: &str, flows: &[Flow]) -> anyhow::Result<Vec<u32>> {
    let mut missing: BTreeSet<u32> = flows
        .iter()
        .flat_map(|flow| &flow.actions)
        .filter_map(|action| match action {
            Action::MeteredController { meter, .. } => Some(*meter),
            _ => None,
        })
        .collect();
    if !missing.is_empty() {
        for meter in switch.meters(bridge).await? {
            missing.remove(&meter.number);
        }
    }
    Ok(missing.into_iter().collect())
}

/// Returns the mirror mode for these settings, assuming that packet-ins work.
pub(in crate::cli) fn planned_mirror_mode(config: &Config, model: &Model) -> Mode {
    Mode {
        setting: config.mirror_to,
        ovn_version: northd_version(model.rows()).cloned(),
        has_packet_ins: true,
    }
}

/// Simulates a mirror that starts with `rows`. Returns its writes, sorted by neighbour, and its
/// status.
fn simulate_mirror(
    members: GroupMembers,
    mode: Option<Mode>,
    rows: Vec<BindingRow>,
    settings: Settings,
    now: Now,
) -> (Vec<RowOperation>, Status) {
    let mut mirror = Mirror::new(Settings {
        // Transactions never complete in a dry run, so lift the in-flight limit.
        in_flight: usize::MAX,
        ..settings
    });
    for row in &rows {
        mirror.upsert(row, now);
    }
    if let Some(mode) = mode {
        mirror.set_mode(mode);
    }
    mirror.set_group(members, now);
    mirror.on_synced(now);
    let mut writes = Vec::new();
    while mirror.next_deadline().is_some_and(|next| next <= now.at) {
        let batch = mirror.take_batch(now);
        writes.extend(batch.into_iter().flat_map(|batch| batch.operations));
    }
    writes.sort_by(|one, other| (one.ip, &one.port).cmp(&(other.ip, &other.port)));
    (writes, mirror.status(now))
}

fn to_strings(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn print(report: &DryRun, output: &mut Output<'_>) -> io::Result<()> {
    if report.paused {
        writeln!(output, "the agent is paused until `neighsteer resume`")?;
    }
    output.lines("attach the eBPF program to ", &report.attach)?;
    for bridge in report.bridges.iter() {
        print_bridge(bridge, output)?;
    }
    output.lines("", report.bindings.count_line("MAC_Binding row"))?;
    for row in report.bindings.rows_to_print() {
        let bridge = &row.bridge;
        let change = row.change;
        let ip = row.ip;
        let port = &row.logical_port;
        writeln!(output, "{bridge}: {change} {ip} of {port}")?;
    }
    output.lines("left out: ", &report.left_out)?;
    output.lines("", report.nodes.iter().flat_map(PlannedNodes::lines))
}

fn print_bridge(bridge: &BridgeChanges, output: &mut Output<'_>) -> io::Result<()> {
    let name = &bridge.bridge;
    if bridge.standing_down {
        writeln!(
            output,
            "{name}: stand down because another program steers this bridge"
        )?;
    }
    if bridge.waits_for_manager {
        writeln!(
            output,
            "{name}: {}",
            crate::agent::steering::reconcile::AwaitsManager
        )?;
    }
    for (verb, changes) in [
        ("delete flow ", &bridge.delete_flows),
        ("delete meter ", &to_strings(&bridge.delete_meters)),
        ("add meter ", &to_strings(&bridge.add_meters)),
        ("add flow ", &bridge.add_flows),
        ("leave another program's flow ", &bridge.foreign_flows),
        ("", &bridge.no_flood),
        ("", &bridge.static_fdb),
    ] {
        output.lines(&format!("{name}: {verb}"), changes)?;
    }
    let lease_cookie = format!("cookie={}", neighsteer_ovn::steering::plan::LEASE_COOKIE);
    if bridge
        .add_flows
        .iter()
        .any(|flow| flow.starts_with(&lease_cookie))
    {
        writeln!(
            output,
            "{name}: the flows with {lease_cookie} are the lease; they get an idle timeout, \
             and if they expire, Open vSwitch also deletes the steering flows"
        )?;
    }
    if let Some(mode) = &bridge.mirror {
        writeln!(output, "{name}: mirror mode {}: {}", mode.setting, mode.why)?;
    }
    if bridge.neighbours_left_out > 0 {
        let left_out = bridge.neighbours_left_out;
        writeln!(
            output,
            "{name}: {left_out} neighbours are beyond the mirror's limit, so routers \
             resolve them on demand (--mirror-neighbours)"
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::{
        base::time::Millis, fixtures::everywhere as all_addresses, mirroring::mirror::Member,
        model::topology::AgeThreshold,
    };
    use neighsteer_ovsdb::value::Uuid;

    use super::*;

    #[test]
    fn mirror_respects_neighbour_limit() {
        let member = |port: &str, datapath| Member {
            port: port.into(),
            datapath: Uuid(uuid::Uuid::from_u128(datapath)),
            age: AgeThreshold::from_option(None),
        };
        let members = GroupMembers {
            source: Some(member("rtoe-GR_node", 1)),
            followers: vec![member("rtoe-GR_blue", 2), member("rtoe-GR_green", 3)],
            on_link: all_addresses(),
            ..GroupMembers::default()
        };
        let now = Now {
            at: Millis(1_000),
            wall_ms: 1_700_000_000_000,
        };
        let rows = (1..=9_u8).map(|host| BindingRow {
            uuid: Uuid(uuid::Uuid::from_u128(host.into())),
            port: "rtoe-GR_node".into(),
            datapath: Uuid(uuid::Uuid::from_u128(1)),
            ip: [172, 18, 7, host].into(),
            ip_text: format!("172.18.7.{host}").into(),
            mac: Some(neighsteer_common::ids::Mac([2, 0, 0, 0, 0, host])),
            timestamp: now.wall_ms,
        });
        let rows: Vec<BindingRow> = rows.collect();
        let writes_and_left_out = |neighbours| {
            let settings = Settings {
                neighbours,
                ..Settings::default()
            };
            let default_mode = None;
            let (writes, status) =
                simulate_mirror(members.clone(), default_mode, rows.clone(), settings, now);
            (writes.len(), status.left_out)
        };
        // Each mirrored neighbour is written to both followers. A limit of 4 leaves out 5 of the 9.
        assert_eq!(writes_and_left_out(None), (9 * 2, 0));
        assert_eq!(writes_and_left_out(Some(4)), (4 * 2, 5));
    }
}
