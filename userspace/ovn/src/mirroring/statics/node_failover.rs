//! A node that has another MAC on the wire than in its Node object, as after a failover of its bond.
//!
//! A frame that claims a node's address for another MAC changes nothing by itself: any host can send one. It
//! starts a [`Probe`], and the static bindings get the new MAC only if the present one does not answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Wanted, WantedBindings};
use crate::{base::time::Millis, ids::Mac};

/// The least time between a probe of an address and the probe for its next claim, ms.
const HOLD_OFF_MS: u64 = 2_000;
/// The most probes that run at the same time.
const MAX_PROBES: usize = 16;
/// About how long a probe without a result takes, ms.
const PROBE_MS: u64 = 600;
/// The pauses before a probe without a result is repeated, ms. A bond may announce a MAC before it
/// answers there.
const RETRIES_MS: [u64; 5] = [500, 1_000, 2_000, 4_000, 8_000];

/// A bridge, and a node's address on its network.
type Key = (Arc<str>, IpAddr);

/// A node address's MAC in its Node object, its MAC after a failover, and the schedule of its probes.
#[derive(Clone, Debug)]
struct Address {
    /// The MAC in the Node object.
    node: Mac,
    /// The MAC that the rows get instead of `node`; `None` if the address has not failed over.
    wire: Option<Mac>,
    /// Whether `wire` was taken from the static bindings of an earlier run, and no probe has ended since.
    is_inherited: bool,
    /// The last other MAC that has claimed the address, until a probe starts.
    claimant: Option<Mac>,
    /// The time of the last recorded claim, or of the Node object's change. Earlier claims are ignored.
    last_change: Option<Millis>,
    /// The earliest time at which a probe for a new claim may start.
    next_probe: Millis,
    /// When the claimant's probe starts.
    due: Option<Millis>,
    /// How many of [`RETRIES_MS`] the last claim has used.
    retries: usize,
}

impl Address {
    /// Schedules a probe at time `at` for `mac`, which has claimed the address. An earlier scheduled time is kept.
    fn queue(&mut self, key: Key, mac: Mac, at: Millis, waiting: &mut BTreeSet<(Millis, Key)>) {
        let due = self.due.map_or(at, |due| due.min(at));
        if let Some(former) = self.due.replace(due) {
            waiting.remove(&(former, key.clone()));
        }
        self.claimant = Some(mac);
        waiting.insert((due, key));
    }
}

/// The MACs to probe for one address, one after the other. The first that replies gets the address. So a claimant gets a
/// request only once it may win: its reply would put a forged MAC into the source's row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The bridge.
    pub bridge: Arc<str>,
    /// The node's address.
    pub ip: IpAddr,
    /// The MACs to probe, without duplicates: the Node object's, the one in the rows, and the
    /// claimant's.
    pub macs: Vec<Mac>,
    /// How many of `macs` held the address before the claim.
    pub(crate) holders: usize,
    claimant: Option<Mac>,
    started: Millis,
}

/// A node's address that answers at another MAC than its Node object has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The bridge.
    pub bridge: Arc<str>,
    /// The node's address.
    pub ip: IpAddr,
    /// The MAC in the Node object.
    pub node: Mac,
    /// The MAC that answers, and that the static bindings have.
    pub wire: Mac,
}

/// Tracks at which MAC each node with static bindings really answers, and schedules the probes. Its
/// size is bounded by the nodes' addresses.
#[derive(Clone, Debug, Default)]
pub struct Failovers {
    addresses: BTreeMap<Key, Address>,
    /// Addresses with a claimant, by when their probe may start.
    waiting: BTreeSet<(Millis, Key)>,
    probing: usize,
    /// New addresses whose existing rows [`inherit`](Self::inherit) has not checked yet.
    unchecked: BTreeSet<Key>,
}

impl Failovers {
    /// Watches the addresses in `wanted`, on the bridges for which `has_rows` is true. Returns
    /// `wanted` with the MAC that answers in place of the Node object's, for each address that has
    /// failed over.
    pub fn plan(
        &mut self,
        wanted: &WantedBindings,
        has_rows: impl Fn(&str) -> bool,
        now: Millis,
    ) -> WantedBindings {
        let mut former = std::mem::take(&mut self.addresses);
        let mut wanted = wanted.clone();
        for (bridge, bindings) in &mut wanted.bridges {
            if !has_rows(bridge) {
                continue;
            }
            for (ip, binding) in &mut bindings.bindings {
                let Wanted::Binding(mac) = binding else {
                    continue;
                };
                let key = (Arc::clone(bridge), *ip);
                if !former.contains_key(&key) {
                    self.unchecked.insert(key.clone());
                }
                let address = match former.remove(&key) {
                    Some(address) if address.node == *mac => address,
                    known => Address {
                        node: *mac,
                        wire: None,
                        is_inherited: false,
                        claimant: None,
                        // A Node object that changes is newer than all claims so far.
                        last_change: known.map(|_| now),
                        next_probe: now,
                        due: None,
                        retries: 0,
                    },
                };
                *mac = address.wire.unwrap_or(address.node);
                self.addresses.insert(key, address);
            }
        }

        let is_claimed = |key: &Key| {
            self.addresses
                .get(key)
                .is_some_and(|address| address.claimant.is_some())
        };
        self.waiting.retain(|(_, key)| is_claimed(key));
        self.unchecked
            .retain(|key| self.addresses.contains_key(key));
        wanted
    }

