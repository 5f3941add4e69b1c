//! Passes packet-ins between the bridges' connections, the mirrors and [`relay`], which decides.

use super::Driver;
use crate::{
    agent::bindings::packet_ins::PacketInEvent,
    redirect::Announcement,
    relay::{self, Claims, RequestsByPort},
};

impl Driver {
    pub(super) fn packet_in_event(&mut self, event: PacketInEvent) {
        match event {
            PacketInEvent::Connected(..) => self.reconcile(),
            PacketInEvent::Requests(bridge, requests) => self.serve_requests(&bridge, &requests),
            PacketInEvent::Claims(bridge, announcements, claims) => {
                self.update_redirects(Some((&bridge, &announcements)));
                if let Some(nodes) = &mut self.nodes {
                    for (ip, (mac, _)) in &claims {
                        nodes.probes.claim(&bridge, *ip, *mac);
                    }
                }
                self.forward_claims(&bridge, claims);
                self.correct_source(&bridge, &announcements);
            }
        }
    }

    fn serve_requests(&mut self, bridge: &str, requests: &RequestsByPort) {
        if let Some(mirrors) = &mut self.mirrors
            && let Some(group) = self.model.topology().group(bridge)
        {
            let now = mirrors.now();
            let scanners = self.config.limit_scans.then_some(&mut self.scans.scanners);
            let offers = relay::serve_requests(
                group,
                requests,
                mirrors.of_bridge_mut(bridge),
                scanners,
                now,
            );
            self.packet_ins.offer(bridge, offers);
        }
    }

    fn forward_claims(&self, bridge: &str, claims: Claims) {
        let mirror = self.mirrors.as_ref().and_then(|it| it.of_bridge(bridge));
        if let Some((mirror, group)) = mirror.zip(self.model.topology().group(bridge)) {
            self.packet_ins
                .offer(bridge, relay::corrections(group, mirror, claims));
        }
    }

    fn correct_source(&mut self, bridge: &str, announcements: &[Announcement]) {
        if let Some(mirrors) = &self.mirrors
            && let Some(routers) =
                (self.model.topology().group(bridge)).zip(mirrors.of_bridge(bridge))
            && let Some(steering) = self.steering.borrow().get(bridge)
        {
            let (bypassed, now) = (&steering.bypassed, mirrors.now().at);
            let offers = (self.source_corrections).offers(routers, bypassed, announcements, now);
            self.packet_ins.offer(bridge, offers);
        }
    }

    /// Corrects a source once more if frames with different MACs have left it with the wrong one.
    pub(super) fn settle_source_corrections(&mut self) {
        let Some(mirrors) = &self.mirrors else { return };
        let topology = self.model.topology();
        let routers = |bridge: &str| topology.group(bridge).zip(mirrors.of_bridge(bridge));
        for (bridge, offer) in self.source_corrections.settle(routers, mirrors.now().at) {
            self.packet_ins.offer(&bridge, [offer]);
        }
    }

    /// Corrects followers by the announcements that the eBPF program has counted.
    pub(super) fn forward_missed_claims(&self) {
        let Some(mirrors) = &self.mirrors else { return };
        for group in &self.model.topology().groups {
            if let Some(mirror) = mirrors.of_bridge(&group.bridge) {
                let counted = |ip| self.neighbours.claims(group, ip);
                let claims = relay::missed_claims(group, mirror, counted, mirrors.now());
                self.forward_claims(&group.bridge, claims);
            }
        }
    }

    /// Offers what the sources have just learnt to the followers that still wait for it.
    pub(super) fn offer_resolved(&mut self) {
        let resolved = self.mirrors.iter_mut().flat_map(|it| it.take_resolved());
        for (bridge, ip, mac) in resolved {
            if let Some(group) = self.model.topology().group(&bridge) {
                self.packet_ins
                    .offer(&bridge, relay::resolved(group, ip, mac));
            }
        }
    }
}
