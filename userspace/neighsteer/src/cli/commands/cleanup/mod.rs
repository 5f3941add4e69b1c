//! `neighsteer cleanup`: removes neighsteer's changes from the node.

mod static_rows;

use std::io;

use anyhow::Context as _;
use serde::Serialize;

use super::plural::count;
use crate::{
    agent::{
        NodeMode,
        bindings::scan_limits,
        chain,
        process::lock::{LockError, NodeLock},
        state::{BridgeState, StateFile},
        steering::reconcile::Bridge,
    },
    cli::{
        args::{
            connection::{ConnectionArgs, StateArgs},
            policy::BpffsArgs,
        },
        client::live,
        output::{Finding, Output},
    },
    datapath,
    openflow::{Flow, Switch, unixctl::UnixCtl},
    plan::{COOKIE, METERS},
    rows::Database,
    topology::Prefix,
};

/// How many static bindings without our mark are listed in the text output.
const MAX_LISTED: usize = 10;
/// A shell command that prints the deletion command for each static binding without our mark.
pub(crate) const LIST_NOT_OURS: &str =
    "neighsteer cleanup --dry-run --output json | jq -r '.static_bindings_not_ours[].command'";

/// The flags of `neighsteer cleanup`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Stop the agent first: it would restore everything.

This command removes
* flows with neighsteer's cookie and their meters, and the attached eBPF programs with their pins
* no-flood flags and static FDB entries that the state file records as set by the agent, unless ovnkube-node sets them too
* northbound Static_MAC_Binding rows that neighsteer wrote. Other rows stay, and are listed with the commands that delete them
* scan limits: northbound Copp and Meter rows of routers that scan, which get their former policy back

Southbound MAC_Binding rows stay until OVN ages them out. If OVN-Kubernetes itself steers a bridge, its no-flood flags,
FDB entries and static bindings stay, because OVN-Kubernetes needs them.

Examples:
  neighsteer cleanup --dry-run
  neighsteer cleanup
  neighsteer cleanup --keep-rows")]
pub struct CleanupArgs {
    /// Only print what would be removed. The agent may be running
    #[arg(long)]
    dry_run: bool,
    /// Keep the static bindings of node IPs. They never age. Before OVN 25.03 a row for a deleted router port
    /// stops northd
    #[arg(long)]
    keep_rows: bool,
    /// A masquerade subnet besides those of the node's routes and OVN-Kubernetes' defaults, such as a former
    /// one. Its static bindings are not reported. Repeatable
    #[arg(
        long,
        env = "NEIGHSTEER_MASQUERADE_SUBNET",
        value_delimiter = ',',
        value_name = "CIDR"
    )]
    masquerade_subnet: Vec<Prefix>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    bpffs: BpffsArgs,
}

/// The output of `cleanup`: what was removed, and what was not.
#[derive(Debug, Default, Serialize)]
struct Report {
    /// Whether the report only says what would be removed.
    dry_run: bool,
    bridges: Vec<BridgeReport>,
    /// The interfaces from which the eBPF program was detached.
    detached: Vec<String>,
    static_bindings_deleted: usize,
    /// How many static bindings of ours stay, because of `--keep-rows` or because another program steers.
    static_bindings_kept: usize,
    /// The static bindings that stay because nothing shows that neighsteer wrote them. OVN-Kubernetes' own are not
    /// listed.
    static_bindings_not_ours: Vec<static_rows::NotOurs>,
    /// Whether anything suggests that static bindings of ours exist, such as flows of ours.
    #[serde(skip)]
    may_have_rows: bool,
    /// Why static bindings and scan limits could not be checked.
    static_bindings_unknown: Option<String>,
    /// How many scan limits were deleted.
    limits_deleted: usize,
    errors: Vec<String>,
}

#[derive(Debug, Serialize)]
struct BridgeReport {
    bridge: String,
    flows_deleted: usize,
    meters_deleted: usize,
    no_flood_flags_restored: usize,
    static_fdb_entries_deleted: usize,
}

impl Report {
    /// Returns a step's value, or records its error and returns `None`.
    fn step<T>(&mut self, part: Result<T, impl Into<anyhow::Error>>) -> Option<T> {
        part.map_err(|error| self.errors.push(chain(error.into().as_ref())))
            .ok()
    }

    fn add(&mut self, bridge: &str, [flows, meters, flags, entries]: [usize; 4]) {
        if flows + meters + flags + entries > 0 {
            self.bridges.push(BridgeReport {
                bridge: bridge.to_owned(),
                flows_deleted: flows,
                meters_deleted: meters,
                no_flood_flags_restored: flags,
                static_fdb_entries_deleted: entries,
            });
        }
    }
}

