//! Runs the node health checks for `doctor`. These cover ovn-controller and, for each bridge, its
//! packet paths, resubmit count and verdict (whether the bridge needs steering).

use neighsteer_contract::need::{Answer, Load, Setup};
use neighsteer_diagnosis::{
    audit::FollowerNoFlood,
    incidents::Cause,
    node_checks::{Daemon, DaemonState, Subject, load},
};
use neighsteer_openflow::{description::PortDescription, flow::InstalledFlow};
use neighsteer_ovn::steering::plan::awaits_manager;

use super::report::Report;
use crate::{
    agent::{
        config::Connection,
        monitor::{needs, resubmits::trace_node_requests},
    },
    cli::client::{
        live,
        node_checks::{bridge_faults, controller_state},
    },
};

pub(super) async fn check_controller(report: &mut Report, connection: &Connection) {
    let check = Daemon::Controller.name();
    let state = controller_state(connection).await;
    match Daemon::Controller.fault(state) {
        Some(fault) => report.error(
            check,
            format!("{}; {}", fault.what, fault.effect),
            fault.advice,
        ),
        None if state == DaemonState::Works => report.ok(
            check,
            "answers, and is connected to the southbound database",
        ),
        None => report.warn(
            check,
            "its state is not known: its control socket is not accessible in the run directories \
             of OVN or Open vSwitch",
            "run `ovn-appctl -t ovn-controller connection-status` in its container",
        ),
    }
}

/// Checks the flows and resubmits of the bridge in `subject`, and reports its verdict. `will_steer`
/// means that an agent with these settings is about to replace the current ARP and NDP paths.
pub(super) async fn check_bridge(
    report: &mut Report,
    connection: &Connection,
    subject: &Subject,
    flows: &[InstalledFlow],
    ports: &[PortDescription],
    will_steer: bool,
) {
    let bridge = &subject.group.bridge;
    let no_flood_flags = FollowerNoFlood::find(&subject.group, flows, ports);
    // The ovs-vswitchd check has already reported an unresponsive control socket.
    let Ok(mut control) = live::control(connection).await else {
        return;
    };
    let check = format!("flows on {bridge}");
    let run_traces = async {
        let (mut traces, faults) =
            bridge_faults(subject, flows, no_flood_flags.as_ref(), &mut control).await?;
        trace_node_requests(subject, &mut traces, &mut control).await?;
        anyhow::Ok((traces, faults))
    };
    let (traces, faults) = match run_traces.await {
        Ok(result) => result,
        Err(error) => {
            return report.warn(check, format!("{error:#}"), "read the log of ovs-vswitchd");
        }
    };

    // The resubmit limit (`LookupLimit`) has its own check below.
    for fault in faults.iter().filter(|fault| !fault.is(Cause::LookupLimit)) {
        let description = format!("{}; {}", fault.what, fault.effect);
        // Only warn if steering may fix the fault, or ovnkube-node has yet to install its flows.
        let may_be_temporary =
            will_steer && (fault.is(Cause::FramesDropped) || awaits_manager(flows));
        if may_be_temporary {
            report.warn(&check, description, &fault.advice);
        } else {
            report.error(&check, description, &fault.advice);
        }
    }
    if let Some(note) = traces.untraced_followers(&subject.group) {
        report.ok(format!("traces on {bridge}"), note);
    }
    if let Some(resubmits) = traces.resubmits(subject) {
        let check = format!("resubmits on {bridge}");
        match &resubmits.advice {
            Some(advice) => report.warn(check, &resubmits, advice),
            None => report.ok(check, resubmits),
        }
    }

    // Decide from the bridge's load whether it needs steering.
    let setup = needs::read(connection)
        .await
        .setup_for_bridge(&subject.group);
    let bridge_load = Load {
        setup: Setup {
            no_evidence: subject.setup.no_evidence,
            ..setup
        },
        ..load(subject, &traces)
    };
    let check = format!("verdict on {bridge}");
    let verdict = bridge_load.need();
    let needs_steering = verdict.answer == Answer::Yes;
    if needs_steering && !will_steer {
        report.warn(check, verdict, "start the agent with --steer");
    } else {
        report.ok(check, verdict);
    }
}
