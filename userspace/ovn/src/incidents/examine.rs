//! What is wrong on a bridge's external network.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Cause, Diagnosis, Forwarding, NeighborTable, Neighbour, VlanAddress};
use crate::{
    ids::Mac,
    mirror::{Mirror, Moving, Skip},
    statics::{BridgeBindings, Wanted},
    text::names,
    time::Now,
    topology::BridgeGroup,
};

/// Routers have so long to follow a neighbour that gets another MAC, ms.
const FOLLOW_MS: u64 = 5_000;
/// Claims so close to each other have no order, ms.
const SAME_MS: u64 = 1_000;
/// A neighbour that has not answered for so long does not, ms.
const ANSWER_MS: u64 = 3_000;
/// A claim of the node's own address counts for so long, ms.
const CLAIM_MS: u64 = 10_000;
/// More issues with one cause are one incident.
const MANY: usize = 8;
/// What the host's kernel is called.
const HOST: &str = "the host";

/// What is known of one bridge.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    /// Its gateway routers.
    pub group: &'a BridgeGroup,
    /// What hosts say.
    pub book: &'a NeighborTable,
    /// What the routers believe, and ask for; `None` where nothing is mirrored.
    pub mirror: Option<&'a Mirror>,
    /// The external ports of the gateway routers that a frame for all of them misses, since Open vSwitch gives up
    /// on the way.
    pub missed: &'a [Arc<str>],
    /// The bridge's forwarding table.
    pub forwarding: &'a Forwarding,
    /// What the host's kernel believes.
    pub host: &'a BTreeMap<IpAddr, Mac>,
    /// What the Node objects say; `None` where they are not known.
    pub nodes: Option<&'a BridgeBindings>,
}

impl Evidence<'_> {
    /// The MAC that a Node object has for an address.
    pub(super) fn node_mac(&self, address: IpAddr) -> Option<Mac> {
        match self.nodes?.bindings.get(&address)? {
            Wanted::Binding(mac) => Some(*mac),
            Wanted::Keep => None,
        }
    }

    /// The network of a gateway router, by its external port.
    #[must_use]
    pub fn network(&self, port: &str) -> Arc<str> {
        let mut routers = self.group.routers();
        match routers.find(|router| *router.external_port == *port) {
            Some(router) => match &router.network {
                Some(network) => format!("network {network}").into(),
                None => "the default network".into(),
            },
            None => port.into(),
        }
    }
}

/// Everything that is wrong on a bridge at this moment.
#[must_use]
pub fn examine(evidence: Evidence<'_>, now: Now) -> Vec<Diagnosis> {
    let mut found = Vec::from_iter(evidence.flood());
    found.extend(evidence.fan_out());
    evidence.forwarding(&mut found);
    evidence.addresses(&mut found, now);
    evidence.questions(&mut found, now);
    found.extend(evidence.mirror_full());
    found.sort_by_key(|issue| issue.cause);
    // A next hop concerns all pods that leave by it: nothing hides it.
    let is_vital = |issue: &Diagnosis| {
        let address = issue.subject.parse();
        address.is_ok_and(|address| evidence.group.on_link.is_next_hop(address))
    };
    let (mut vital, others): (Vec<_>, Vec<_>) = found.into_iter().partition(is_vital);
    let by_cause = others.chunk_by(|one, other| one.cause == other.cause);
    vital.extend(by_cause.flat_map(merged));
    vital
}

/// Many issues of one cause are one: hosts that forge addresses, or a switch that is down, would fill the log.
fn merged(issues: &[Diagnosis]) -> Vec<Diagnosis> {
    let [first, ..] = issues else {
        return Vec::new();
    };
    if issues.len() <= MANY {
        return issues.to_vec();
    }
    let count = issues.len();
    let subjects = names(issues.iter().map(|issue| &issue.subject));
    vec![Diagnosis {
        subject: "many".to_owned(),
        what: format!(
            "{count} at the same time: {subjects}. The first: {}",
            first.what
        ),
        ..first.clone()
    }]
}