/// Cleans up. Each step runs even if another has failed.
///
/// # Errors
/// If an agent runs, or if something could not be removed. In the second case everything else has been removed.
pub(crate) async fn run(args: &CleanupArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    // The host of a DPU has only eBPF programs to remove.
    let has_switch = args.connection.host.mode != NodeMode::DpuHost;
    let switch = has_switch.then_some(&*args.connection.ovs_rundir);
    let lock = || NodeLock::acquire(&args.state.state_dir, switch);
    let _lock = (!args.dry_run).then(lock).transpose().map_err(|error| match error {
        LockError::Held { path, holder } => anyhow::anyhow!(
            "an agent is running (pid {holder}, it holds {}) and would restore everything; stop it first, or use --dry-run",
            path.display()
        ),
        error => error.into(),
    })?;
    let mut report = Report {
        dry_run: args.dry_run,
        ..Report::default()
    };
    if has_switch {
        let cleaned = clean_bridges(args, &mut report).await;
        report.step(cleaned);
    }
    let bpffs = &args.bpffs.bpffs;
    let interfaces = datapath::pins::interfaces_of_every_version(bpffs)
        .with_context(|| format!("cannot list the pins below {}", bpffs.display()));
    for interface in report.step(interfaces).unwrap_or_default() {
        let detached = args.dry_run || report.step(datapath::detach(&interface, bpffs)).is_some();
        report.detached.extend(detached.then_some(interface));
    }
    if has_switch {
        static_rows::clean(args, &mut report).await;
        let deleted = clean_limits(args).await;
        let deleted = deleted.context("could not delete scan limits");
        // An unreachable database is reported only once.
        if deleted.is_ok() || report.static_bindings_unknown.is_none() {
            report.limits_deleted = report.step(deleted).unwrap_or_default();
        }
    }
    output.report(&report, |output| print(&report, output))?;
    let hint = if has_switch && !args.connection.ovs_rundir.exists() {
        "; if this is the host of a DPU, which has no Open vSwitch, use --mode dpu-host"
    } else {
        ""
    };
    anyhow::ensure!(
        report.errors.is_empty(),
        "the {} is incomplete: {}{hint}",
        if args.dry_run { "dry run" } else { "cleanup" },
        report.errors.join("; ")
    );
    Ok(Finding::Clean)
}

async fn clean_bridges(args: &CleanupArgs, report: &mut Report) -> anyhow::Result<()> {
    let connection = args.connection.parse(live::TIMEOUT)?;
    let switch = Switch::new(&connection.ovs_run_directory);
    let left = "no-flood flags and static FDB entries were left as they are";
    let state = report.step(StateFile::open(&args.state.state_dir).context(left));
    // OVN's rows show which flags ovnkube-node needs too. The rest is cleaned without them.
    let model = match live::model_up_to(Database::Northbound, &connection).await {
        Ok(model) => Ok(model),
        Err(_) => live::model_up_to(Database::OpenVSwitch, &connection).await,
    };
    let model = report.step(model.context(left));
    let damage = if args.dry_run {
        StateFile::damage
    } else {
        StateFile::put_aside
    };
    let damage = state.as_ref().and_then(damage);
    report.errors.extend(damage);
    let Some((state, model)) = state.zip(model) else {
        return clean_flows(&switch, report).await;
    };
    let bridges = model.unsteered();
    for gone in state.state().bridges.keys() {
        // A later bridge of the same name has nothing of ours.
        if !args.dry_run && !bridges.contains_key(gone.as_str()) {
            state.record(gone, BridgeState::default())?;
        }
    }
    for (name, desired) in &bridges {
        // Flows and port flags do not outlive ovs-vswitchd.
        UnixCtl::of_vswitchd(&connection.ovs_run_directory)
            .context("flows, flags and static FDB entries were not checked")?;
        let bridge = Bridge {
            name,
            desired,
            switch: &switch,
            state: &state,
        };
        let difference = if args.dry_run {
            bridge.compare().await
        } else {
            bridge.converge().await
        };
        if let Some(done) = report.step(difference) {
            let redirects = clean_redirects(&switch, name, args.dry_run).await;
            let flows = done.flows.delete.len() + report.step(redirects).unwrap_or_default();
            report.add(
                name,
                [
                    flows,
                    done.meters.len(),
                    done.no_flood.len(),
                    done.fdb().count(),
                ],
            );
        }
    }
    Ok(())
}

