//! Gathers evidence about a single neighbour for `why` by reading database rows, probing the
//! neighbour and tracing frames. Only the probe has side effects.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::why::Outcome;
use neighsteer_diagnosis::{
    audit::{FollowerNoFlood, PortNames},
    evidence::BindingTable,
    why::{
        Check, Egress, Evidence, OnWire, Part, ReplyPath, Route, StaticBinding, Steering, verdict,
    },
};
use neighsteer_openflow::unixctl::FdbEntry;
use neighsteer_ovn::{
    mirroring::{mirror::GroupMembers, statics::Owner},
    model::{
        gateway::{Gateway, Role},
        topology::{BridgeGroup, GatewayRouter},
    },
};
use tokio::time::sleep;

use super::{
    frames::{Frames, fdb_port, match_same_flows},
    question::Query,
    record::REMOTE_ADDRESSES,
    running,
    trace::{Trace, Tracer, port_name, steering},
    wire::ProbeResult,
};
use crate::{
    agent::{api::socket::Command, model::Model},
    cli::client::{
        live,
        source::{NotTraced, Source},
    },
};

/// How long the resolver's lease can be absent in normal operation. The lease is an expiring flow
/// that shows that the agent is handling followers' requests. A `replace-flows` may delete it, and
/// the agent renews it twice a second.
const MAX_LEASE_GAP: Duration = Duration::from_millis(700);
/// How long to wait for the `MAC_Binding` row to appear after a probe reply.
const LEARNING_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The traces of the frames between a router and its neighbour.
struct PathTraces {
    /// An outgoing IP packet.
    packet: Trace,
    /// The router's ARP request or NS, unless it is irrelevant.
    request: Option<Trace>,
    /// The external ports that the request leaves through.
    request_ports: Vec<Arc<str>>,
    /// The neighbour's ARP reply or NA.
    reply: Trace,
}

/// Runs the `why` checks for one gateway router, against either the live node or a bundle.
pub(super) struct Examiner<'a> {
    pub(super) query: &'a Query,
    /// The live node or a bundle.
    pub(super) data_source: &'a Source,
    pub(super) model: &'a Model,
    pub(super) group: &'a BridgeGroup,
    pub(super) gateway: &'a Gateway,
    pub(super) router: &'a GatewayRouter,
}

fn has_static_fdb_entry(fdb: &[FdbEntry], mac: Mac) -> bool {
    fdb.iter().any(|entry| entry.is_static && entry.mac == mac)
}

impl<'a> Examiner<'a> {
    /// Checks one of the router's neighbours, probing it if that is enabled and possible.
    /// `source_ip` is the source of the router's packets, and defaults to the node's address.
    pub(super) async fn examine(
        &self,
        neighbour: IpAddr,
        source_ip: Option<IpAddr>,
    ) -> anyhow::Result<(ProbeResult, Vec<Check>)> {
        let group = self.group;
        let gateway = self.gateway;
        let router = self.router;
        // Read the rows and FDB first, because a probe reply would fix any stale entries.
        let fdb_before = self.fdb_entries().await?;
        let macs_before = self.learnt_macs(neighbour).await?;
        let [learnt_mac, _source_router_mac] = macs_before;
        let shared_lookup_mac = match learnt_mac {
            Some(_) => None,
            None => self.shared_lookup_mac(neighbour).await,
        };
        let mac_rewrites =
            running::mac_rewrites(self.data_source, group, neighbour, self.query.address).await;
        let static_binding = self.static_binding(neighbour, learnt_mac).await?;
        let static_mac = static_binding.map(|row| row.mac);
        let bound_mac = static_mac.or(learnt_mac).or(shared_lookup_mac);

        // Probe for the neighbour's real MAC, falling back to the router's bindings.
        let probe_result = self.probe_if_allowed(neighbour, bound_mac).await?;
        let wire = probe_result.wire.clone();
        let uplink_reply = probe_result.reply.clone();
        let mac = wire.mac(gateway).or(bound_mac);

        let fdb_after = self.fdb_entries().await?;
        let mut tracer = self.tracer().await?;
        let frames = Frames::new(group, router, neighbour, mac, &fdb_after);
        let fdb_port_before = fdb_port(&fdb_before, mac);
        let to_port_name = |port| port_name(group, &tracer.names.name(port));
        let agent_state = running::agent_state(self.data_source, group).await;
        // The earlier FDB port only matters if a probe may have changed it.
        let port_before = match wire {
            OnWire::Probed(_) => fdb_port_before,
            _ => None,
        };
        // The results of the traces, and the rows after the probe, are filled in below.
        let mut evidence = Evidence {
            group,
            gateway,
            router: Arc::clone(&router.name),
            neighbor: neighbour,
            agent: agent_state.activity,
            wire,
            static_binding,
            before: macs_before,
            shared: shared_lookup_mac,
            after: macs_before,
            routers_with_current_mac: probe_result.routers_with_mac,
            redirected: mac_rewrites,
            port: frames.port.map(to_port_name),
            egress: Egress::default(),
            reply: ReplyPath::default(),
            port_before: port_before.map(to_port_name),
            is_behind_uplink: uplink_reply.is_some(),
            is_standing_down: agent_state.is_standing_down,
            reply_flow: None,
            is_reply_output: false,
            is_managers_flow: false,
            lacks_lease: false,
            no_flood: None,
        };

        let is_bound = static_binding.is_some() || learnt_mac.is_some();
        let trace_result = self
            .trace_path(
                &mut tracer,
                &frames,
                source_ip,
                neighbour,
                uplink_reply,
                is_bound,
            )
            .await;
        let traces = match trace_result {
            Err(error) if error.is::<NotTraced>() => {
                let checks = self.checks_without_traces(&evidence);
                return Ok((probe_result, checks));
            }
            trace_result => trace_result?,
        };

        self.record_traces(&mut evidence, traces, source_ip, &fdb_after);
        evidence.no_flood = self.blocking_no_flood_flags(evidence.reply).await;

        self.wait_for_learning(&mut evidence).await?;
        Ok((probe_result, evidence.checks()))
    }

