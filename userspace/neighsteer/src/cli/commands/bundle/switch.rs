//! Records the state of ovs-vswitchd: flows, ports, FDBs, and the traces that `audit` and `why`
//! need.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use anyhow::{anyhow, ensure};
use neighsteer_diagnosis::node_checks::{self, Subject};
use neighsteer_openflow::{
    switch::Switch,
    unixctl::{UnixCtlError, UnixCtlSession},
};
use neighsteer_ovn::model::constants::DEFAULT_INTEGRATION_BRIDGE;

use super::add_part::{add_part, describe_error};
use crate::{
    agent::{
        bindings::shared_lookup::installed,
        config::Connection,
        model::Model,
        monitor::resubmits::{TraceSource, trace_node_requests, trace_probes},
    },
    cli::{
        bundle::{
            Bundle,
            parts::{self, Traces},
        },
        client::live,
        commands::why,
    },
};

/// Total time budget for the `why` traces. Each trace blocks the ovs-vswitchd main thread.
const MAX_TRACING_TIME: Duration = Duration::from_secs(10);
/// Total size budget for traces. A single trace can be up to 1 MiB.
const MAX_TRACES_BYTES: usize = 24 << 20;

/// The ovs-vswitchd control connection, or the error that made it unusable.
struct Control {
    session: Result<UnixCtlSession, String>,
}

impl Control {
    async fn call(&mut self, command: &str, arguments: &[&str]) -> Result<String, String> {
        let session = self.session.as_mut().map_err(|reason| reason.clone())?;
        session.call(command, arguments).await.map_err(|error| {
            let is_session_usable = matches!(error, UnixCtlError::Command { .. });
            let reason = describe_error(error);
            if !is_session_usable {
                self.session = Err(reason.clone());
            }
            reason
        })
    }
}

/// Adds the state of ovs-vswitchd to the bundle. `addresses` are traced before other neighbours.
pub(super) async fn record(
    bundle: &mut Bundle,
    connection: &Connection,
    model: &Model,
    addresses: &[IpAddr],
) {
    let mut control = Control {
        session: live::control(connection).await.map_err(describe_error),
    };
    let version = control.call("version", &[]).await.unwrap_or_default();
    // The version number is the last word of the first line.
    if let Some(version) = version
        .lines()
        .next()
        .and_then(|line| line.rsplit(' ').next())
    {
        let versions = &mut bundle.manifest.versions;
        versions.insert("ovs-vswitchd".to_owned(), version.to_owned());
    }
    let ports = control.call("dpif/show", &[]).await;
    add_part(bundle, parts::DATAPATH_PORTS, ports.map(String::into_bytes));

    // Skip the integration bridge. It has hundreds of thousands of flows, and the relevant ones
    // show up in the traces.
    let integration = crate::cli::databases::external_id(model, "ovn-bridge")
        .unwrap_or_else(|_| DEFAULT_INTEGRATION_BRIDGE.into());
    let bridges = model.rows().bridges.values().map(|bridge| &bridge.name);
    let switch = Switch::new(&connection.ovs_run_directory);
    for bridge in bridges.filter(|name| **name != integration) {
        let fdb = control.call("fdb/show", &[bridge]).await;
        add_part(bundle, &parts::fdb(bridge), fdb.map(String::into_bytes));
        let flows = match &control.session {
            Ok(_) => switch
                .dump_flows(bridge, None)
                .await
                .map_err(describe_error),
            Err(reason) => Err(reason.clone()),
        };
        let ports = match &flows {
            Ok(_) => switch.ports(bridge).await.map_err(describe_error),
            Err(reason) => Err(reason.clone()),
        };
        let flows = flows.map(|flows| parts::encode_flows(&flows));
        add_part(bundle, &parts::flows(bridge), flows);
        let ports = ports.and_then(|ports| parts::encode_ports(ports).map_err(describe_error));
        add_part(bundle, &parts::ports(bridge), ports);
    }

    // From the integration bridge, record only the flows of our shared lookup.
    let lookup = match &control.session {
        Ok(_) => installed::dump(&switch, &integration)
            .await
            .map_err(describe_error),
        Err(reason) => Err(reason.clone()),
    };
    let lookup = lookup.map(|flows| parts::encode_flows(&flows));
    add_part(bundle, parts::SHARED_LOOKUP, lookup);

    if let Err(reason) = &control.session {
        return add_part(bundle, parts::TRACES, Err(reason.clone()));
    }
    let mut recorder = Recorder {
        control,
        traces: Traces::new(),
        bytes: 0,
        deadline: None,
    };
    let trace_result = recorder.trace_all(bundle, model, addresses).await;
    bundle.manifest.traces_left_out = trace_result.err().map(describe_error);
    let traces = parts::json(&recorder.traces).map_err(describe_error);
    add_part(bundle, parts::TRACES, traces);
}

/// Runs `ofproto/trace` once per distinct bridge and packet, and saves the output for the bundle.
/// Fails once the time or size budget is exhausted.
struct Recorder {
    control: Control,
    traces: Traces,
    bytes: usize,
    deadline: Option<Instant>,
}

impl Recorder {
    async fn trace_all(
        &mut self,
        bundle: &Bundle,
        model: &Model,
        addresses: &[IpAddr],
    ) -> anyhow::Result<()> {
        // Run the traces of `audit`. `self` saves their raw text, so the parsed results are unused.
        for group in &model.topology().groups {
            let subject = Subject::new(group, model.rows());
            let mut traces = node_checks::Traces::default();
            let installed_flows = &[];
            let resubmit_budget = usize::MAX;
            trace_probes(
                &subject,
                installed_flows,
                &mut traces,
                resubmit_budget,
                self,
            )
            .await?;
            trace_node_requests(&subject, &mut traces, self).await?;
        }
        // Then run the traces of `why`.
        let record = async |bridge: &str, flow: &str| {
            // Start the clock at the first trace, since parsing the rows beforehand puts no load on
            // ovs-vswitchd.
            if self.deadline.is_none() {
                self.deadline = Some(Instant::now() + MAX_TRACING_TIME);
            }
            self.record(bridge, flow).await.map(drop)
        };
        why::record::trace_frames(bundle, model, addresses, record).await
    }

    /// Returns the trace of the packet `flow` on `bridge`, running it unless it is already saved.
    async fn record(&mut self, bridge: &str, flow: &str) -> anyhow::Result<&str> {
        ensure!(
            self.deadline
                .is_none_or(|deadline| Instant::now() < deadline),
            "tracing took more than {} s",
            MAX_TRACING_TIME.as_secs()
        );
        ensure!(
            self.bytes < MAX_TRACES_BYTES,
            "the traces exceed {} MiB",
            MAX_TRACES_BYTES >> 20
        );
        let traces = self.traces.entry(bridge.to_owned()).or_default();
        if !traces.contains_key(flow) {
            let text = self.control.call("ofproto/trace", &[bridge, flow]).await;
            let text = text.map_err(|reason| anyhow!(reason))?;
            self.bytes += flow.len() + text.len();
            traces.insert(flow.to_owned(), text);
        }
        Ok(traces.get(flow).map_or("", String::as_str))
    }
}

impl TraceSource for Recorder {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String> {
        self.record(bridge, flow).await.map(str::to_owned)
    }
}
