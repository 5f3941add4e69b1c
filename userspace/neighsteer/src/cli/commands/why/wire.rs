//! Reads which MACs the node uses for a neighbour, and sends the requests that [`KnownMacs`]
//! allows.
//!
//! "The wire" is the external network, as opposed to the bindings stored in OVN.

use std::{collections::BTreeMap, io, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::{hook::Hook, netlink};
use neighsteer_diagnosis::{
    audit::Fields,
    evidence::BindingTable,
    why::{Check, KnownMacs, OnWire, Part, Recipient},
};
use neighsteer_openflow::ids::Port;
use neighsteer_ovn::model::gateway::FrameKind;

use super::{
    examiner::Examiner,
    probe::{self, Claim, Prober},
    running,
};
use crate::{
    agent::{
        config::Connection, ebpf::no_evidence::why_no_evidence, monitor::kernel::host_interface,
    },
    cli::client::{live, source::Source},
};

/// The outcome of a probe, or the reason it was skipped.
pub(super) struct ProbeResult {
    pub(super) wire: OnWire,
    /// The raw reply, if it arrived on the uplink.
    pub(super) reply: Option<Vec<u8>>,
    /// What a reply leaves unchecked, if only one MAC was asked.
    pub(super) unasked_hosts: Option<Check>,
    /// How many routers had the MAC in `wire` before the probe.
    pub(super) routers_with_mac: usize,
}

impl From<OnWire> for ProbeResult {
    fn from(wire: OnWire) -> Self {
        Self {
            wire,
            reply: None,
            unasked_hosts: None,
            routers_with_mac: 0,
        }
    }
}

impl Examiner<'_> {
    /// Probes the neighbour with ARP or NS, unless running with `--passive` or from a bundle.
    /// `bound_mac` is the router's current binding.
    pub(super) async fn probe_if_allowed(
        &self,
        neighbour: IpAddr,
        bound_mac: Option<Mac>,
    ) -> anyhow::Result<ProbeResult> {
        let group = self.group;
        let bridge = &self.group.bridge;
        let last_seen_mac =
            async || running::last_seen_mac(self.data_source, group, neighbour, bound_mac).await;
        let not_probed = async |reason: String, advice| {
            let wire = OnWire::NotProbed {
                reason,
                advice,
                mac: last_seen_mac().await,
            };
            Ok(wire.into())
        };
        let has_other_ports = !group.secondary.is_empty() || !group.other_ports.is_empty();
        let is_uplink_down = probe::is_uplink_down(group, &self.data_source.without_carrier()?);
        let is_passive = self.query.passive || self.data_source.bundle().is_some();
        let can_probe_other_ports = has_other_ports && !is_passive;
        if is_uplink_down && !can_probe_other_ports {
            return Ok(OnWire::LinkDown.into());
        }
        let Source::Live { connection, .. } = self.data_source else {
            let reason = "this is a bundle".to_owned();
            return not_probed(reason, "run this command on the node").await;
        };
        if self.query.passive {
            let advice = if self.query.is_http_request {
                "a probe needs permission to create pods/exec in the agent's namespace: have a \
                 user with that permission run `kubectl neighsteer why` without --passive"
            } else {
                "run this command without --passive"
            };
            return not_probed("--passive was specified".to_owned(), advice).await;
        }

        let access_vlan = live::access_vlan(connection, self.model, bridge).await?;
        let Some(prober) = Prober::new(group, self.gateway, neighbour, access_vlan) else {
            let reason = format!("the node has no address of this family on {bridge}");
            return not_probed(reason, "check the node's addresses").await;
        };

        let known = self.known_macs(connection, neighbour).await?;
        let result = |wire: OnWire| {
            let mac = wire.mac(self.gateway);
            let routers = mac.and_then(|mac| known.routers.get(&mac));
            ProbeResult {
                routers_with_mac: routers.map_or(0, Vec::len),
                ..wire.into()
            }
        };
        let unresolved = async |check| {
            // A later claim of another MAC does not make a binding wrong whose traffic is answered.
            let is_serving = bound_mac.is_some_and(|mac| known.is_serving(mac));
            let mac = last_seen_mac().await.filter(|_| !is_serving);
            Ok(result(OnWire::Unresolved { check, mac }))
        };
        let mut recipient = match known.recipient() {
            Recipient::Nobody(check) => return unresolved(check).await,
            Recipient::Only(mac) if mac == group.bridge_mac => {
                let reason = format!("its MAC is this node's own, {mac}");
                let advice = "unless the address is this node's, look for a host with the same MAC";
                return not_probed(reason, advice).await;
            }
            Recipient::Only(mac) => Some(mac),
            Recipient::AllHosts => None,
        };

        // A silent MAC may lead to a second round, which asks all hosts.
        let claims = loop {
            let replies = match prober.ask(recipient) {
                Ok(replies) => replies,
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                    let reason = "this process lacks the capability NET_RAW".to_owned();
                    let advice =
                        "run this command as root on the node, or give the container NET_RAW";
                    return not_probed(reason, advice).await;
                }
                Err(error) => {
                    let advice = "run this command in the node's network namespace, with the \
                         bridge's interface up";
                    let reason = format!("sending on {bridge} failed: {error}");
                    return not_probed(reason, advice).await;
                }
            };
            if !replies.claims.is_empty() {
                break replies.claims;
            }

            // Check whether the request could leave the node at all.
            if is_uplink_down {
                return Ok(OnWire::LinkDown.into());
            }
            let request = (Port::Local, Fields::from_frame(&prober.request(recipient)?));
            let trace = self.tracer().await?.trace(&request).await?;
            let ports = trace.external_ports(group);
            let reaches_uplink = ports.contains(group.uplink_name());
            let inner_port = ports
                .first()
                .filter(|_| recipient.is_some() && !reaches_uplink);
            if !reaches_uplink && inner_port.is_none() {
                let reason = format!(
                    "the flows of {bridge} do not forward the host's request to the uplink"
                );
                return not_probed(reason, "find the flow with `neighsteer trace`").await;
            }

            // With DPDK or offload, frames can leave without the kernel seeing them.
            let is_visible =
                why_no_evidence(self.model.topology(), group, Some(Hook::Tc)).is_none();
            if reaches_uplink && replies.is_unsent && is_visible {
                let uplink = group.uplink_name();
                let check = Part::Wire.failed(
                    format!("the flows send the requests for {neighbour} to {uplink}, but none has left that interface"),
                    format!("look for a rule on this node that drops them: `tc filter show dev {uplink} egress`, `nft list ruleset` and `bpftool net`"),
                );
                return Ok(OnWire::Unresolved { check, mac: None }.into());
            }
            let Some(silent) = recipient.take() else {
                break Vec::new();
            };
            // Seconds have passed, in which the address may have moved.
            let now = self.known_macs(connection, neighbour).await?;
            let inner_port = inner_port.map(|port| &**port);
            if let Some(check) = now.refuse_broadcast(silent, &replies.other_macs, inner_port) {
                return unresolved(check).await;
            }
        };

        let is_reply = |claim: &&Claim| {
            claim.received.form == FrameKind::Reply && self.gateway.is_resolved_by(&claim.received)
        };
        Ok(ProbeResult {
            reply: claims
                .iter()
                .find(is_reply)
                .and_then(|claim| claim.frame.clone()),
            unasked_hosts: recipient.map(|mac| known.unasked_hosts(mac)),
            ..result(OnWire::Probed(
                claims.iter().map(|claim| claim.received).collect(),
            ))
        })
    }

    /// Reads the host's entry last, because an announcement changes it first.
    async fn known_macs(
        &self,
        connection: &Connection,
        address: IpAddr,
    ) -> anyhow::Result<KnownMacs> {
        let Self {
            data_source: source,
            group,
            model,
            ..
        } = *self;
        let agent = running::seen_by_agent(source, group, address).await;
        let redirect = running::redirect_target(source, group, address).await;
        let ports = group.routers().map(|router| &router.external_port);
        let mut static_rows = source.static_rows(model, ports).await?;
        static_rows.retain(|row| row.ip == Some(address));
        let rows = live::binding_rows_for(connection, model, address).await?;
        let table = BindingTable::from_rows(rows);

        let mut routers = BTreeMap::<_, Vec<_>>::new();
        for router in group.routers() {
            let learnt = table.mac(router, address);
            let static_mac = static_rows
                .iter()
                .find(|row| row.port == router.external_port)
                .and_then(|row| row.mac_in_use(learnt));
            // No reply changes another router's static binding.
            let is_unaffected = static_mac.is_some() && router.name != self.router.name;
            if let Some(mac) = static_mac.or(learnt).filter(|_| !is_unaffected) {
                let table = static_mac.map_or("", |_| KnownMacs::STATIC_SUFFIX);
                let name = format!("{}{table}", router.name);
                routers.entry(mac).or_default().push(name);
            }
        }

        let interface = host_interface(group);
        let entry = |table: io::Result<BTreeMap<IpAddr, Mac>>| table.ok()?.remove(&address);
        Ok(KnownMacs {
            address,
            routers,
            is_host_sending: entry(netlink::neighbours(&interface)).is_some(),
            host: entry(netlink::all_neighbours(&interface)),
            interface,
            redirect,
            agent,
        })
    }
}