    /// Checks the existing rows of new addresses; call it once rows are known, and before any is
    /// written. `other_mac` returns the MAC of a row of ours that differs from the Node object's.
    /// Returns whether to plan again.
    ///
    /// An earlier run may have followed a failover, so such a MAC stays in the rows until a probe has ended.
    pub fn inherit(&mut self, other_mac: impl Fn(&str, IpAddr, Mac) -> Option<Mac>) -> bool {
        let mut is_changed = false;
        for key in std::mem::take(&mut self.unchecked) {
            let address = self.addresses.get_mut(&key);
            if let Some(address) = address.filter(|address| address.wire.is_none())
                && let Some(mac) = other_mac(&key.0, key.1, address.node)
            {
                address.wire = Some(mac);
                address.is_inherited = true;
                let claimant = address.claimant.unwrap_or(mac);
                address.queue(key, claimant, address.next_probe, &mut self.waiting);
                is_changed = true;
            }
        }
        is_changed
    }

    /// The MAC that the static bindings of an address have, if it is watched.
    #[doc(hidden)]
    #[must_use]
    pub fn mac(&self, bridge: &Arc<str>, ip: IpAddr) -> Option<Mac> {
        let address = self.addresses.get(&(Arc::clone(bridge), ip))?;
        Some(address.wire.unwrap_or(address.node))
    }

    /// The addresses that are watched, with their bridges.
    pub fn addresses(&self) -> impl Iterator<Item = &(Arc<str>, IpAddr)> {
        self.addresses.keys()
    }

    /// Records that a frame, received at time `at`, has claimed `ip` for `mac`. Schedules a probe if the address is
    /// watched and its rows have another MAC.
    ///
    /// Ignores a multicast or zero `mac`, and a frame from before the last recorded claim or change of the Node object's MAC.
    pub fn claim(&mut self, bridge: &Arc<str>, ip: IpAddr, mac: Mac, at: Millis) {
        let key = (Arc::clone(bridge), ip);
        let Some(address) = self.addresses.get_mut(&key) else {
            return;
        };
        let is_new = mac != address.wire.unwrap_or(address.node) && Some(at) > address.last_change;
        if is_new && !mac.is_multicast() && !mac.is_zero() {
            address.retries = 0;
            address.last_change = Some(at);
            address.queue(key, mac, address.next_probe, &mut self.waiting);
        }
    }

