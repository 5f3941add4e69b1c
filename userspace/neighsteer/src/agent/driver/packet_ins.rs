//! Joins packet-ins with what the mirrors know.

use std::{collections::BTreeSet, net::IpAddr};

use super::Driver;
use crate::{
    agent::bindings::packet_ins::{Answer, Asked, Claims, News},
    frames::Neighbour,
    ids::Mac,
    topology::BridgeGroup,
};

impl Driver {
    pub(super) fn packet_ins(&mut self, news: News) {
        match news {
            News::Heard(..) => self.carry_out(),
            News::Asked(bridge, asked) => self.requests(&bridge, &asked),
            News::Claimed(bridge, claims) => {
                if let Some(nodes) = &mut self.nodes {
                    for (ip, (mac, _)) in &claims {
                        nodes.probes.claim(&bridge, *ip, *mac);
                    }
                }
                self.claims(&bridge, claims);
            }
        }
    }

    /// Followers have sent ARP requests or NS.
    fn requests(&mut self, bridge: &str, asked: &Asked) {
        let (Some(mirrors), Some(group)) = (&mut self.mirrors, self.model.topology().group(bridge))
        else {
            return;
        };
        for router in &group.followers {
            for question in asked.get(&router.ofport).into_iter().flatten() {
                let mac = mirrors.ask(bridge, &router.external_port, *question);
                let ip = question.ip;
                // A next hop that is down is not a tenant's fault.
                if self.config.limit_scans && !question.is_probe && !group.on_link.is_next_hop(ip) {
                    self.scans.scanners.ask(&router.name, ip);
                }
                if let Some(frame) = mac.and_then(|mac| reply(group, ip, mac)) {
                    let to = router.ofport;
                    self.questions.answer(bridge, Answer { to, ip, frame });
                }
            }
        }
    }

    /// Forwards the frames that would have corrected a follower's row without steering, and that the source ignores.
    fn claims(&self, bridge: &str, claims: Claims) {
        let mirror = self.mirrors.as_ref().and_then(|it| it.of_bridge(bridge));
        let (Some(mirror), Some(group)) = (mirror, self.model.topology().group(bridge)) else {
            return;
        };
        for (ip, (mac, frame)) in claims {
            let wrong: BTreeSet<_> = mirror.contradicted(ip, mac).collect();
            if !wrong.is_empty() {
                let routers = group.followers.iter();
                let routers = routers.filter(|it| wrong.contains(&it.external_port));
                let ports = routers.map(|it| it.ofport).collect();
                self.questions.forward(bridge, ports, frame);
            }
        }
    }

    /// The same for frames that made no packet-in: those of a broadcast storm, and those from before the agent's start.
    /// The eBPF program has counted them, so followers get a reply with the last MAC that it saw.
    pub(super) fn forward_missed_claims(&self) {
        let Some(mirrors) = &self.mirrors else { return };
        let now = mirrors.now();
        for group in &self.model.topology().groups {
            let mirror = mirrors.of_bridge(&group.bridge);
            let unknown = mirror.into_iter().flat_map(|it| it.unknown_to_source());
            let claims = unknown.filter_map(|(ip, stamped)| {
                let (mac, at) = self
                    .neighbours
                    .claims(group, ip)
                    .max_by_key(|(_, at)| *at)?;
                // A later row may come of a frame on a port that no program counts.
                let mac = (now.wall_ms_of(at) > stamped).then_some(mac)?;
                Some((ip, (mac, reply(group, ip, mac)?.into())))
            });
            self.claims(&group.bridge, claims.collect());
        }
    }

    /// A reply has reached a source. Followers that still wait for it get one in its place.
    pub(super) fn offer_resolved(&mut self) {
        let resolved = self.mirrors.iter_mut().flat_map(|it| it.take_resolved());
        for (bridge, ip, mac) in resolved {
            let group = self.model.topology().group(&bridge);
            if let Some(frame) = group.and_then(|group| reply(group, ip, mac)) {
                self.questions.resolved(&bridge, ip, frame.into());
            }
        }
    }
}

/// The reply that a neighbour with this MAC sends.
fn reply(group: &BridgeGroup, ip: IpAddr, mac: Mac) -> Option<Vec<u8>> {
    Neighbour::answer(group, ip, mac).to_frame().ok()
}
