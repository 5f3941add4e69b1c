//! Tells the operator which of an address's MACs serve it, that is, answer the node's IP traffic.
//! Only the neighbour table chooses a MAC.
//!
//! An ARP reply or NA only proves that a MAC is there: a former holder of the address may still
//! send it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;
use neighsteer_ovn::{
    base::time::Millis,
    model::{constants::BINDING_AGE_MS, gateway::known_macs::is_virtual_mac},
    neighbours::Traffic,
};

use super::Inspection;
use crate::evidence::{BindingIndex, Claim, IpTraffic, all_remote};

/// Unanswered packets that span less than this many ms may still get their answer.
const IN_FLIGHT_MS: u64 = 500;
/// A MAC is silent once its unanswered packets span this many ms, which is a second less a tick of
/// the eBPF program.
const SILENT_MS: u64 = 900;
/// Packets are still being sent if the last one is less than this many ms old.
const SENDING_MS: u64 = 1_900;
/// A loss must last this many ms for an incident.
const LOSS_MS: u64 = 5_000;
/// Packets that are less than this many ms apart count as simultaneous.
const RECENT_MS: u64 = 10_000;
/// Traffic that has stopped says nothing about a MAC after this many ms.
const VALID_MS: u64 = 60_000;

/// What the node's IP traffic shows about the MACs of one address.
#[derive(Debug, Default)]
pub(super) struct ServingMacs {
    /// The MACs in use whose traffic is answered.
    pub(super) serving: BTreeSet<Mac>,
    /// The MACs from which nothing comes back.
    pub(super) silent: BTreeMap<Mac, Traffic>,
    /// If no MAC serves: the one that did until the traffic went to a silent MAC.
    pub(super) previous: Option<Mac>,
}

impl ServingMacs {
    /// Returns the silent MACs that are losing packets now. One that has never answered is left
    /// out, because its host may answer from another MAC.
    pub(super) fn losing(&self, now: Millis) -> impl Iterator<Item = (Mac, &Traffic)> {
        let silent = self.silent.iter().map(|(mac, path)| (*mac, path));
        silent.filter(move |(_, path)| path.answers > 0 && is_losing(path, now))
    }

    /// Returns a clause that says which MAC serves, or nothing if the traffic does not tell.
    pub(super) fn clause(&self) -> String {
        let serving = match self.previous {
            Some(mac) => format!("; {mac} served this node's traffic until the MAC changed"),
            None if self.serving.is_empty() => return String::new(),
            None => format!(
                "; this node's traffic is served by {}",
                names(&self.serving)
            ),
        };
        if self.silent.is_empty() {
            return serving;
        }
        format!(
            "{serving}, and nothing comes back from {}",
            names(self.silent.keys())
        )
    }
}

/// Returns the time from a path's first unanswered packet to its last, in ms.
pub(super) fn silence_ms(path: &Traffic) -> u64 {
    path.silent_since
        .map_or(0, |since| path.sent_at.since(since))
}

const fn is_sending(path: &Traffic, now: Millis) -> bool {
    now.since(path.sent_at) < SENDING_MS
}

fn is_losing(path: &Traffic, now: Millis) -> bool {
    silence_ms(path) >= LOSS_MS && is_sending(path, now)
}

/// Returns when a packet on the path was last answered, unless later ones were not.
fn last_answered(path: &Traffic) -> Option<Millis> {
    let answered_at = path
        .answered_at
        .filter(|_| silence_ms(path) < IN_FLIGHT_MS)?;
    Some(answered_at.min(path.sent_at))
}