    /// When the next probe is due; `None` if none waits, or too many are running.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.probing >= MAX_PROBES {
            return None;
        }
        self.waiting.first().map(|(at, _)| *at)
    }

    /// Starts the next probe that is due. Pass its result to [`settle`](Self::settle).
    pub fn take_probe(&mut self, now: Millis) -> Option<Probe> {
        if self.next_deadline()? > now {
            return None;
        }
        let (_, key) = self.waiting.pop_first()?;
        let address = self.addresses.get_mut(&key)?;
        let mut macs: Vec<_> = std::iter::once(address.node).chain(address.wire).collect();
        let holders = macs.len();
        let claimant = address.claimant.take();
        macs.extend(claimant.filter(|mac| !macs.contains(mac)));
        address.due = None;
        address.next_probe = now.after(HOLD_OFF_MS);
        self.probing += 1;
        let (bridge, ip) = key;
        Some(Probe {
            bridge,
            ip,
            macs,
            holders,
            claimant,
            started: now,
        })
    }

    /// Records the result of a probe: the MAC that has won, if any. Returns whether the rows need
    /// another MAC, so that the caller must plan again.
    ///
    /// If no MAC has answered, the probe is repeated with a backoff, five times at most.
    pub fn settle(&mut self, probe: &Probe, winner: Option<Mac>) -> bool {
        self.probing = self.probing.saturating_sub(1);
        let key = (Arc::clone(&probe.bridge), probe.ip);
        let address = self.addresses.get_mut(&key);
        // The Node object may have changed meanwhile.
        let address = address.filter(|address| probe.macs.first() == Some(&address.node));
        let Some(address) = address else {
            return false;
        };

        let is_inherited = std::mem::take(&mut address.is_inherited);
        let Some(winner) = winner else {
            // A newer claim has a probe of its own.
            if address.claimant.is_none()
                && let Some(mac) = probe.claimant
                && let Some(pause) = RETRIES_MS.get(address.retries)
            {
                let ended = probe.started.after(PROBE_MS);
                address.retries += 1;
                address.queue(key, mac, ended.after(*pause), &mut self.waiting);
            }
            // Without a reply, the Node object's MAC replaces the one inherited from an earlier
            // run's rows.
            return is_inherited && address.wire.take().is_some();
        };

        // The winner's reply may have counted as a claim, which needs no further probe.
        if address.claimant.take_if(|mac| *mac == winner).is_some()
            && let Some(due) = address.due.take()
        {
            self.waiting.remove(&(due, key));
        }
        let wire = if winner == address.node {
            None
        } else {
            Some(winner)
        };
        std::mem::replace(&mut address.wire, wire) != wire
    }

    /// The addresses for which a probe has found another MAC than their Node object's.
    pub fn active(&self) -> impl Iterator<Item = Failover> {
        self.addresses.iter().filter_map(|((bridge, ip), address)| {
            if address.is_inherited {
                return None;
            }
            Some(Failover {
                bridge: Arc::clone(bridge),
                ip: *ip,
                node: address.node,
                wire: address.wire?,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::statics::tests::{MAC_A, MAC_B, binding, known};

    const IP: &str = "172.18.0.4";
    const FORGED: Mac = Mac([2, 0, 0, 0, 0, 0x66]);

    /// The MAC that the rows get, with this one in the Node object.
    fn planned(failovers: &mut Failovers, node: Mac, now: u64) -> Wanted {
        let wanted = failovers.plan(&known([binding(IP, node)]), |_| true, Millis(now));
        wanted.bridges["breth0"].bindings[&IP.parse().unwrap()]
    }

    /// Claims the address, and runs the probe that is due on a wire with these MACs. Returns the probed MACs.
    fn claim(failovers: &mut Failovers, mac: Mac, now: u64, alive: &[Mac]) -> Vec<Mac> {
        failovers.claim(&"breth0".into(), IP.parse().unwrap(), mac, Millis(now));
        run(failovers, now, alive)
    }

    /// Runs the probe that is due, which the MACs in `alive` answer. Returns the probed MACs.
    fn run(failovers: &mut Failovers, now: u64, alive: &[Mac]) -> Vec<Mac> {
        let Some(probe) = failovers.take_probe(Millis(now)) else {
            return Vec::new();
        };
        let winner = probe.macs.iter().position(|mac| alive.contains(mac));
        failovers.settle(&probe, winner.map(|at| probe.macs[at]));
        probe.macs[..=winner.unwrap_or(probe.macs.len() - 1)].to_vec()
    }

    fn started() -> Failovers {
        let mut failovers = Failovers::default();
        planned(&mut failovers, MAC_A, 0);
        failovers
    }

    #[test]
    fn the_winners_reply_starts_no_second_probe() {
        let mut failovers = started();
        let bridge = "breth0".into();
        let ip = IP.parse().unwrap();
        failovers.claim(&bridge, ip, MAC_B, Millis(1));
        let probe = failovers.take_probe(Millis(1)).unwrap();
        failovers.claim(&bridge, ip, MAC_B, Millis(130));
        failovers.settle(&probe, Some(MAC_B));
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn a_claim_that_is_reported_after_the_probe_of_another_mac_gets_its_own_probe() {
        let mut failovers = started();
        claim(&mut failovers, FORGED, 1, &[]);
        assert!(!run(&mut failovers, 1_101, &[MAC_B]).is_empty());
        // The monitor reads a unicast reply only some time after its arrival.
        failovers.claim(&"breth0".into(), IP.parse().unwrap(), MAC_B, Millis(700));
        run(&mut failovers, 3_101, &[MAC_B]);
        assert_eq!(
            planned(&mut failovers, MAC_A, 3_101),
            Wanted::Binding(MAC_B)
        );
    }

    #[test]
    fn a_forger_costs_a_live_node_one_request_in_two_seconds() {
        let mut failovers = started();
        let sent = (1..10_000).flat_map(|now| claim(&mut failovers, FORGED, now, &[MAC_A, FORGED]));
        assert_eq!(sent.collect::<Vec<_>>(), [MAC_A; 5]);
        assert_eq!(
            planned(&mut failovers, MAC_A, 10_000),
            Wanted::Binding(MAC_A)
        );
        assert_eq!(failovers.active().count(), 0);
    }

    #[test]
    fn rows_follow_a_mac_that_answers_in_place_of_a_silent_one_and_go_back() {
        let mut failovers = started();
        assert_eq!(claim(&mut failovers, MAC_B, 1, &[MAC_B]), [MAC_A, MAC_B]);
        assert_eq!(planned(&mut failovers, MAC_A, 1), Wanted::Binding(MAC_B));
        assert_eq!(failovers.active().count(), 1);

        let sent = claim(&mut failovers, FORGED, 3_000, &[MAC_B, FORGED]);
        assert!(!sent.contains(&FORGED), "{sent:?}");
        assert_eq!(
            planned(&mut failovers, MAC_A, 3_000),
            Wanted::Binding(MAC_B)
        );

        claim(&mut failovers, MAC_A, 6_000, &[MAC_A, MAC_B]);
        assert_eq!(
            planned(&mut failovers, MAC_A, 6_000),
            Wanted::Binding(MAC_A)
        );
    }

    #[test]
    fn a_claimant_that_does_not_answer_gets_nothing_and_is_probed_five_more_times() {
        let mut failovers = started();
        assert_eq!(claim(&mut failovers, MAC_B, 1, &[]).len(), 2);
        let retries = (2..60_000).filter(|now| !run(&mut failovers, *now, &[]).is_empty());
        assert_eq!(
            retries.collect::<Vec<_>>(),
            [1_101, 2_701, 5_301, 9_901, 18_501]
        );
        assert_eq!(
            planned(&mut failovers, MAC_A, 60_000),
            Wanted::Binding(MAC_A)
        );
        // The neighbour table shows the same frame at each reading.
        failovers.claim(&"breth0".into(), IP.parse().unwrap(), MAC_B, Millis(1));
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn rows_follow_a_mac_that_answers_only_some_time_after_its_announcement() {
        let mut failovers = started();
        claim(&mut failovers, MAC_B, 1, &[]);
        run(&mut failovers, 1_101, &[MAC_B]);
        assert_eq!(
            planned(&mut failovers, MAC_A, 1_101),
            Wanted::Binding(MAC_B)
        );
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn a_new_claim_does_not_wait_for_the_backoff_of_an_earlier_one() {
        let mut failovers = started();
        claim(&mut failovers, FORGED, 1, &[]);
        for now in 2..12_000 {
            run(&mut failovers, now, &[]);
        }
        claim(&mut failovers, MAC_B, 12_000, &[MAC_B]);
        assert_eq!(
            planned(&mut failovers, MAC_A, 12_000),
            Wanted::Binding(MAC_B)
        );
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn inherited_rows_keep_their_mac_until_a_probe_has_decided() {
        for (alive, mac, issues) in [
            (&[MAC_B][..], MAC_B, 1),
            (&[MAC_A, MAC_B], MAC_A, 0),
            (&[], MAC_A, 0),
        ] {
            let mut failovers = started();
            assert!(failovers.inherit(|_, _, _| Some(MAC_B)));
            assert_eq!(planned(&mut failovers, MAC_A, 1), Wanted::Binding(MAC_B));
            assert_eq!(failovers.active().count(), 0);
            run(&mut failovers, 1, alive);
            assert_eq!(planned(&mut failovers, MAC_A, 2), Wanted::Binding(mac));
            assert_eq!(failovers.active().count(), issues);
            assert_eq!(failovers.next_deadline().is_some(), alive.is_empty());
        }
    }

    #[test]
    fn rows_are_not_inherited_when_a_node_object_changes() {
        let mut failovers = started();
        assert!(!failovers.inherit(|_, _, _| None));
        planned(&mut failovers, MAC_B, 1);
        assert!(!failovers.inherit(|_, _, _| Some(MAC_A)));
    }

    #[test]
    fn a_node_object_that_changes_goes_before_all_earlier_claims() {
        let mut failovers = started();
        claim(&mut failovers, MAC_B, 1, &[MAC_B]);
        assert_eq!(
            planned(&mut failovers, FORGED, 5_000),
            Wanted::Binding(FORGED)
        );
        assert_eq!(claim(&mut failovers, MAC_B, 5_000, &[MAC_B]), []);
    }

    #[test]
    fn claims_to_many_addresses_start_few_probes_at_a_time() {
        let bindings = (1..=200).map(|host| binding(&format!("172.18.1.{host}"), MAC_A));
        let mut failovers = Failovers::default();
        failovers.plan(&known(bindings), |_| true, Millis(0));
        for (bridge, ip) in failovers.addresses().cloned().collect::<Vec<_>>() {
            failovers.claim(&bridge, ip, FORGED, Millis(1));
        }
        let probes = std::iter::from_fn(|| failovers.take_probe(Millis(1)));
        assert_eq!(probes.count(), MAX_PROBES);
    }
}
