//! Runs the agent's node health checks on demand for `audit`, `doctor` and `why`.

use std::time::Duration;

use neighsteer_contract::lists::List;
use neighsteer_diagnosis::{
    audit::FollowerNoFlood,
    incidents::Cause,
    node_checks::{Daemon, DaemonState, Fault, Subject, Traces, port_faults},
};
use neighsteer_openflow::{flow::InstalledFlow, switch::Switch};
use neighsteer_ovn::model::{rows::Rows, topology::BridgeGroup};
use tokio::time::sleep;

use super::source::{NotTraced, Source};
use crate::agent::{
    api::socket::{Command, IncidentsAnswer},
    config::Connection,
    monitor::{
        daemons::DaemonClient,
        resubmits::{TraceSource, trace_probes},
    },
};

const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a daemon's `--monitor` process to restart it.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Queries ovn-controller, retrying once in case it is restarting.
pub(crate) async fn controller_state(connection: &Connection) -> DaemonState {
    let mut client = DaemonClient::new(Daemon::Controller, connection, TIMEOUT);
    match client.state().await {
        DaemonState::Gone | DaemonState::Disconnected => {
            sleep(RESTART_DELAY).await;
            client.state().await
        }
        state => state,
    }
}

/// Returns the current ovn-controller or southbound database fault, if any.
///
/// ovn-controller is queried directly when possible. If it is inaccessible or we are reading a
/// bundle, this falls back to the agent's open incidents. Database faults always come from those
/// incidents.
pub(crate) async fn controller_fault(source: &Source) -> Option<Fault> {
    let state = match source {
        Source::Live { connection, .. } => controller_state(connection).await,
        Source::Recorded { .. } => DaemonState::Unknown,
    };
    if let Some(fault) = Daemon::Controller.fault(state) {
        return Some(fault);
    }
    query_open_faults(source, Cause::DaemonDown)
        .await
        .into_iter()
        .find(|fault| {
            let is_about = |daemon: Daemon| fault.subject == daemon.name();
            is_about(Daemon::Southbound)
                || (state == DaemonState::Unknown && is_about(Daemon::Controller))
        })
}

/// The agent's open incidents with this cause.
pub(crate) async fn query_open_faults(source: &Source, cause: Cause) -> Vec<Fault> {
    let answer = source
        .query_agent::<IncidentsAnswer>(Command::Incidents)
        .await;
    let List(open_incidents) = answer.unwrap_or_default().open;
    open_incidents
        .into_iter()
        .map(Fault::from)
        .filter(|fault| fault.is(cause))
        .collect()
}

/// Collects the data needed to check a bridge. Which ports have receiving or forwarding disabled
/// is only known on a live node.
pub(crate) async fn read_bridge_state(
    source: &Source,
    group: &BridgeGroup,
    rows: &Rows,
) -> Subject {
    match source {
        Source::Live { connection, .. } => read_live_bridge_state(connection, group, rows).await,
        Source::Recorded { .. } => Subject::new(group, rows),
    }
}

/// Like [`read_bridge_state`], for the live node.
pub(crate) async fn read_live_bridge_state(
    connection: &Connection,
    group: &BridgeGroup,
    rows: &Rows,
) -> Subject {
    let mut bridge_state = Subject::new(group, rows);
    let switch = Switch::new(&connection.ovs_run_directory);
    // Errors can be ignored here: commands report an unresponsive bridge when they dump its flows.
    bridge_state.blocked = switch
        .blocked_ports(&group.bridge)
        .await
        .unwrap_or_default();
    bridge_state
}

/// Traces probe frames through a bridge and returns the traces with any faults found. The no-flood
/// fault is omitted because commands report `no_flood` separately, in a stable output format.
pub(crate) async fn bridge_faults(
    bridge_state: &Subject,
    flows: &[InstalledFlow],
    no_flood: Option<&FollowerNoFlood>,
    control: &mut impl TraceSource,
) -> anyhow::Result<(Traces, Vec<Fault>)> {
    let mut traces = Traces::default();
    let unlimited_budget = usize::MAX;
    match trace_probes(bridge_state, flows, &mut traces, unlimited_budget, control).await {
        // Bundles from older versions only contain traces for the first probes.
        Err(error) if error.is::<NotTraced>() => {}
        Err(error) => return Err(error),
        Ok(_) => {}
    }
    let mut faults = port_faults(bridge_state, flows);
    traces.add_faults(bridge_state, no_flood, &mut faults);
    faults.retain(|fault| !fault.is(Cause::NoFlood));
    Ok((traces, faults))
}