    /// Fails if packets leave with a pod's own address, unless the bridge has a flow that brings the
    /// answers back. It has one for BGP, and for pods with an external gateway.
    pub(super) async fn check_snat(&self, route: &Route) -> Option<Check> {
        let source = route.without_snat?;
        let found = format!(
            "{} has no SNAT rule for {source}, so packets leave it with a pod's own address",
            self.router.name
        );
        let flows = self.data_source.flows(&self.group.bridge).await.ok();
        let mut remote = REMOTE_ADDRESSES.into_iter();
        let remote = remote.find(|ip| ip.is_ipv4() == source.is_ipv4())?;
        Some(
            if flows.is_some_and(|flows| match_same_flows(&flows, source, remote)) {
                Part::Route.failed(
                    format!("{found}, and get no answer"),
                    "see `ovn-nbctl lr-nat-list` for that router; ovnkube-controller writes the \
                 rules, so read its log and restart it",
                )
            } else {
                Part::Route.note(format!(
                    "{found}; that is right only with BGP or an external gateway"
                ))
            },
        )
    }

    /// Traces an outgoing packet, the neighbour's reply and, if needed, the router's request.
    /// `is_bound` says whether the router has a static or learnt binding for the neighbour.
    async fn trace_path(
        &self,
        tracer: &mut Tracer<'_>,
        frames: &Frames<'_>,
        source_ip: Option<IpAddr>,
        neighbour: IpAddr,
        uplink_reply: Option<Vec<u8>>,
        is_bound: bool,
    ) -> anyhow::Result<PathTraces> {
        let group = self.group;
        let packet = self
            .trace_packet(tracer, frames, source_ip, neighbour)
            .await?;
        let reply = tracer.trace(&frames.reply(uplink_reply)?).await?;
        // Skip the request trace where possible. On an unsteered bridge it is long and rarely
        // relevant.
        let request = if is_bound && !reply.begins_with_our_flow() {
            None
        } else {
            Some(self.trace_request(tracer, frames).await?)
        };
        let request_ports = match &request {
            Some(request) if request.translation.ends_at_resolver() => {
                // The agent's resolver sends this request on the follower's behalf, along the
                // same path as a request from the source router.
                let source_request = tracer.trace(&frames.source_router_request()).await?;
                // The agent's packet-out bypasses the flow tables, so if a flow blocks the
                // source's own request, take the ports from the IP packet's trace instead.
                let is_forwarded = source_request.has_action(|action| action == "NORMAL");
                let trace = if is_forwarded {
                    &source_request
                } else {
                    &packet
                };
                trace.external_ports(group)
            }
            Some(request) => request.external_ports(group),
            None => Vec::new(),
        };
        Ok(PathTraces {
            packet,
            request,
            request_ports,
            reply,
        })
    }

