//! Joins packet-ins with what the mirrors know.

use std::{collections::BTreeSet, net::IpAddr};

use super::Driver;
use crate::{
    agent::questions::{Answer, Asked, Claims, News},
    audit::Neighbour,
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
