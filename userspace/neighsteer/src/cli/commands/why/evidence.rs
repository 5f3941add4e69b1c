//! Gathers the evidence about one neighbor: rows, a probe, and traces. Only the probe can change anything.

use std::{
    io,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::sleep;

use super::{WhyArgs, probe, running};
use crate::{
    agent::{Connection, model::Model, monitor::resubmits::translate},
    audit::{DatapathPorts, Delivery, Fields, PortNames, Translation},
    cli::client::live,
    frames::Neighbour,
    gateway::{Form, Gateway, Role},
    ids::Mac,
    mirror::GroupMembers,
    openflow::{Port, unixctl::UnixCtlSession},
    plan::{COOKIE, STEERING_PRIORITY},
    statics::Owner,
    topology::{BridgeGroup, GatewayRouter},
    why::{Egress, Evidence, OnWire, ReplyPath, StaticBinding, Steering},
};

/// How long OVN may take to write the row for a reply.
const LEARNING_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Stands in for a neighbor's MAC that is not known: a locally administered address.
const ANY_MAC: Mac = Mac([0x02, 0x6e, 0x65, 0x69, 0x67, 0x68]);

/// One gateway router of this node, and the means to examine it.
pub(super) struct Examiner<'a> {
    pub(super) args: &'a WhyArgs,
    pub(super) connection: &'a Connection,
    pub(super) model: &'a Model,
    pub(super) group: &'a BridgeGroup,
    pub(super) gateway: &'a Gateway,
    pub(super) router: &'a GatewayRouter,
}

/// Traces frames on one bridge.
struct Tracer<'a> {
    group: &'a BridgeGroup,
    names: PortNames,
    datapath: DatapathPorts,
    control: UnixCtlSession,
}

/// A frame's translation, and the networks behind patch ports that it reaches.
struct Trace(Translation, Vec<Delivery>);

impl<'a> Examiner<'a> {
    /// Everything about a neighbor that the router sends packets from `source` to.
    pub(super) async fn gather(
        &self,
        neighbor: IpAddr,
        source: Option<IpAddr>,
    ) -> anyhow::Result<Evidence<'a>> {
        let (group, gateway, router) = (self.group, self.gateway, self.router);
        // The reply to the probe corrects a stale row, so the rows are read first.
        let before = self.bindings(neighbor).await?;
        let static_binding = self.static_binding(neighbor).await?;
        let (wire, reply) = self.wire(neighbor).await?;
        let mac = wire
            .mac(gateway)
            .or(static_binding.map(|it| it.mac))
            .or(before[0]);

        let mut tracer = self.tracer().await?;
        let mut entries = tracer.control.fdb_show(&group.bridge).await?;
        entries.retain(|entry| entry.vlan == gateway.vlan());
        let entry = entries.iter().find(|entry| Some(entry.mac) == mac);
        let port = entry.and_then(|entry| entry.port);
        let mac = mac.unwrap_or(ANY_MAC);

        let patch = Port::Number(router.ofport);
        let packet = echo_request(group, source, self.args.address, mac);
        let packet = tracer.trace(patch, &packet).await?;
        let request = probe::request(group, neighbor, group.gateway_vlan).unwrap_or_default();
        let request = tracer.trace(patch, &Fields::of(&request)).await?;
        let mut ingress = group.ingress_ports().map(|it| Port::Number(it.ofport));
        let ingress = ingress.find(|it| Some(*it) == port);
        let reply = reply.map_or_else(|| Neighbour::answer(group, neighbor, mac).to_frame(), Ok)?;
        let ingress = ingress.unwrap_or(Port::Number(group.uplink.ofport));
        let reply = tracer.trace(ingress, &Fields::of(&reply)).await?;