impl Evidence<'_> {
    pub(super) fn issue(&self, cause: Cause, subject: impl ToString) -> Diagnosis {
        Diagnosis {
            cause,
            bridge: Some(Arc::clone(&self.group.bridge)),
            subject: subject.to_string(),
            what: String::new(),
            effect: String::new(),
            advice: String::new(),
        }
    }

    /// What is known of an address on the group's own network.
    fn neighbour(&self, address: IpAddr) -> Option<&Neighbour> {
        let vlan = self.group.gateway_vlan.unwrap_or_default();
        self.book.get(VlanAddress { vlan, address })
    }

    fn addresses(&self, found: &mut Vec<Diagnosis>, now: Now) {
        let Evidence { group, book, .. } = self;
        let vlan = group.gateway_vlan.unwrap_or_default();
        for (place, neighbour) in book.neighbours().filter(|(place, _)| place.vlan == vlan) {
            if group.node_addresses.contains(&place.address) {
                found.extend(self.taken(place, neighbour, now));
            } else if group.on_link.is_masquerade(place.address) {
                // OVN 26.03 sends a UDN's probes from this address, on every node.
            } else if neighbour.is_disputed(now.at) {
                let macs: BTreeSet<Mac> = neighbour.claims.iter().map(|it| it.mac).collect();
                found.push(self.disputed(place.address, macs));
            } else {
                found.extend(self.old_mac(place, neighbour, now));
            }
        }
        // Where no program counts, the source's row tells.
        let moving = self.mirror.map(|mirror| mirror.moving(now));
        for Moving { ip, macs, .. } in moving.unwrap_or_default() {
            if self.neighbour(ip).is_none() {
                found.push(self.disputed(ip, macs));
            }
        }
    }

    /// Another host claims an address of this node.
    fn taken(&self, place: &VlanAddress, neighbour: &Neighbour, now: Now) -> Option<Diagnosis> {
        let own = self.group.bridge_mac;
        let mut claims = neighbour.claims.iter();
        let other = claims.find(|it| it.mac != own && now.at.since(it.last) < CLAIM_MS)?;
        let (address, mac) = (place.address, other.mac);
        Some(Diagnosis {
            what: format!("{mac} claims {address}, which is this node's address ({own})"),
            effect:
                "hosts that believe it lose this node and all pods that leave it by this address"
                    .to_owned(),
            advice: format!("find the host with {mac} and take the address off it"),
            ..self.issue(Cause::NodeAddressTaken, address)
        })
    }

    /// Several hosts have one address.
    fn disputed(&self, address: IpAddr, macs: impl IntoIterator<Item = Mac>) -> Diagnosis {
        let macs = names(macs);
        let role = match self.group.on_link.is_next_hop(address) {
            true => ", the next hop of gateway routers",
            false => "",
        };
        Diagnosis {
            what: format!("{address}{role} is claimed in turn by {macs}"),
            effect: format!("traffic of pods to {address} goes now to one host, now to another"),
            advice: "give each host an address of its own; a host with several ports must answer by one of them (arp_ignore); a proxy that answers for another host counts as a host".to_owned(),
            ..self.issue(Cause::AddressDisputed, address)
        }
    }

    /// The neighbour moved, and routers have not followed.
    fn old_mac(&self, place: &VlanAddress, neighbour: &Neighbour, now: Now) -> Option<Diagnosis> {
        let first = neighbour.claims.first().map(|it| it.first);
        let since = neighbour.changed.or(first)?;
        if now.at.since(since) < FOLLOW_MS {
            return None;
        }
        // Open vSwitch and OVN drop frames from a multicast MAC: no router learns from them.
        let mut claims = neighbour.claims.iter();
        let holder = claims.find(|it| it.is_proxied || !it.mac.is_multicast())?;
        let address = place.address;
        let mac = holder.mac;
        // Of two hosts that claimed it at nearly the same time, either may be the last.
        let is_old = |other: Mac| {
            let claim = neighbour.claims.iter().find(|claim| claim.mac == other);
            other != mac && claim.is_none_or(|claim| holder.last.since(claim.last) >= SAME_MS)
        };
        let host = self.host.get(&address).copied();
        let beside = [(host, HOST), (self.node_mac(address), "its Node object")].into_iter();
        let beside = beside.filter_map(|(it, name)| Some((it?, name)));
        let beside: Vec<_> = beside.filter(|(it, _)| is_old(*it)).collect();
        let mirror = self.mirror;
        // The source hears ports that no program counts, too: what it learnt later counts more.
        let claimed_ms = now.wall_ms_of(holder.last);
        let learnt_ms = mirror.and_then(|mirror| mirror.source_learnt(address));
        if learnt_ms.is_some_and(|at| at > claimed_ms + 1_000) {
            return None;
        }
        let routers = mirror
            .iter()
            .flat_map(|mirror| mirror.macs_by_router(address));
        let routers: Vec<_> = routers.filter(|(_, it)| is_old(*it)).collect();
        let refused = mirror.and_then(|mirror| mirror.refuses(address, now));
        let (effect, advice) = match (routers.is_empty(), beside.first()) {
            (false, _) if refused == Some(Skip::BadMac) => (
                format!("their pods cannot reach {address} until these rows have aged"),
                "a MAC of all zeros or all ones is not mirrored: give the host another one".to_owned(),
            ),
            (false, _) => (
                format!("their pods cannot reach {address}"),
                "see `neighsteer status`: the mirror corrects such rows unless a database or the lock is missing".to_owned(),
            ),
            (true, Some((_, HOST))) => (
                format!("this node itself cannot reach {address}"),
                format!("`ip neigh del {address} dev {}` has the kernel ask anew", self.group.bridge),
            ),
            (true, Some(_)) => (
                format!("gateway routers with a static row send to {address} in vain"),
                "look at the annotation k8s.ovn.org/l3-gateway-config of that node: ovnkube-node writes it".to_owned(),
            ),
            (true, None) => return None,
        };
        let macs = routers.iter().map(|(_, mac)| *mac);
        let macs: BTreeSet<Mac> = macs.chain(beside.iter().map(|(mac, _)| *mac)).collect();
        let believers = routers.iter().map(|(port, _)| self.network(port));
        let believers = believers.chain(beside.iter().map(|(_, name)| (*name).into()));
        Some(Diagnosis {
            what: format!(
                "{address} is at {mac}. Still with {}: {}",
                names(macs),
                names(believers)
            ),
            effect,
            advice,
            ..self.issue(Cause::OldMac, address)
        })
    }

    /// What routers ask for and do not learn.
    fn questions(&self, found: &mut Vec<Diagnosis>, now: Now) {
        let Some(mirror) = self.mirror else {
            return;
        };
        let mut by_address = BTreeMap::<IpAddr, Vec<(Arc<str>, u64)>>::new();
        for (address, port, waited) in mirror.unanswered(now) {
            if waited >= ANSWER_MS {
                by_address.entry(address).or_default().push((port, waited));
            }
        }
        // What only one router asks for, by router.
        let mut alone = BTreeMap::<Arc<str>, Vec<IpAddr>>::new();
        for (address, asked) in &by_address {
            if let [(port, _)] = asked.as_slice() {
                alone.entry(Arc::clone(port)).or_default().push(*address);
            }
        }
        let excess = mirror.ignored_requests();
        alone.retain(|port, asked| asked.len() > MANY || excess.contains_key(port));
        found.extend(alone.iter().map(|(port, asked)| self.scan(port, asked)));
        for (address, asked) in by_address {
            let is_of_scan = matches!(&*asked, [(port, _)] if alone.contains_key(port));
            if !is_of_scan {
                let waited = asked.iter().map(|(_, waited)| *waited).max();
                let networks = names(asked.iter().map(|(port, _)| self.network(port)));
                found.push(self.unanswered(address, &networks, waited.unwrap_or_default(), now));
            }
        }
    }

    fn unanswered(&self, address: IpAddr, networks: &str, waited: u64, now: Now) -> Diagnosis {
        let known = self.neighbour(address);
        // Whether the neighbour has answered since the router asked.
        let cause = match known.and_then(|it| it.claims.first()?.last_answer) {
            Some(last) if now.at.since(last) + 1_000 < waited => Cause::AnswerLost,
            _ => Cause::NoAnswer,
        };
        let (what, advice) = match (cause, known.and_then(Neighbour::mac)) {
            (Cause::AnswerLost, Some(mac)) => (
                format!("{address} ({mac}) answers, but {networks} learn nothing from it"),
                format!("`neighsteer why NETWORK {address}` follows the answer"),
            ),
            (_, Some(mac)) => (
                format!("{address} does not answer any more; it was at {mac}. Asked by {networks}"),
                "look whether the host is up, and whether its switch port is in this network"
                    .to_owned(),
            ),
            (_, None) => (
                format!("no host answers for {address}. Asked by {networks}"),
                "look whether the address is right, and the host is up and in this network"
                    .to_owned(),
            ),
        };
        Diagnosis {
            what,
            effect: format!("their pods cannot reach {address}"),
            advice,
            ..self.issue(cause, address)
        }
    }

    /// A router asks for many neighbours in vain.
    fn scan(&self, port: &str, asked: &[IpAddr]) -> Diagnosis {
        let network = self.network(port);
        let count = asked.len();
        let addresses = names(asked);
        Diagnosis {
            what: format!(
                "pods of {network} ask for {count} neighbours that do not answer: {addresses}"
            ),
            effect:
                "first packets of this network are delayed or lost; where `rate-limit` is open too, also those of other networks to new neighbours"
                    .to_owned(),
            advice: "find the pod that scans the external network; an agent with --scan-limit gives its router a meter of its own".to_owned(),
            ..self.issue(Cause::Scan, port)
        }
    }
}