    /// Fills in the parts of `evidence` that describe the outgoing path and the reply's path.
    fn record_traces(
        &self,
        evidence: &mut Evidence<'_>,
        traces: PathTraces,
        source_ip: Option<IpAddr>,
        fdb: &[FdbEntry],
    ) {
        let Self {
            group,
            gateway,
            router,
            ..
        } = *self;
        let PathTraces {
            packet,
            request,
            request_ports,
            reply,
        } = traces;
        let is_masquerade = |ip: &IpAddr| gateway.role(*ip) == Role::Masquerade;
        let has_snat = packet.has_action(|action| action.contains("nat(src="));
        evidence.egress = Egress {
            ports: packet.external_ports(group),
            // A masquerade address is internal to the node, so it must not leave without SNAT.
            untranslated: if has_snat {
                None
            } else {
                source_ip.filter(is_masquerade)
            },
            request_ports,
            ..Egress::default().with_hits_normal(packet.has_action(|action| action == "NORMAL"))
        };
        evidence.reply = ReplyPath {
            // Whether the reply reaches this router, and whether it reaches the source router.
            router: reply.reaches(router),
            source: reply.reaches(&group.source),
            is_over_limit: reply.translation.over_limit,
            is_pinned: has_static_fdb_entry(fdb, group.bridge_mac),
            steering: steering(&reply, request.as_ref()),
            ..ReplyPath::default().with_hits_normal(reply.has_action(|action| action == "NORMAL"))
        };
        evidence.reply_flow = reply.deciding_flow();
        evidence.is_managers_flow = reply.is_decided_by_ovnkube();
        let outputs_to_router =
            reply.has_action(|action| action.strip_prefix("output:") == Some(&router.patch_port));
        evidence.is_reply_output = outputs_to_router;
        evidence.lacks_lease = request.as_ref().is_some_and(Trace::lacks_lease);
    }