/// Deletes a bridge's redirect flows, which outlive an agent by some seconds. Returns their number.
async fn clean_redirects(switch: &Switch, bridge: &str, dry_run: bool) -> anyhow::Result<usize> {
    let cookie = crate::redirect::COOKIE;
    let flows = switch.dump_flows(bridge, Some(cookie)).await?.len();
    if flows > 0 && !dry_run {
        switch.delete_by_cookie(bridge, cookie).await?;
    }
    Ok(flows)
}

/// Deletes the scan limits, so that their routers get their former control-plane policy back. Returns their number.
async fn clean_limits(args: &CleanupArgs) -> anyhow::Result<usize> {
    let connection = args.connection.parse(live::TIMEOUT)?;
    let model = live::model_up_to(Database::OpenVSwitch, &connection).await?;
    let chassis = live::id(&model, "system-id")?;
    scan_limits::converge(&connection, &chassis, &[].into(), args.dry_run).await
}

/// Deletes our flows and meters on every bridge that has a management socket, if the databases or the state file cannot
/// be read. The cookie alone identifies our flows, and steering must not stay without a mirror.
async fn clean_flows(switch: &Switch, report: &mut Report) -> anyhow::Result<()> {
    let directory = switch.rundir();
    let entries = std::fs::read_dir(directory)
        .with_context(|| format!("cannot list {}", directory.display()))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        let Some(bridge) = name.to_str().and_then(|name| name.strip_suffix(".mgmt")) else {
            continue;
        };
        if let Some(ours) = report.step(switch.dump_flows(bridge, Some(COOKIE)).await) {
            let ours: Vec<Flow> = ours.into_iter().map(|installed| installed.flow).collect();
            let deleted = if report.dry_run {
                Some(())
            } else {
                report.step(switch.delete_flows(bridge, &ours).await)
            };
            let meters = report.step(switch.packet_in_meters(bridge, &METERS).await);
            let mut meters = meters.filter(|_| deleted.is_some()).unwrap_or_default();
            if !report.dry_run
                && report
                    .step(switch.delete_meters(bridge, &meters).await)
                    .is_none()
            {
                meters.clear();
            }
            let redirects = clean_redirects(switch, bridge, report.dry_run).await;
            let flows =
                deleted.map_or(0, |()| ours.len()) + report.step(redirects).unwrap_or_default();
            report.add(bridge, [flows, meters.len(), 0, 0]);
        }
    }
    Ok(())
}

fn print(report: &Report, output: &mut Output<'_>) -> io::Result<()> {
    let (deleted, kept) = (report.static_bindings_deleted, report.static_bindings_kept);
    let limits = report.limits_deleted;
    let changes = report.bridges.len() + report.detached.len() + deleted + kept + limits;
    if report.dry_run && changes > 0 {
        writeln!(
            output,
            "--dry-run has changed nothing; without it, this would be done:"
        )?;
    }
    for bridge in &report.bridges {
        writeln!(
            output,
            "bridge {}: {} deleted, {} restored, {} deleted, {} deleted",
            bridge.bridge,
            count(bridge.flows_deleted, "flow"),
            count(bridge.no_flood_flags_restored, "no-flood flag"),
            count(bridge.static_fdb_entries_deleted, "static FDB entry"),
            count(bridge.meters_deleted, "meter")
        )?;
    }
    for interface in &report.detached {
        writeln!(
            output,
            "interface {interface}: eBPF program detached, pins removed"
        )?;
    }
    if deleted > 0 {
        writeln!(output, "{} deleted", count(deleted, "static binding"))?;
    }
    if kept > 0 {
        writeln!(
            output,
            "{} kept. Before OVN 25.03, northd stops if a router port with static bindings is \
             deleted; run `neighsteer cleanup` then",
            count(kept, "static binding")
        )?;
    }
    let not_ours = &report.static_bindings_not_ours;
    if !not_ours.is_empty() {
        writeln!(
            output,
            "{} without neighsteer's mark kept. To delete a row that no program needs, run:",
            count(not_ours.len(), "static binding")
        )?;
    }
    for row in not_ours.iter().take(MAX_LISTED) {
        let ip = row.ip.map_or("no address".to_owned(), |ip| ip.to_string());
        writeln!(output, "  {}  # {ip} at {:?}", row.command, row.port)?;
    }
    if not_ours.len() > MAX_LISTED {
        writeln!(output, "  for all commands: {LIST_NOT_OURS}")?;
    }
    if limits > 0 {
        writeln!(output, "scan limits deleted: {limits}")?;
    }
    let unknown = "scan limits and static bindings were not checked: ";
    output.lines(unknown, &report.static_bindings_unknown)?;
    if changes == 0 && report.errors.is_empty() {
        writeln!(output, "nothing of ours was found on this node")?;
    }
    Ok(())
}