        let is_masquerade = |ip: &IpAddr| gateway.role(*ip) == Role::Masquerade;
        let mut evidence = Evidence {
            group,
            gateway,
            router: Arc::clone(&router.name),
            neighbor,
            agent: running::state(&self.args.state.state_dir).await,
            wire,
            static_binding,
            before,
            after: before,
            port: port.map(|port| port_name(group, &tracer.names.name(port))),
            egress: Egress {
                ports: packet.external_ports(group),
                is_switched: packet.has_action(|it| it == "NORMAL"),
                untranslated: source
                    .filter(is_masquerade)
                    .filter(|_| !packet.has_action(|it| it.contains("nat(src="))),
                request_ports: request.external_ports(group),
            },
            reply: ReplyPath {
                router: reply.reaches(router),
                source: reply.reaches(&group.source),
                is_over_limit: reply.0.over_limit,
                is_switched: reply.has_action(|it| it == "NORMAL"),
                is_pinned: entries
                    .iter()
                    .any(|it| it.is_static && it.mac == group.bridge_mac),
                steering: steering(&reply, &request),
            },
        };
        let deadline = Instant::now() + LEARNING_TIMEOUT;
        while matches!(evidence.wire, OnWire::Probed(_)) {
            evidence.after = self.bindings(neighbor).await?;
            if !evidence.awaits_learning() || Instant::now() > deadline {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(evidence)
    }

    /// What the neighbor sends, and its reply as it came in by the uplink.
    pub(super) async fn wire(&self, neighbor: IpAddr) -> anyhow::Result<(OnWire, Option<Vec<u8>>)> {
        let (group, bridge) = (self.group, &self.group.bridge);
        let has_other_ports = !(group.secondary.is_empty() && group.other_ports.is_empty());
        let is_down = probe::is_uplink_down(group);
        if is_down && (self.args.passive || !has_other_ports) {
            return Ok((OnWire::LinkDown, None));
        }
        if self.args.passive {
            let reason = "--passive is given".to_owned();
            return self
                .not_probed(neighbor, reason, "run this command without --passive")
                .await;
        }
        // An access port drops tagged frames, and adds the tag itself.
        let access_vlan = live::access_vlan(self.connection, self.model, bridge).await?;
        let tag = group.gateway_vlan.filter(|_| access_vlan.is_none());
        let Some(request) = probe::request(group, neighbor, tag) else {
            let reason = format!("the node has no address of this family on {bridge}");
            return self
                .not_probed(neighbor, reason, "check the node's addresses")
                .await;
        };
        let claims = match probe::send((group, self.gateway), neighbor, &request, access_vlan) {
            Ok(claims) => claims,
            Err(error) => {
                let (reason, advice) = match error.kind() {
                    io::ErrorKind::PermissionDenied => (
                        "this process lacks the capability NET_RAW".to_owned(),
                        "run this command as root on the node, or give the container NET_RAW",
                    ),
                    _ => (
                        format!("sending by {bridge} failed: {error}"),
                        "run this command in the node's network namespace, with the bridge's interface up",
                    ),
                };
                return self.not_probed(neighbor, reason, advice).await;
            }
        };
        if claims.is_empty() && is_down {
            return Ok((OnWire::LinkDown, None));
        }
        if claims.is_empty() {
            let probe = self
                .tracer()
                .await?
                .trace(Port::Local, &Fields::of(&request))
                .await?;
            if !probe.external_ports(group).contains(group.uplink_name()) {
                let reason =
                    format!("the flows of {bridge} do not take the host's request to the uplink");
                return self
                    .not_probed(neighbor, reason, "find the flow with `neighsteer trace`")
                    .await;
            }
        }
        let mut replies = claims.iter().filter(|it| it.received.form == Form::Reply);
        let reply = replies.find(|it| self.gateway.is_resolved_by(&it.received));
        let reply = reply.and_then(|it| it.frame.clone());
        Ok((
            OnWire::Probed(claims.iter().map(|it| it.received).collect()),
            reply,
        ))
    }

    async fn not_probed(
        &self,
        neighbor: IpAddr,
        reason: String,
        advice: &'static str,
    ) -> anyhow::Result<(OnWire, Option<Vec<u8>>)> {
        let mac = running::last_seen(&self.args.state.state_dir, self.group, neighbor).await;
        let wire = OnWire::NotProbed {
            reason,
            advice,
            mac,
        };
        Ok((wire, None))
    }

    /// The MACs that the router and the source have learnt.
    async fn bindings(&self, neighbor: IpAddr) -> anyhow::Result<[Option<Mac>; 2]> {
        let mut members = GroupMembers::of(self.group, Arc::default());
        members
            .followers
            .retain(|it| it.port == self.router.external_port);
        let rows = live::binding_rows(self.connection, self.model, [&members]).await?;
        Ok([self.router, &self.group.source].map(|router| {
            let mut rows = rows.iter().filter(|it| it.port == router.external_port);
            rows.find(|it| it.ip == neighbor)?.mac
        }))
    }

    async fn static_binding(&self, neighbor: IpAddr) -> anyhow::Result<Option<StaticBinding>> {
        let port = [&self.router.external_port].into_iter();
        let rows = live::static_rows(self.connection, self.model, port).await?;
        let row = rows.iter().find(|row| row.ip == Some(neighbor));
        Ok(row.and_then(|row| {
            Some(StaticBinding {
                mac: row.mac?,
                overrides: row.override_dynamic_mac,
                is_ours: row.owner != Owner::Foreign,
            })
        }))
    }

    async fn tracer(&self) -> anyhow::Result<Tracer<'a>> {
        let mut control = live::control(self.connection).await?;
        Ok(Tracer {
            group: self.group,
            names: PortNames::of(self.model.rows(), &self.group.bridge),
            datapath: DatapathPorts::parse(&control.call("dpif/show", &[]).await?),
            control,
        })
    }
}

