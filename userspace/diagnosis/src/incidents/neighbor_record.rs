//! Builds the detailed per-neighbour records that the agent serves to the `neighbors` and `why`
//! commands. Each kind of evidence is reported separately.

use std::net::IpAddr;

use neighsteer_contract::neighbors::Record;

use super::{Inspection, Neighbor};
use crate::evidence::{Answers, BindingIndex, Destinations, DisputeKind, IpTraffic, VlanAddress};

impl Inspection<'_> {
    /// Like [`list`](Self::list), but also reports when, and from which MACs, each neighbour
    /// answered ARP, NDP, TCP SYNs and pings.
    #[must_use]
    pub fn records(&self, destinations: &Destinations, traffic: &IpTraffic<'_>) -> Vec<Neighbor> {
        let answers = destinations.answers(self.gateway);
        let rows = self.bindings.map(crate::evidence::Bindings::index);
        let with_record = |listed: Neighbor| {
            let record = self.record(
                listed.vlan,
                listed.address,
                rows.as_ref(),
                &answers,
                traffic,
            );
            Neighbor { record, ..listed }
        };
        self.list().into_iter().map(with_record).collect()
    }

    fn record(
        &self,
        vlan: u16,
        address: IpAddr,
        rows: Option<&BindingIndex<'_>>,
        answers: &Answers,
        traffic: &IpTraffic<'_>,
    ) -> Record {
        let now = self.now;
        let mut record = Record::default();
        if vlan == self.gateway.vlan() {
            let macs = self.serving_macs(address, rows, traffic);
            record.serving = macs.serving;
            record.silent = macs.silent.keys().copied().collect();
            let never_answered = macs.silent.iter().filter(|(_, path)| path.answers == 0);
            record.never_answered = never_answered.map(|(mac, _)| *mac).collect();
            record.previous = macs.previous;

            // The MACs that the routers send to, and how many packets went unanswered.
            let rows = rows.into_iter().flat_map(|rows| rows.macs(address));
            record.shared_lookup = self.shared_mac(address);
            record.sent_to = rows.map(|(_, mac)| mac).collect();
            record.sent_to.extend(record.shared_lookup);
            let attempts = self
                .attempts
                .iter()
                .filter(|attempts| attempts.address == address);
            record.unanswered_packets = attempts.map(|attempts| attempts.count).max().unwrap_or(0);

            // Answers to TCP SYNs and pings. For a next hop, include the answers that it forwarded
            // from other hosts.
            let mut next_hop_macs = Vec::new();
            if self.is_next_hop(address) {
                next_hop_macs.extend(record.sent_to.iter().copied());
            }
            for answer in answers.for_neighbour(address, next_hop_macs) {
                record.answered_ms = record.answered_ms.max(Some(now.wall_ms_of(answer.last)));
                record.answered_from.extend(&answer.from);
            }
        }

        // ARP and NDP replies and announcements. Claims without a port are this node's own.
        let Some(neighbour) = self.neighbour_table().get(VlanAddress { vlan, address }) else {
            return record;
        };
        for claim in neighbour.claims.iter().filter(|claim| claim.port.is_some()) {
            let announced = claim.last_announcement.map(|at| now.wall_ms_of(at));
            let replied = claim.last_answer.map(|at| now.wall_ms_of(at));
            record.announced_ms = record.announced_ms.max(announced);
            record.replied_ms = record.replied_ms.max(replied);
            if replied.is_some() {
                record.replied_from.insert(claim.mac);
            }
        }

        // Several MACs belong either to rival hosts or to one host with several interfaces.
        if let Some(dispute) = neighbour.dispute(now.at) {
            if dispute.kind == DisputeKind::TwoReplies {
                record.duplicates.clone_from(&dispute.macs);
            }
        } else {
            record.shared_by = neighbour.same_host_macs(now.at);
            record.current = neighbour.current_macs(now.at);
        }
        record
    }
}