    /// If the neighbour was probed, gives the routers time to learn from the reply, and stores
    /// their resulting MACs in `evidence.after`.
    async fn wait_for_learning(&self, evidence: &mut Evidence<'_>) -> anyhow::Result<()> {
        let deadline = Instant::now() + LEARNING_TIMEOUT;
        if matches!(evidence.wire, OnWire::Probed(_)) {
            loop {
                evidence.after = self.learnt_macs(evidence.neighbor).await?;
                if !evidence.awaits_learning() || Instant::now() > deadline {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns the no-flood flags that keep uplink traffic from this router's port. Returns `None`
    /// if there are none, or if the bundle is missing the flows or ports.
    async fn blocking_no_flood_flags(&self, reply: ReplyPath) -> Option<FollowerNoFlood> {
        if reply.steering != Steering::None {
            return None;
        }
        let mut control = self.data_source.control().await.ok()?;
        let observed = control.observe(self.group, self.model).await.ok()?;
        FollowerNoFlood::find(self.group, &observed.flows, &observed.ports)
            .filter(|flags| flags.ofports.contains(&self.router.ofport))
    }

    /// The bridge's FDB entries in the gateway routers' VLAN.
    async fn fdb_entries(&self) -> anyhow::Result<Vec<FdbEntry>> {
        let mut entries = self
            .data_source
            .control()
            .await?
            .fdb(&self.group.bridge)
            .await?;
        entries.retain(|entry| entry.vlan == self.gateway.vlan());
        Ok(entries)
    }

    /// Traces the router's ARP request or NS. On a live node, a trace that finds no lease is
    /// repeated once, after [`MAX_LEASE_GAP`].
    async fn trace_request(
        &self,
        tracer: &mut Tracer<'_>,
        frames: &Frames<'_>,
    ) -> anyhow::Result<Trace> {
        let trace = tracer.trace(&frames.request()).await?;
        if !trace.lacks_lease() || self.data_source.bundle().is_some() {
            return Ok(trace);
        }
        sleep(MAX_LEASE_GAP).await;
        tracer.trace(&frames.request()).await
    }

    /// Traces a packet from the router to the target address. If the bundle doesn't contain that
    /// trace, falls back to another destination that the flows treat identically.
    async fn trace_packet(
        &self,
        tracer: &mut Tracer<'_>,
        frames: &Frames<'_>,
        source_ip: Option<IpAddr>,
        neighbour: IpAddr,
    ) -> anyhow::Result<Trace> {
        let address = self.query.address;
        let mut trace_result = tracer.trace(&frames.ping(source_ip, address)).await;
        let others = REMOTE_ADDRESSES.into_iter().chain([neighbour]);
        for other in others.filter(|other| other.is_ipv4() == address.is_ipv4()) {
            let is_untraced = trace_result
                .as_ref()
                .is_err_and(|error| error.is::<NotTraced>());
            if is_untraced && self.have_same_trace(address, other).await? {
                trace_result = tracer.trace(&frames.ping(source_ip, other)).await;
            }
        }
        trace_result
    }

    /// Whether a trace for `one` is also valid for `other`. That is the case if every destination
    /// IP match on the router's bridge (and the physical bridge, if any) covers either both
    /// addresses or neither. This only inspects the flows and does not run a trace.
    async fn have_same_trace(&self, one: IpAddr, other: IpAddr) -> anyhow::Result<bool> {
        let mut flows = self.data_source.flows(&self.group.bridge).await?;
        if let Some(bridge) = self.group.physical_bridge() {
            flows.extend(self.data_source.flows(bridge).await?);
        }
        Ok(match_same_flows(&flows, one, other))
    }

    /// Runs the checks that are still possible when a bundle is missing the traces. If none fail,
    /// appends a single "unknown" result in place of the remaining checks.
    fn checks_without_traces(&self, evidence: &Evidence<'_>) -> Vec<Check> {
        let can_check_forwarding =
            evidence.port.is_some() || self.group.describe_mac_mismatch().is_some();
        let mut checks = evidence.checks();
        checks.retain(|check| match check.part {
            Part::Wire | Part::Binding => true,
            Part::Forwarding => can_check_forwarding,
            _ => false,
        });
        if verdict(&checks) != Outcome::Wrong {
            let router = &self.router.name;
            let address = self.query.address;
            let reason_suffix = self
                .data_source
                .bundle()
                .and_then(|bundle| bundle.manifest.traces_left_out.as_ref())
                .map(|reason| format!(" ({reason})"))
                .unwrap_or_default();
            checks.push(Part::Flows.unknown(
                format!(
                    "the bundle has no trace of the frames between {router} and \
                     {address}{reason_suffix}"
                ),
                format!(
                    "record another with `neighsteer bundle --address {address}`, or run this \
                     command on the node"
                ),
            ));
        }
        checks
    }

    /// Looks up the neighbour in `MAC_Binding` and returns `[this router's MAC, the source's MAC]`.
    async fn learnt_macs(&self, neighbour: IpAddr) -> anyhow::Result<[Option<Mac>; 2]> {
        let mut members = GroupMembers::for_group(self.group, Arc::default());
        members
            .followers
            .retain(|follower| follower.port == self.router.external_port);
        let rows = match self.data_source {
            // The database compares text, and an IPv6 address has several spellings.
            Source::Live { connection, .. } if neighbour.is_ipv4() => {
                live::binding_rows_for(connection, self.model, neighbour).await?
            }
            _ => {
                self.data_source
                    .binding_rows(self.model, [&members])
                    .await?
            }
        };
        let table = BindingTable::from_rows(rows);
        Ok([self.router, &self.group.source].map(|router| table.mac(router, neighbour)))
    }

    /// Whether the router can resolve the neighbour through a learnt binding, a static binding or
    /// the shared lookup.
    pub(super) async fn has_binding(&self, neighbour: IpAddr) -> anyhow::Result<bool> {
        let [learnt, _source_router_mac] = self.learnt_macs(neighbour).await?;
        Ok(learnt.is_some()
            || self.static_binding(neighbour, learnt).await?.is_some()
            || self.shared_lookup_mac(neighbour).await.is_some())
    }

    /// The neighbour's MAC from the shared lookup, which serves followers without their own row.
    async fn shared_lookup_mac(&self, neighbour: IpAddr) -> Option<Mac> {
        let neighbours: Vec<_> = self
            .data_source
            .query_agent(Command::Neighbours)
            .await
            .ok()?;
        running::shared_lookup_mac(&neighbours, self.group, self.router, neighbour)
    }

    /// The router's static binding, if it uses that although it has `learnt` a MAC.
    async fn static_binding(
        &self,
        neighbour: IpAddr,
        learnt: Option<Mac>,
    ) -> anyhow::Result<Option<StaticBinding>> {
        let port = [&self.router.external_port].into_iter();
        let rows = self.data_source.static_rows(self.model, port).await?;
        let row = rows.iter().find(|row| row.ip == Some(neighbour));
        Ok(row.and_then(|row| {
            Some(StaticBinding {
                mac: row.mac_in_use(learnt)?,
                is_ours: row.owner != Owner::Foreign,
            })
        }))
    }

    pub(super) async fn tracer(&self) -> anyhow::Result<Tracer<'a>> {
        let mut control = self.data_source.control().await?;
        Ok(Tracer {
            group: self.group,
            names: PortNames::from_rows(self.model.rows(), &self.group.bridge),
            datapath: control.datapath_ports().await?,
            control,
        })
    }
}
