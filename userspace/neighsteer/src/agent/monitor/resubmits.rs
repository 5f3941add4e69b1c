//! Uses `ofproto/trace` to find out which routers a frame would reach and how many resubmits it
//! would take. Tracing does not send packets, trigger learning or modify the bridge.
//!
//! A resubmit is one OpenFlow table lookup, and Open vSwitch limits how many a frame may take. A
//! *translation* is the parsed result of a trace, and a *probe* is a sample frame to trace. A
//! [`Subject`] describes the bridge being checked.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::Context as _;
use neighsteer_diagnosis::{
    audit::{
        DatapathPorts, Delivery, Fields, Lookups, Observed, PortNames, TrafficKind, Translation,
        deliveries, probes, unrequested as unrequested_deliveries,
    },
    node_checks::{Cost, FollowerReply, Subject, Traces, node_request_cost, node_requests},
};
use neighsteer_openflow::{
    flow::InstalledFlow, ids::Port, switch::Switch, unixctl::UnixCtlSession,
};
use neighsteer_ovn::model::{rows::Rows, topology::BridgeGroup};

/// A source of `ofproto/trace` output: ovs-vswitchd, or a recording in a bundle.
pub(crate) trait TraceSource {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String>;
}

impl TraceSource for UnixCtlSession {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String> {
        Ok(self.trace(bridge, flow).await?)
    }
}

/// A caching wrapper that traces each distinct frame only once.
pub(crate) struct TraceCache<'a, T> {
    control: &'a mut T,
    /// The output of each trace.
    traces: BTreeMap<TraceKey, String>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TraceKey {
    bridge: String,
    flow: String,
}

impl<'a, T> TraceCache<'a, T> {
    pub(crate) const fn new(control: &'a mut T) -> Self {
        Self {
            control,
            traces: BTreeMap::new(),
        }
    }
}

impl<T: TraceSource> TraceSource for TraceCache<'_, T> {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String> {
        let key = TraceKey {
            bridge: bridge.to_owned(),
            flow: flow.to_owned(),
        };
        if let Some(text) = self.traces.get(&key) {
            return Ok(text.clone());
        }
        let text = self.control.trace_text(bridge, flow).await?;
        self.traces.insert(key, text.clone());
        Ok(text)
    }
}

/// Formats a frame's ingress port and fields as the argument of `ofproto/trace`.
pub(crate) fn flow(in_port: Port, fields: &Fields) -> String {
    format!("in_port={in_port}{}", fields.text)
}

/// Reads one bridge's flows, ports and FDB.
pub(crate) async fn observe(
    group: &BridgeGroup,
    rows: &Rows,
    switch: &Switch,
    control: &mut UnixCtlSession,
) -> anyhow::Result<Observed> {
    let bridge = &group.bridge;
    Ok(Observed {
        flows: switch.dump_flows(bridge, None).await?,
        ports: switch.ports(bridge).await?,
        fdb: control.fdb_show(bridge).await?,
        names: PortNames::from_rows(rows, bridge),
    })
}

/// Traces sample ARP and NDP frames from the uplink, and counts each frame's resubmits and routers.
pub(crate) async fn count_sample_resubmits(
    group: &BridgeGroup,
    names: &PortNames,
    control: &mut impl TraceSource,
) -> anyhow::Result<Vec<Lookups>> {
    count_resubmits(group, names, probes(group), control).await
}

/// Like [`count_sample_resubmits`], for the given frames.
pub(crate) async fn count_resubmits(
    group: &BridgeGroup,
    names: &PortNames,
    frames: Vec<(TrafficKind, Vec<u8>)>,
    control: &mut impl TraceSource,
) -> anyhow::Result<Vec<Lookups>> {
    let mut measurements = Vec::new();
    let in_port = Port::Number(group.uplink.ofport);
    for (kind, frame) in frames {
        let fields = Fields::from_frame(&frame);
        let datapath = DatapathPorts::default();
        let (translation, deliveries) =
            trace_deliveries(group, names, in_port, &fields, &datapath, control).await?;
        // A flow may output to the source and also flood to it, so count distinct routers.
        let routers =
            unrequested_deliveries(&translation, &deliveries).map(|delivery| &delivery.router);
        measurements.push(Lookups {
            frame: kind,
            lookups: translation.lookups,
            over_limit: translation.over_limit,
            routers: routers.collect::<BTreeSet<_>>().len(),
            source: deliveries.iter().any(|delivery| delivery.is_source),
        });
    }
    Ok(measurements)
}

