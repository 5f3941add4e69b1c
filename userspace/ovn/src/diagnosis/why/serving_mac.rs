//! Uses the agent's record of a neighbour's IP traffic, because a reply to the probe does not prove
//! that a MAC serves.

use std::net::IpAddr;

use super::{Check, Part, comma_separated};
use crate::{diagnosis::incidents::Record, ids::Mac};

/// The MACs that the routers and the host should have after a probe, if they reply.
#[derive(Clone, Debug, Default)]
pub struct MacsToKeep {
    /// The MACs for the routers, the best first.
    pub routers: Vec<Mac>,
    record: Record,
}

impl MacsToKeep {
    /// Ranks the MACs. `in_rows` has those of the routers, the most common first.
    #[must_use]
    pub fn new(in_rows: Vec<Mac>, host: Option<Mac>, record: Record) -> Self {
        let mut kept = Self {
            routers: Vec::new(),
            record,
        };
        let mut macs = in_rows;
        // In local gateway mode the host routes pod traffic, so it may be the only one with a MAC.
        let from_host = host.filter(|mac| macs.is_empty() || kept.serves(*mac));
        for mac in from_host.into_iter().chain(kept.record.previous) {
            if !macs.contains(&mac) {
                macs.push(mac);
            }
        }
        // OVN's meter can keep an announcement from most routers, but not from the host.
        macs.sort_by_key(|mac| (!kept.serves(*mac), Some(*mac) != host));
        kept.routers = macs;
        kept
    }

    /// Whether `mac` serves the node's traffic, or was the last to do so.
    #[must_use]
    pub fn serves(&self, mac: Mac) -> bool {
        self.record.serving.contains(&mac) || self.record.previous == Some(mac)
    }

    /// Returns the replier that the host should have, if it had `original` before the probe.
    #[must_use]
    pub fn for_host(&self, original: Mac, repliers: &[Mac]) -> Option<Mac> {
        let serving = self.routers.iter().copied().filter(|mac| self.serves(*mac));
        serving.chain([original]).find(|mac| repliers.contains(mac))
    }

    /// If `mac` is kept only because it used to serve, returns the replier that it takes the
    /// traffic from.
    #[must_use]
    pub fn overruled_by(&self, mac: Mac, repliers: &[Mac]) -> Option<Mac> {
        let mut silent = self
            .routers
            .iter()
            .copied()
            .filter(|other| self.record.silent.contains(other));
        silent.find(|other| {
            self.record.previous == Some(mac) && *other != mac && repliers.contains(other)
        })
    }

    /// Keeps only `overruled`, because the MAC that was tried in its place is silent too. Returns
    /// the note that says so.
    pub fn give_back(&mut self, tried: Mac, overruled: Mac) -> Check {
        self.routers = vec![overruled];
        self.record.previous = Some(overruled);
        Part::Probe.note(format!(
            "{tried} served this node's traffic until the MAC changed, but now answers no packets \
             either, so the probe has given the traffic back to {overruled}"
        ))
    }

    /// Builds the note for a probe that has ended with `mac` because that MAC serves.
    #[must_use]
    pub fn note(&self, mac: Mac) -> Option<Check> {
        let serves = if self.record.serving.contains(&mac) {
            "serves this node's traffic"
        } else if self.serves(mac) {
            "served this node's traffic until the MAC changed"
        } else {
            return None;
        };
        let silent = if self.record.silent.is_empty() {
            String::new()
        } else {
            format!(
                "; nothing comes back from {}",
                comma_separated(&self.record.silent)
            )
        };
        Some(Part::Probe.note(format!(
            "routers and the host keep the MAC of the last reply, so the probe's last request was \
             sent only to {mac}, which {serves}{silent}"
        )))
    }
}

/// Returns an unknown result if `mac` has replied for `ip`, but has never answered an IP packet.
#[must_use]
pub fn check_answers(ip: IpAddr, mac: Mac, record: &Record) -> Option<Check> {
    let has_answered = record.answered_ms.is_some() || !record.serving.is_empty();
    if has_answered || !record.never_answered.contains(&mac) {
        return None;
    }
    let protocol = if ip.is_ipv4() { "ARP" } else { "NDP" };
    Some(Part::Answer.unknown(
        format!(
            "{protocol} works, but this node has sent IP packets to {ip}, and the agent has seen \
             no packet come back from {mac}"
        ),
        "unless the traffic is one-way, check that host's firewall; keepalived drops packets for \
         its address with `vrrp_strict` or `no_accept`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
    const B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

    #[test]
    fn serving_mac_wins_over_the_majority_and_the_host() {
        let serving = Record {
            serving: [B].into(),
            ..Record::default()
        };
        let previous = Record {
            previous: Some(B),
            ..Record::default()
        };
        for (rows, host, record) in [
            (vec![A, B], A, &serving),
            (vec![A], B, &serving),
            (vec![A], A, &previous),
        ] {
            let kept = MacsToKeep::new(rows, Some(host), record.clone());
            assert_eq!(kept.routers, [B, A]);
            assert_eq!(kept.for_host(host, &[A, B]), Some(B));
            assert_ne!(kept.for_host(host, &[A]), Some(B));
        }
    }

    #[test]
    fn without_traffic_the_host_decides_only_between_routers() {
        let kept = |rows| MacsToKeep::new(rows, Some(B), Record::default());
        assert_eq!(kept(vec![A, B]).routers, [B, A]);
        assert_eq!(kept(vec![A]).routers, [A]);
        assert_eq!(kept(vec![A]).for_host(B, &[A, B]), Some(B));
        assert_eq!(kept(vec![]).routers, [B]);
    }
}