impl Inspection<'_> {
    /// Compares the traffic to all MACs that claim `address`, or that the node has for it.
    pub(super) fn serving_macs(
        &self,
        address: IpAddr,
        rows: Option<&BindingIndex<'_>>,
        traffic: &IpTraffic<'_>,
    ) -> ServingMacs {
        let now = self.now.at;
        let in_use = self.macs_in_use(address, rows);
        // Hosts can forge many addresses, and each path takes a system call.
        if in_use.is_empty() {
            return ServingMacs::default();
        }
        let mut macs = in_use.clone();
        macs.extend(self.claims(address).map(|claim| claim.mac));
        macs.retain(|mac| !self.own_addresses.is_own_mac(*mac));

        // A gateway without an upstream still answers pings to itself, so routed packets decide.
        let routed = self.is_next_hop(address).then(|| all_remote(address));
        let recent_paths = routed.into_iter().chain([address]).find_map(|destination| {
            let paths: BTreeMap<_, _> = macs
                .iter()
                .filter_map(|&mac| Some((mac, traffic.on((destination, mac))?)))
                .collect();
            let last_sent = paths.values().map(|path| path.sent_at).max()?;
            (now.since(last_sent) < VALID_MS).then_some((destination, paths, last_sent))
        });
        let mut result = ServingMacs::default();
        let Some((destination, paths, last_sent)) = recent_paths else {
            return result;
        };

        for (&mac, path) in &paths {
            // Traffic that has stopped is judged as it was at its last packet.
            if path.is_answered(last_sent) && (in_use.contains(&mac) || is_sending(path, now)) {
                result.serving.insert(mac);
            }
        }
        for (&mac, path) in &paths {
            if silence_ms(path) < SILENT_MS || now.since(path.sent_at) >= BINDING_AGE_MS {
                continue;
            }
            // An answer from a serving MAC may be for a packet that another router sent to it.
            let has_indirect_answer =
                traffic
                    .indirect_answer((destination, mac))
                    .is_some_and(|(at, sender)| {
                        path.sent_at.since(at) < VALID_MS && !result.serving.contains(&sender)
                    });
            let may_only_receive =
                path.answers == 0 && (is_virtual_mac(mac) || self.shares_address(address, mac));
            if !has_indirect_answer && !may_only_receive {
                result.silent.insert(mac, *path);
            }
        }

        let mut silent = result.silent.iter();
        if result.serving.is_empty()
            && let Some((&mac, _)) = silent.find(|(_, path)| path.sent_at == last_sent)
        {
            result.previous = self.previous_mac(address, mac, &paths);
        }
        result
    }

    /// Returns the MAC that served `address` until its traffic went to `silent_mac`.
    fn previous_mac(
        &self,
        address: IpAddr,
        silent_mac: Mac,
        paths: &BTreeMap<Mac, Traffic>,
    ) -> Option<Mac> {
        let silent = paths.get(&silent_mac)?;
        let (&mac, path) = paths
            .iter()
            .filter(|(mac, _)| **mac != silent_mac)
            .max_by_key(|(_, path)| path.sent_at)?;
        let is_broken_by_change = silent.answered_at < Some(path.sent_at)
            && silent.silent_since?.since(path.sent_at) < BINDING_AGE_MS;
        // No answer comes from a virtual MAC. Lost SYNs and pings that used to work tell instead.
        let has_served_indirectly = || {
            path.answers == 0
                && self
                    .lost_attempts(address, silent_mac)
                    .any(|attempts| attempts.first.since(path.sent_at) < RECENT_MS)
        };
        (is_broken_by_change && (last_answered(path).is_some() || has_served_indirectly()))
            .then_some(mac)
    }

    /// Whether a next hop has forwarded the node's last packets to `mac`, or any after `since`.
    pub(super) fn is_forwarding(
        &self,
        (hop, mac): (IpAddr, Mac),
        since: Millis,
        traffic: &IpTraffic<'_>,
    ) -> bool {
        let routed = (all_remote(hop), mac);
        let answered_at = traffic.on(routed).as_ref().and_then(last_answered);
        let indirect_at = traffic.indirect_answer(routed).map(|(at, _)| at);
        let loses_direct_packets = traffic
            .on((hop, mac))
            .is_some_and(|path| path.sent_at > since && silence_ms(&path) >= IN_FLIGHT_MS);
        answered_at
            .max(indirect_at)
            .is_some_and(|at| at > since && self.now.at.since(at) < RECENT_MS)
            || (answered_at.is_some_and(|at| since.since(at) < RECENT_MS) && !loses_direct_packets)
    }

    /// Whether `address` is a next hop, and each MAC that the node has for it forwards.
    pub(super) fn all_macs_forward(
        &self,
        address: IpAddr,
        rows: Option<&BindingIndex<'_>>,
        traffic: &IpTraffic<'_>,
    ) -> bool {
        if !self.is_next_hop(address) {
            return false;
        }
        let in_use = self.macs_in_use(address, rows);
        let since = Millis(self.now.at.0.saturating_sub(RECENT_MS));
        !in_use.is_empty()
            && in_use
                .iter()
                .all(|mac| self.is_forwarding((address, *mac), since, traffic))
    }

    /// Whether two-way traffic for a neighbour, or through a next hop, went from `previous` straight
    /// to the path `silent`, and has been unanswered since.
    pub(super) fn has_lost_traffic(
        &self,
        (address, previous): (IpAddr, Mac),
        silent: &Traffic,
        traffic: &IpTraffic<'_>,
    ) -> bool {
        let now = self.now.at;
        let destination = if self.is_next_hop(address) {
            all_remote(address)
        } else {
            address
        };
        traffic
            .on((destination, previous))
            .zip(silent.silent_since)
            .is_some_and(|(before, silent_since)| {
                // With asymmetric routes, the answers still come from the previous MAC.
                before
                    .answered_at
                    .is_some_and(|at| now.since(at) >= LOSS_MS)
                    && silent_since.since(before.sent_at) < RECENT_MS
                    && is_losing(silent, now)
            })
    }

    /// Returns the MACs that the routers and the host have for `address`.
    fn macs_in_use(&self, address: IpAddr, rows: Option<&BindingIndex<'_>>) -> BTreeSet<Mac> {
        let row_macs = rows.into_iter().flat_map(|rows| rows.macs(address));
        let host_mac = self.evidence.kernel_neighbours.get(&address).copied();
        row_macs.map(|(_, mac)| mac).chain(host_mac).collect()
    }

    /// Returns the claims on `address`, newest first.
    pub(super) fn claims(&self, address: IpAddr) -> impl Iterator<Item = &Claim> {
        self.neighbour(address)
            .into_iter()
            .flat_map(|neighbour| &neighbour.claims)
    }

    /// Returns the MAC that has announced `address` last.
    pub(super) fn announced_mac(&self, address: IpAddr) -> Option<Mac> {
        let announcements = self
            .claims(address)
            .filter_map(|claim| Some((claim.last_announcement?, claim.mac)));
        announcements.max().map(|(_, mac)| mac)
    }

    /// Whether `mac` has sent an ARP reply or NA for `address` since it last answered a packet.
    pub(super) fn still_replies(&self, address: IpAddr, mac: Mac, path: &Traffic) -> bool {
        let is_late = |at| path.answered_at < Some(at);
        self.claims(address)
            .any(|claim| claim.mac == mac && claim.last_answer.is_some_and(is_late))
    }

    fn shares_address(&self, address: IpAddr, mac: Mac) -> bool {
        self.neighbour(address)
            .is_some_and(|neighbour| neighbour.same_host_macs(self.now.at).contains(&mac))
    }
}