/// The external ports of the gateway routers that a fanned-out frame does not reach, by bridge.
pub(crate) type MissedRouters = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// Traces the bridge's sample frames. A frame is always traced if it is new or was dropped last
/// time, so that a repaired fault stops being reported. The others are traced round-robin until
/// `resubmit_budget` resubmits have been spent. Only a budget of `usize::MAX` repeats a trace through
/// a large fan-out.
pub(crate) async fn trace_probes(
    checked_bridge: &Subject,
    flows: &[InstalledFlow],
    traces: &mut Traces,
    mut resubmit_budget: usize,
    control: &mut impl TraceSource,
) -> anyhow::Result<Cost> {
    let mut cost = Cost::default();
    let group = &checked_bridge.group;
    let datapath = DatapathPorts::default();
    let lost = traces.lost(group);
    let mut probes = checked_bridge.probes(flows, &lost);
    traces.retain(&probes.iter().map(|(probe, ..)| *probe).collect());
    if resubmit_budget < usize::MAX {
        probes.retain(|(probe, ..)| lost.contains(probe) || !traces.waits_for_change(*probe));
    }
    // New probes come first, then the least recently traced.
    probes.sort_by_key(|(probe, ..)| traces.sequence_number(*probe));
    for (probe, port, fields) in probes {
        let counts_against_budget =
            traces.sequence_number(probe).is_some() && !lost.contains(&probe);
        if resubmit_budget > 0 || !counts_against_budget {
            let (translation, deliveries) = trace_deliveries(
                group,
                &checked_bridge.names,
                port.into(),
                &fields,
                &datapath,
                control,
            )
            .await?;
            if counts_against_budget {
                resubmit_budget = resubmit_budget.saturating_sub(translation.lookups);
            }
            cost += Cost::for_trace(translation.lookups);
            traces.insert(checked_bridge, probe, &translation, &deliveries);
        }
    }

    // Trace replies to the followers, the gateway routers other than the source.
    for reply in traces.follower_replies(checked_bridge) {
        for (kind, fields) in &reply.frames {
            let translation = trace_reply(&reply, fields, control).await?;
            cost += Cost::for_trace(translation.lookups);
            let should_continue = traces.insert_follower(&reply, *kind, &translation);
            if !should_continue {
                break;
            }
        }
    }
    Ok(cost)
}

/// Traces replies to a few single routers, to see whether a large fan-out must be traced again.
pub(super) async fn trace_single_replies(
    checked_bridge: &Subject,
    round: usize,
    traces: &mut Traces,
    control: &mut impl TraceSource,
) -> anyhow::Result<Cost> {
    let mut cost = Cost::default();
    for reply in traces.single_replies(checked_bridge, round) {
        for (kind, fields) in &reply.frames {
            let translation = trace_reply(&reply, fields, control).await?;
            cost += Cost::for_trace(translation.lookups);
            traces.invalidate_if_reply_changed(&reply, *kind, &translation);
        }
    }
    Ok(cost)
}

async fn trace_reply(
    reply: &FollowerReply,
    fields: &Fields,
    control: &mut impl TraceSource,
) -> anyhow::Result<Translation> {
    let bridge = &reply.bridge;
    let text = control
        .trace_text(bridge, &flow(reply.port.into(), fields))
        .await
        .with_context(|| format!("cannot trace the frame on bridge {bridge}"))?;
    Ok(Translation::parse(&text))
}

/// Traces requests for the node's own address. These are expensive and never affect an incident, so
/// they are kept out of the probe rotation.
pub(crate) async fn trace_node_requests(
    checked_bridge: &Subject,
    traces: &mut Traces,
    control: &mut impl TraceSource,
) -> anyhow::Result<Cost> {
    let group = &checked_bridge.group;
    let datapath = DatapathPorts::default();
    let mut cost = Cost::default();
    let mut requests = Vec::new();
    for fields in node_requests(group) {
        let uplink = group.uplink.ofport.into();
        let (translation, deliveries) = trace_deliveries(
            group,
            &checked_bridge.names,
            uplink,
            &fields,
            &datapath,
            control,
        )
        .await?;
        cost += Cost::for_trace(translation.lookups);
        requests.push(node_request_cost(&translation, &deliveries));
    }
    traces.node_request = requests.into_iter().max_by_key(|request| request.resubmits);
    Ok(cost)
}

/// Traces a frame and returns its translation and the gateway routers that would receive it.
pub(crate) async fn trace_deliveries(
    group: &BridgeGroup,
    names: &PortNames,
    in_port: Port,
    fields: &Fields,
    datapath: &DatapathPorts,
    control: &mut impl TraceSource,
) -> anyhow::Result<(Translation, Vec<Delivery>)> {
    let bridge = &group.bridge;
    let text = control
        .trace_text(bridge, &flow(in_port, fields))
        .await
        .with_context(|| format!("cannot trace the frame on bridge {bridge}"))?;
    let translation = Translation::parse(&text).with_names(names, datapath);
    let deliveries = deliveries(group, names, &translation);
    Ok((translation, deliveries))
}