impl Tracer<'_> {
    async fn trace(&mut self, in_port: Port, fields: &Fields) -> anyhow::Result<Trace> {
        let Self {
            group,
            names,
            datapath,
            control,
        } = self;
        let (translation, deliveries) =
            translate(group, names, in_port, fields, datapath, control).await?;
        Ok(Trace(translation, deliveries))
    }
}

impl Trace {
    fn reaches(&self, router: &GatewayRouter) -> bool {
        (self.1.iter()).any(|it| it.port == router.patch_port && !it.cut_off)
    }

    /// Whether a flow of the bridge itself has such an action.
    fn has_action(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        let visits = self.0.visits.iter().filter(|visit| visit.depth == 0);
        let mut actions = visits.flat_map(|it| &it.steps).flat_map(|it| &it.actions);
        actions.any(|action| is_wanted(action))
    }

    /// The ports that lead to hosts, and that the frame leaves by.
    fn external_ports(&self, group: &BridgeGroup) -> Vec<Arc<str>> {
        let is_of_name = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
        let is_output = |port: &&Arc<str>| {
            let actions = self.0.datapath_actions.iter();
            let mut words = actions.flat_map(|it| it.split(|c| !is_of_name(c)));
            // A patch port is no port of the datapath.
            let behind = (group.physical_bridge()).filter(|_| **port == group.uplink.name);
            let is_visited =
                |bridge: &Arc<str>| self.0.visits.iter().any(|it| it.bridge == **bridge);
            words.any(|word| *word == ***port)
                || self.1.iter().any(|it| it.port == **port)
                || behind.is_some_and(is_visited)
        };
        let ports = group.ingress_ports().map(|it| &it.name);
        let ports = ports.chain(&group.other_ports).filter(is_output);
        let mut ports: Vec<_> = ports.map(|name| port_name(group, name)).collect();
        ports.dedup();
        ports
    }
}

/// A port's name; for a member of the uplink that of the bond, since each member reaches the same hosts.
fn port_name(group: &BridgeGroup, interface: &Arc<str>) -> Arc<str> {
    let is_member = group.uplink_interfaces().any(|it| it == interface);
    Arc::clone(if is_member {
        group.uplink_name()
    } else {
        interface
    })
}

fn steering(reply: &Trace, request: &Trace) -> Steering {
    let first = |trace: &Trace| {
        let step = trace.0.visits.first()?.steps.first()?;
        Some((
            step.cookie == COOKIE,
            step.priority == Some(STEERING_PRIORITY),
        ))
    };
    match (first(reply), first(request)) {
        (Some((true, _)), Some((true, _))) => Steering::Ours,
        (Some((true, _)), _) => Steering::Incomplete,
        (Some((false, true)), _) => Steering::Theirs,
        _ => Steering::None,
    }
}

/// The fields of a ping as a gateway router sends it to the neighbor with this MAC.
fn echo_request(
    group: &BridgeGroup,
    source: Option<IpAddr>,
    destination: IpAddr,
    mac: Mac,
) -> Fields {
    let (protocol, from, to, kind) = match destination {
        IpAddr::V4(_) => ("icmp", "nw_src", "nw_dst", "icmp_type=8"),
        IpAddr::V6(_) => ("icmp6", "ipv6_src", "ipv6_dst", "icmpv6_type=128"),
    };
    let source = source.or(group.own_address(destination));
    let source = source.map(|ip| format!(",{from}={ip}")).unwrap_or_default();
    let vlan = group.gateway_vlan.map(|vlan| format!(",dl_vlan={vlan}"));
    let (vlan, bridge_mac) = (vlan.unwrap_or_default(), group.bridge_mac);
    Fields {
        text: format!(
            "{vlan},dl_src={bridge_mac},dl_dst={mac},{protocol}{source},{to}={destination},nw_ttl=63,{kind}"
        ),
        unsaid: Vec::new(),
    }
}
