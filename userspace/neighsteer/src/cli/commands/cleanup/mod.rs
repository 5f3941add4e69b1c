//! Implements `neighsteer cleanup`, which undoes neighsteer's changes to the node.

mod args;
pub(super) mod report;
mod static_rows;

use anyhow::Context as _;
use neighsteer_datapath::{detach::detach, other_versions};
use neighsteer_openflow::{flow::Flow, ids::Cookie, switch::Switch, unixctl::UnixCtl};
use neighsteer_ovn::{
    model::{constants::SYSTEM_ID_KEY, rows::monitored::Database},
    steering::{
        plan::{COOKIE, LEASE_COOKIE, METERS, OVERRIDE_COOKIE},
        redirect,
    },
};

pub(crate) use self::args::CleanupArgs;
use self::report::{BridgeReport, Report, print};
use crate::{
    agent::{
        bindings::{scan_limits, shared_lookup::installed::FlowsAndMeters},
        mode::NodeMode,
        monitor::earlier_incidents,
        process::lock::{LockError, NodeLock},
        state::{BridgeState, StateFile},
        steering::reconcile::{Bridge, Purpose},
    },
    cli::{
        client::live,
        output::{Finding, print::Output},
    },
};

/// Removes our flows, meters, port flags, FDB entries, eBPF programs, static bindings and scan
/// limits, and clears any pause.
///
/// # Errors
/// Fails if an agent is running (unless `--dry-run` is set) or if any step fails. A failed step
/// does not prevent independent steps from running.
pub(crate) async fn run(args: &CleanupArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    // On a DPU host, only the eBPF programs need to be removed.
    let has_switch = args.connection.host.mode != NodeMode::DpuHost;
    let ovs_rundir = if has_switch {
        Some(&*args.connection.ovs_rundir)
    } else {
        None
    };
    let _lock = if args.dry_run {
        None
    } else {
        Some(NodeLock::acquire(&args.state.state_dir, ovs_rundir).map_err(lock_error)?)
    };

    let mut report = Report {
        dry_run: args.dry_run,
        ..Report::default()
    };
    if has_switch {
        let result = clean_bridges(args, &mut report).await;
        report.ok_or_record(result);
    }

    let bpffs = &args.bpffs.bpffs;
    let interfaces = other_versions::interfaces_of_every_version(bpffs)
        .with_context(|| format!("cannot list the pins below {}", bpffs.display()));
    for interface in report.ok_or_record(interfaces).unwrap_or_default() {
        let detached = if args.dry_run {
            true
        } else {
            let result = detach(&interface, bpffs);
            report.ok_or_record(result).is_some()
        };
        if detached {
            report.detached.push(interface);
        }
    }
    if has_switch {
        static_rows::clean(args, &mut report).await;
        let deleted = delete_scan_limits(args)
            .await
            .context("could not delete scan limits");
        // Avoid reporting an unreachable database twice.
        let is_repeated_error = deleted.is_err() && report.static_bindings_unknown.is_some();
        if !is_repeated_error {
            report.limits_deleted = report.ok_or_record(deleted).unwrap_or_default();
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

fn lock_error(error: LockError) -> anyhow::Error {
    match error {
        LockError::Held { path, holder } => anyhow::anyhow!(
            "an agent is running (pid {holder}, it holds {}) and would restore everything; stop \
             it first, or use --dry-run",
            path.display()
        ),
        error => error.into(),
    }
}

/// Clears any pause, then reconciles each bridge to its unsteered state.
async fn clean_bridges(args: &CleanupArgs, report: &mut Report) -> anyhow::Result<()> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    let switch = Switch::new(&connection.ovs_run_directory);
    let skipped_note = "no-flood flags and static FDB entries were left as they are";
    let state = report.ok_or_record(StateFile::open(&args.state.state_dir).context(skipped_note));
    // The northbound rows are only needed to find the FDB entries that ovnkube-node also relies on.
    // Everything else can be cleaned up without them.
    let model = match live::model_up_to(Database::Northbound, &connection).await {
        Ok(model) => Ok(model),
        Err(_) => live::model_up_to(Database::OpenVSwitch, &connection).await,
    };
    let model = report.ok_or_record(model.context(skipped_note));

    // Report a corrupt state file and, unless this is a dry run, move it out of the way.
    let damage = state.as_ref().and_then(|state| {
        if args.dry_run {
            state.damage()
        } else {
            state.back_up_if_damaged()
        }
    });
    if let Some(damage) = damage {
        report.errors.push(damage);
    }
    if let Some(state) = state.as_ref().filter(|state| state.paused()) {
        report.pause_ended = if args.dry_run {
            true
        } else {
            let result = state.set_paused(false);
            report.ok_or_record(result).is_some()
        };
    }
    if !args.dry_run {
        earlier_incidents::forget(&args.state.state_dir);
    }
    let (Some(state), Some(model)) = (state, model) else {
        return delete_flows_and_meters_only(&switch, report).await;
    };

    let bridges = model.unsteered();
    for recorded_bridge in state.state().bridges.keys() {
        // Forget deleted bridges, since our state would not apply to a new bridge with the same
        // name.
        if !args.dry_run && !bridges.contains_key(recorded_bridge.as_str()) {
            report.ok_or_record(state.record(recorded_bridge, BridgeState::default()));
        }
    }
    for (name, desired) in &bridges {
        // Stop if ovs-vswitchd is not running. Its flows and port flags are gone in that case.
        UnixCtl::for_vswitchd(&connection.ovs_run_directory)
            .context("flows, flags and static FDB entries were not checked")?;
        let bridge = Bridge {
            name,
            desired,
            switch: &switch,
            state: &state,
        };
        let difference = match bridge.compare_for(Purpose::Cleanup).await {
            Ok(difference) if !args.dry_run => bridge.write(difference).await,
            dry_run_or_error => dry_run_or_error,
        };
        if let Some(changes) = report.ok_or_record(difference) {
            let redirects =
                delete_flows_with_cookie(&switch, name, redirect::COOKIE, args.dry_run).await;
            let redirects = report.ok_or_record(redirects).unwrap_or_default();
            let lookup = delete_shared_lookup(&switch, name, args.dry_run).await;
            let lookup = report.ok_or_record(lookup).unwrap_or_default();
            report.add(BridgeReport {
                bridge: name.to_string(),
                flows_deleted: changes.all_flows().delete.len() + redirects + lookup.flows.len(),
                meters_deleted: changes.meters.len() + lookup.meters.len(),
                no_flood_flags_restored: changes.no_flood.len(),
                static_fdb_entries_deleted: changes.fdb().count(),
            });
        }
    }
    Ok(())
}

/// Deletes the flows matching `cookie` and returns how many there were. A dry run only counts them.
async fn delete_flows_with_cookie(
    switch: &Switch,
    bridge: &str,
    cookie: Cookie,
    dry_run: bool,
) -> anyhow::Result<usize> {
    let flows = switch.dump_flows(bridge, Some(cookie)).await?.len();
    if flows > 0 && !dry_run {
        switch.delete_by_cookie(bridge, cookie).await?;
    }
    Ok(flows)
}

/// Deletes the shared lookup, if present, and returns its flows and meters. A dry run returns them
/// without deleting anything.
async fn delete_shared_lookup(
    switch: &Switch,
    bridge: &str,
    dry_run: bool,
) -> anyhow::Result<FlowsAndMeters> {
    let installed = FlowsAndMeters::installed(switch, bridge).await?;
    if !dry_run {
        installed.delete(switch, bridge).await?;
    }
    Ok(installed)
}

/// Deletes our ARP rate limits on scanning routers (northbound `Copp` and `Meter` rows) and
/// restores their previous control-plane policy. Returns the number of limits; a dry run only
/// counts them.
async fn delete_scan_limits(args: &CleanupArgs) -> anyhow::Result<usize> {
    let connection = args.connection.parse(crate::cli::databases::TIMEOUT)?;
    let model = live::model_up_to(Database::OpenVSwitch, &connection).await?;
    let chassis = crate::cli::databases::external_id(&model, SYSTEM_ID_KEY)?;
    // Limiting no routers removes every existing limit.
    let routers_to_limit = [].into();
    scan_limits::set_limits(&connection, &chassis, &routers_to_limit, args.dry_run).await
}

/// Best-effort cleanup for when `Open_vSwitch` or the state file is unreadable.
///
/// Steering must not outlive the mirror, so this deletes our flows (by cookie) and meters from
/// every bridge that has a management socket. The no-flood flags are left in place, and so are the
/// fallback flows, which serve the bridge while no agent is running.
async fn delete_flows_and_meters_only(switch: &Switch, report: &mut Report) -> anyhow::Result<()> {
    let directory = switch.rundir();
    let entries = std::fs::read_dir(directory)
        .with_context(|| format!("cannot list {}", directory.display()))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        let Some(bridge) = name.to_str().and_then(|name| name.strip_suffix(".mgmt")) else {
            continue;
        };
        let Some(our_flows) = report.ok_or_record(switch.dump_flows(bridge, Some(COOKIE)).await)
        else {
            continue;
        };

        let our_flows: Vec<Flow> = our_flows
            .into_iter()
            .map(|installed| installed.flow)
            .collect();
        let is_deleted = if report.dry_run {
            true
        } else {
            let result = switch.delete_flows(bridge, &our_flows).await;
            report.ok_or_record(result).is_some()
        };

        // Keep the meters if their flows remain, and count them only if they were deleted.
        let mut meters = report
            .ok_or_record(switch.packet_in_meters(bridge, &METERS).await)
            .unwrap_or_default();
        if !is_deleted {
            meters.clear();
        }
        if !report.dry_run {
            let result = switch.delete_meters(bridge, &meters).await;
            if report.ok_or_record(result).is_none() {
                meters.clear();
            }
        }

        let lookup = delete_shared_lookup(switch, bridge, report.dry_run).await;
        let lookup = report.ok_or_record(lookup).unwrap_or_default();
        let mut flows_deleted = lookup.flows.len();
        if is_deleted {
            flows_deleted += our_flows.len();
        }
        let mut cookies = vec![redirect::COOKIE, OVERRIDE_COOKIE];
        // If the bridge had a shared lookup, its lease flows were already handled with it.
        if lookup.flows.is_empty() {
            cookies.push(LEASE_COOKIE);
        }
        for cookie in cookies {
            let deleted = delete_flows_with_cookie(switch, bridge, cookie, report.dry_run).await;
            flows_deleted += report.ok_or_record(deleted).unwrap_or_default();
        }
        report.add(BridgeReport {
            bridge: bridge.to_owned(),
            flows_deleted,
            meters_deleted: meters.len() + lookup.meters.len(),
            no_flood_flags_restored: 0,
            static_fdb_entries_deleted: 0,
        });
    }
    Ok(())
}
