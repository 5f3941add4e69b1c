//! Reads a bridge and traces frames on it with `ofproto/trace`. Nothing is sent, learned or changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use anyhow::Context as _;

use crate::{
    audit::{
        DatapathPorts, Delivery, Fields, Lookups, Observed, PortNames, TrafficKind, Translation,
        deliveries, probes, unrequested,
    },
    openflow::{
        Port, Switch,
        unixctl::{UnixCtl, UnixCtlSession},
    },
    rows::Rows,
    topology::BridgeGroup,
};

/// A source of `ofproto/trace` output: ovs-vswitchd, or a recording in a bundle.
pub(crate) trait Tracing {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String>;
}

impl Tracing for UnixCtlSession {
    async fn trace_text(&mut self, bridge: &str, flow: &str) -> anyhow::Result<String> {
        Ok(self.trace(bridge, flow).await?)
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
        names: PortNames::of(rows, bridge),
    })
}

/// Traces sample ARP and NDP frames from the uplink, and counts each frame's resubmits and routers.
pub(crate) async fn measure(
    group: &BridgeGroup,
    names: &PortNames,
    control: &mut impl Tracing,
) -> anyhow::Result<Vec<Lookups>> {
    measure_frames(group, names, probes(group), control).await
}

/// Like [`measure`], for the given frames.
pub(crate) async fn measure_frames(
    group: &BridgeGroup,
    names: &PortNames,
    frames: Vec<(TrafficKind, Vec<u8>)>,
    control: &mut impl Tracing,
) -> anyhow::Result<Vec<Lookups>> {
    let mut measured = Vec::new();
    let in_port = Port::Number(group.uplink.ofport);
    for (kind, frame) in frames {
        let fields = Fields::of(&frame);
        let datapath = DatapathPorts::default();
        let translated = translate(group, names, in_port, &fields, &datapath, control).await;
        let (translation, deliveries) = translated?;
        // A flow may output to the source and also flood to it.
        let routers = unrequested(&translation, &deliveries).map(|delivery| &delivery.router);
        measured.push(Lookups {
            frame: kind,
            lookups: translation.lookups,
            over_limit: translation.over_limit,
            routers: BTreeSet::from_iter(routers).len(),
            source: deliveries.iter().any(|delivery| delivery.is_source),
        });
    }
    Ok(measured)
}

/// The external ports of the gateway routers that a fanned-out frame does not reach, by bridge.
pub(crate) type Missed = BTreeMap<Arc<str>, Vec<Arc<str>>>;

/// Traces sample frames. Returns for each bridge the external ports of the routers that are cut off by the resubmit
/// limit, for the first frame that has any.
pub(crate) async fn missed(
    groups: &[(BridgeGroup, PortNames)],
    run_directory: &Path,
) -> anyhow::Result<Missed> {
    let mut control = UnixCtl::of_vswitchd(run_directory)?.connect().await?;
    let (mut missed, datapath) = (BTreeMap::new(), DatapathPorts::default());
    for (group, names) in groups {
        let uplink = Port::Number(group.uplink.ofport);
        for (_, frame) in probes(group) {
            let fields = Fields::of(&frame);
            let translated = translate(group, names, uplink, &fields, &datapath, &mut control);
            let (translation, deliveries) = translated.await?;
            if translation.over_limit {
                let deliveries = deliveries.into_iter().filter(|delivery| !delivery.cut_off);
                let seen: BTreeSet<_> = deliveries.filter_map(|delivery| delivery.router).collect();
                let routers = std::iter::once(&group.source).chain(&group.followers);
                let routers = routers.filter(|router| !seen.contains(&router.name));
                let ports: Vec<_> = routers
                    .map(|router| Arc::clone(&router.external_port))
                    .collect();
                if !ports.is_empty() {
                    missed.insert(Arc::clone(&group.bridge), ports);
                    // One such frame is enough: each takes long.
                    break;
                }
            }
        }
    }
    Ok(missed)
}

/// Traces a frame, and returns its translation and the gateway routers that would get it.
pub(crate) async fn translate(
    group: &BridgeGroup,
    names: &PortNames,
    in_port: Port,
    fields: &Fields,
    datapath: &DatapathPorts,
    control: &mut impl Tracing,
) -> anyhow::Result<(Translation, Vec<Delivery>)> {
    let bridge = &group.bridge;
    let traced = control.trace_text(bridge, &flow(in_port, fields)).await;
    let text = traced.with_context(|| format!("cannot trace the frame on bridge {bridge}"))?;
    let translation = Translation::parse(&text).with_names(names, datapath);
    let deliveries = deliveries(group, names, &translation);
    Ok((translation, deliveries))
}
