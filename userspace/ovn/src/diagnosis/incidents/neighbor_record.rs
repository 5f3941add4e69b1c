//! What is known of one neighbour, with each kind of evidence apart, as `neighbors` and `why` get it from the agent.

use std::{collections::BTreeSet, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{Inspection, Listed};
use crate::{
    diagnosis::evidence::{Answers, BindingIndex, Destinations, VlanAddress},
    ids::Mac,
};

/// The evidence about a neighbour. An announcement shows that a host wants the address, and a reply that something
/// answers for it; only an answer to a packet shows that traffic works.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// When a host last sent a gratuitous ARP or unsolicited NA for the address, in ms since the epoch.
    pub announced_ms: Option<i64>,
    /// When a host last sent this node an ARP reply or NA for the address, in ms since the epoch.
    pub replied_ms: Option<i64>,
    /// When a TCP SYN or echo request to the address, or through it, last got an answer, in ms since the epoch.
    pub answered_ms: Option<i64>,
    /// The number of TCP SYNs and echo requests to the address since its last packet; 0 if a firewall may explain them.
    pub unanswered_packets: u64,
    /// The MACs that routers send to.
    pub sent_to: BTreeSet<Mac>,
    /// The MACs in the ARP replies and NAs.
    pub replied_from: BTreeSet<Mac>,
    /// The MACs that the answers to TCP SYNs and echo requests have come from.
    pub answered_from: BTreeSet<Mac>,
    /// The MACs that serve the address together; empty if there is only one.
    pub shared_by: BTreeSet<Mac>,
    /// The MACs with which a row is not known to be old; empty while the address is disputed.
    pub current: BTreeSet<Mac>,
    /// The MACs that reply to one request; empty unless the address is a duplicate.
    pub duplicates: BTreeSet<Mac>,
}

impl Inspection<'_> {
    /// Like [`list`](Self::list), with each neighbour's record.
    #[doc(hidden)]
    #[must_use]
    pub fn records(&self, destinations: &Destinations) -> Vec<(Listed, Record)> {
        let answers = destinations.answers(self.gateway);
        let rows = self.bindings.map(super::Bindings::index);
        let with_record = |listed: Listed| {
            let record = self.record(listed.vlan, listed.address, rows.as_ref(), &answers);
            (listed, record)
        };
        self.list().into_iter().map(with_record).collect()
    }

    fn record(
        &self,
        vlan: u16,
        address: IpAddr,
        rows: Option<&BindingIndex<'_>>,
        answers: &Answers,
    ) -> Record {
        let (now, mut record) = (self.now, Record::default());
        if vlan == self.gateway.vlan() {
            let rows = rows.into_iter().flat_map(|rows| rows.macs(address));
            record.sent_to = rows.map(|(_, mac)| mac).collect();
            let attempts = self.attempts.iter();
            let attempts = attempts.filter(|attempts| attempts.address == address);
            record.unanswered_packets = attempts.map(|attempts| attempts.count).max().unwrap_or(0);
            let next_hop_macs = record
                .sent_to
                .iter()
                .copied()
                .filter(|_| self.is_next_hop(address));
            for answer in answers.of(address, next_hop_macs) {
                record.answered_ms = record.answered_ms.max(Some(now.wall_ms_of(answer.last)));
                record.answered_from.extend(&answer.from);
            }
        }
        let Some(neighbour) = self.evidence.book.get(VlanAddress { vlan, address }) else {
            return record;
        };
        for claim in neighbour.claims.iter().filter(|claim| claim.port.is_some()) {
            let [announced, replied] = [claim.last_announcement(), claim.last_answer]
                .map(|at| at.map(|at| now.wall_ms_of(at)));
            record.announced_ms = record.announced_ms.max(announced);
            record.replied_ms = record.replied_ms.max(replied);
            record.replied_from.extend(replied.map(|_| claim.mac));
        }
        if neighbour.is_duplicate(now.at) {
            record.duplicates = neighbour.duplicates();
        } else if !neighbour.is_disputed(now.at) {
            record.shared_by = neighbour.same_host_macs(now.at);
            record.current = neighbour.current_macs(now.at);
        }
        record
    }
}
