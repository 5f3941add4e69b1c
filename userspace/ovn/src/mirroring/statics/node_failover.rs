//! Handles nodes whose MAC on the wire differs from their Node object, for example after a bond
//! failover.
//!
//! Any host can send a frame claiming a node's address, so a claim only triggers a [`Probe`]. The
//! static bindings switch to the new MAC only if the current one does not answer.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{WantedBinding, WantedBindings};
use crate::{base::time::Millis, ids::Mac};

/// Minimum delay after a probe before a new claim for the same address is probed.
const HOLD_OFF_MS: u64 = 2_000;
/// Maximum number of concurrent probes.
const MAX_PROBES: usize = 16;
/// Approximate duration of an unanswered probe.
const PROBE_MS: u64 = 600;
/// Delays between retries of an unanswered probe. A bond may announce a MAC before it starts
/// answering on it.
const RETRY_DELAYS_MS: [u64; 5] = [500, 1_000, 2_000, 4_000, 8_000];

/// A bridge, and a node's address on its network.
type Key = (Arc<str>, IpAddr);

/// Failover state and probe schedule for one node address.
#[derive(Clone, Debug)]
struct Address {
    /// The MAC in the Node object.
    node_mac: Mac,
    /// The MAC to use instead of `node_mac`, if the address has failed over.
    failover_mac: Option<Mac>,
    /// Whether `failover_mac` comes from an earlier run's static bindings and has yet to be probed.
    is_inherited: bool,
    /// The latest competing MAC to claim the address. Cleared when its probe starts.
    claimant: Option<Mac>,
    /// When the last claim was recorded or the Node object changed. Older claims are ignored.
    last_change: Option<Millis>,
    /// The earliest time at which a probe for a new claim may start.
    hold_off_until: Millis,
    /// When the claimant's probe starts.
    due: Option<Millis>,
    /// Retries used for the last claim, as an index into [`RETRY_DELAYS_MS`].
    retries: usize,
}

impl Address {
    const fn new(node_mac: Mac, now: Millis) -> Self {
        Self {
            node_mac,
            failover_mac: None,
            is_inherited: false,
            claimant: None,
            last_change: None,
            hold_off_until: now,
            due: None,
            retries: 0,
        }
    }

    /// The MAC that the static bindings should use.
    fn current_mac(&self) -> Mac {
        self.failover_mac.unwrap_or(self.node_mac)
    }

    /// Schedules a probe at time `at` for `mac`, which has claimed the address. An earlier
    /// scheduled time is kept.
    fn schedule_probe(
        &mut self,
        key: Key,
        mac: Mac,
        at: Millis,
        probe_queue: &mut BTreeSet<(Millis, Key)>,
    ) {
        let due = self.due.map_or(at, |due| due.min(at));
        if let Some(previous) = self.due.replace(due) {
            probe_queue.remove(&(previous, key.clone()));
        }
        self.claimant = Some(mac);
        probe_queue.insert((due, key));
    }
}

/// A list of MACs to probe in order for one address. The first to reply wins.
///
/// The MAC that claimed the address is only probed if the others fail to reply, because its reply
/// would put a possibly forged MAC into the source's row.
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
    pub(crate) holder_count: usize,
    claimant: Option<Mac>,
    started: Millis,
}

/// A node address that answers on a different MAC from the one in its Node object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The bridge.
    pub bridge: Arc<str>,
    /// The node's address.
    pub ip: IpAddr,
    /// The MAC in the Node object.
    pub node: Mac,
    /// The MAC that answers and is used in the static bindings.
    pub wire: Mac,
}

/// Tracks the MAC that each statically bound node actually answers on, and schedules probes. Memory
/// use is bounded by the number of node addresses.
#[derive(Clone, Debug, Default)]
pub struct Failovers {
    addresses: BTreeMap<Key, Address>,
    /// Claimed addresses, ordered by when their probe may start.
    probe_queue: BTreeSet<(Millis, Key)>,
    running_probes: usize,
    /// New addresses whose existing rows [`inherit`](Self::inherit) has not checked yet.
    new_addresses: BTreeSet<Key>,
}

impl Failovers {
    /// Watches the addresses in `wanted` on bridges where `uses_static_rows` is true. Returns a
    /// copy of `wanted` in which failed-over addresses use the MAC that actually answers.
    pub fn plan(
        &mut self,
        wanted: &WantedBindings,
        uses_static_rows: impl Fn(&str) -> bool,
        now: Millis,
    ) -> WantedBindings {
        let mut previous = std::mem::take(&mut self.addresses);
        let mut wanted = wanted.clone();
        for (bridge, bindings) in &mut wanted.bridges {
            if !uses_static_rows(bridge) {
                continue;
            }
            for (ip, binding) in &mut bindings.bindings {
                let WantedBinding::Binding(mac) = binding else {
                    continue;
                };
                let key = (Arc::clone(bridge), *ip);
                if !previous.contains_key(&key) {
                    self.new_addresses.insert(key.clone());
                }
                let address = match previous.remove(&key) {
                    Some(address) if address.node_mac == *mac => address,
                    // The Node object now has a different MAC, which supersedes all earlier claims.
                    Some(_) => Address {
                        last_change: Some(now),
                        ..Address::new(*mac, now)
                    },
                    None => Address::new(*mac, now),
                };
                *mac = address.current_mac();
                self.addresses.insert(key, address);
            }
        }

        let is_claimed = |key: &Key| {
            self.addresses
                .get(key)
                .is_some_and(|address| address.claimant.is_some())
        };
        self.probe_queue.retain(|(_, key)| is_claimed(key));
        self.new_addresses
            .retain(|key| self.addresses.contains_key(key));
        wanted
    }

    /// Checks newly watched addresses against existing rows. Call this after loading the rows and
    /// before writing any. `other_mac` looks for a MAC in our rows that differs from the Node
    /// object. Returns whether `plan` must be called again.
    ///
    /// Such a MAC may stem from a failover during an earlier run, so it is kept until a probe
    /// completes.
    pub fn inherit(&mut self, other_mac: impl Fn(&str, IpAddr, Mac) -> Option<Mac>) -> bool {
        let mut is_changed = false;
        for key in std::mem::take(&mut self.new_addresses) {
            let (bridge, ip) = &key;
            let address = self.addresses.get_mut(&key);
            if let Some(address) = address.filter(|address| address.failover_mac.is_none())
                && let Some(mac) = other_mac(bridge, *ip, address.node_mac)
            {
                address.failover_mac = Some(mac);
                address.is_inherited = true;
                let claimant = address.claimant.unwrap_or(mac);
                address.schedule_probe(
                    key,
                    claimant,
                    address.hold_off_until,
                    &mut self.probe_queue,
                );
                is_changed = true;
            }
        }
        is_changed
    }

    /// Returns the MAC used in the static bindings for `ip`, if the address is watched.
    #[doc(hidden)]
    #[must_use]
    pub fn mac(&self, bridge: &Arc<str>, ip: IpAddr) -> Option<Mac> {
        let address = self.addresses.get(&(Arc::clone(bridge), ip))?;
        Some(address.current_mac())
    }

    /// The addresses that are watched, with their bridges.
    pub fn addresses(&self) -> impl Iterator<Item = &(Arc<str>, IpAddr)> {
        self.addresses.keys()
    }

    /// Records that a frame, received at time `at`, has claimed `ip` for `mac`. Schedules a probe
    /// if the address is watched and its rows have another MAC.
    ///
    /// Multicast and zero MACs are ignored, as are frames older than the last claim or the last MAC
    /// change in the Node object.
    pub fn claim(&mut self, bridge: &Arc<str>, ip: IpAddr, mac: Mac, at: Millis) {
        let key = (Arc::clone(bridge), ip);
        let Some(address) = self.addresses.get_mut(&key) else {
            return;
        };
        let is_new = mac != address.current_mac()
            && address.last_change.is_none_or(|changed_at| at > changed_at);
        if is_new && !mac.is_multicast() && !mac.is_zero() {
            address.retries = 0;
            address.last_change = Some(at);
            address.schedule_probe(key, mac, address.hold_off_until, &mut self.probe_queue);
        }
    }

    /// Returns when the next probe is due, or `None` if none is queued or too many are running.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.running_probes >= MAX_PROBES {
            return None;
        }
        self.probe_queue.first().map(|(at, _)| *at)
    }

    /// Starts the next probe that is due. Pass its result to
    /// [`on_probe_result`](Self::on_probe_result).
    pub fn take_probe(&mut self, now: Millis) -> Option<Probe> {
        if self.next_deadline()? > now {
            return None;
        }
        let (_, key) = self.probe_queue.pop_first()?;
        let address = self.addresses.get_mut(&key)?;
        let mut macs: Vec<_> = std::iter::once(address.node_mac)
            .chain(address.failover_mac)
            .collect();
        let holder_count = macs.len();
        let claimant = address.claimant.take();
        if let Some(mac) = claimant
            && !macs.contains(&mac)
        {
            macs.push(mac);
        }
        address.due = None;
        address.hold_off_until = now.after(HOLD_OFF_MS);
        self.running_probes += 1;
        let (bridge, ip) = key;
        Some(Probe {
            bridge,
            ip,
            macs,
            holder_count,
            claimant,
            started: now,
        })
    }

    /// Records a probe's winning MAC, if any. Returns `true` if the MAC for the rows changed and
    /// `plan` must be called again.
    ///
    /// Unanswered probes are retried with backoff up to five times.
    pub fn on_probe_result(&mut self, probe: &Probe, winner: Option<Mac>) -> bool {
        self.running_probes = self.running_probes.saturating_sub(1);
        let key = (Arc::clone(&probe.bridge), probe.ip);
        // The Node object may have changed meanwhile.
        let address = self
            .addresses
            .get_mut(&key)
            .filter(|address| probe.macs.first() == Some(&address.node_mac));
        let Some(address) = address else {
            return false;
        };

        let is_inherited = std::mem::take(&mut address.is_inherited);
        let Some(winner) = winner else {
            // Skip the retry if a newer claim has already queued a probe.
            if address.claimant.is_none()
                && let Some(mac) = probe.claimant
                && let Some(pause) = RETRY_DELAYS_MS.get(address.retries)
            {
                let ended = probe.started.after(PROBE_MS);
                address.retries += 1;
                address.schedule_probe(key, mac, ended.after(*pause), &mut self.probe_queue);
            }
            // Without a reply, the Node object's MAC replaces the one inherited from an earlier
            // run's rows.
            let is_changed = is_inherited && address.failover_mac.is_some();
            if is_changed {
                address.failover_mac = None;
            }
            return is_changed;
        };

        // The winner's reply may itself have been recorded as a claim. There is no need to probe it
        // again.
        if address.claimant == Some(winner) {
            address.claimant = None;
            if let Some(due) = address.due.take() {
                self.probe_queue.remove(&(due, key));
            }
        }

        let failover_mac = if winner == address.node_mac {
            None
        } else {
            Some(winner)
        };
        let is_changed = address.failover_mac != failover_mac;
        address.failover_mac = failover_mac;
        is_changed
    }

    /// Returns the failovers that a probe has confirmed.
    pub fn active(&self) -> impl Iterator<Item = Failover> {
        self.addresses.iter().filter_map(|((bridge, ip), address)| {
            if address.is_inherited {
                return None;
            }
            Some(Failover {
                bridge: Arc::clone(bridge),
                ip: *ip,
                node: address.node_mac,
                wire: address.failover_mac?,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::statics::tests::{MAC_A, MAC_B, binding, wanted_bindings};

    const IP: &str = "172.18.0.4";
    const FORGED: Mac = Mac([2, 0, 0, 0, 0, 0x66]);
    const NO_LIVE_MACS: &[Mac] = &[];
    /// When an unanswered probe that started at 1 ms is retried: it lasts 600 ms, then waits 500.
    const FIRST_RETRY_AT: u64 = 1_101;

    fn all_bridges_use_static_rows(_bridge: &str) -> bool {
        true
    }

    /// Returns the planned binding, given that the Node object reports the MAC `node`.
    fn planned_binding(failovers: &mut Failovers, node: Mac, now: u64) -> WantedBinding {
        let wanted = failovers.plan(
            &wanted_bindings([binding(IP, node)]),
            all_bridges_use_static_rows,
            Millis(now),
        );
        wanted.bridges["breth0"].bindings[&IP.parse().unwrap()]
    }

    /// Claims the address for `mac` and runs any probe that is due. Returns the probed MACs.
    fn claim_and_probe(failovers: &mut Failovers, mac: Mac, now: u64, alive: &[Mac]) -> Vec<Mac> {
        failovers.claim(&"breth0".into(), IP.parse().unwrap(), mac, Millis(now));
        run_due_probe(failovers, now, alive)
    }

    /// Runs any probe that is due, with only the MACs in `alive` answering. Returns the probed
    /// MACs.
    fn run_due_probe(failovers: &mut Failovers, now: u64, alive: &[Mac]) -> Vec<Mac> {
        let Some(probe) = failovers.take_probe(Millis(now)) else {
            return Vec::new();
        };
        let winner_index = probe.macs.iter().position(|mac| alive.contains(mac));
        failovers.on_probe_result(&probe, winner_index.map(|index| probe.macs[index]));
        let last_probed = winner_index.unwrap_or(probe.macs.len() - 1);
        probe.macs[..=last_probed].to_vec()
    }

    fn watching_mac_a() -> Failovers {
        let mut failovers = Failovers::default();
        planned_binding(&mut failovers, MAC_A, 0);
        failovers
    }

    #[test]
    fn winning_reply_does_not_trigger_second_probe() {
        let mut failovers = watching_mac_a();
        let bridge = "breth0".into();
        let ip = IP.parse().unwrap();
        failovers.claim(&bridge, ip, MAC_B, Millis(1));
        let probe = failovers.take_probe(Millis(1)).unwrap();
        failovers.claim(&bridge, ip, MAC_B, Millis(130));
        failovers.on_probe_result(&probe, Some(MAC_B));
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn late_reported_claim_is_still_probed() {
        let mut failovers = watching_mac_a();
        claim_and_probe(&mut failovers, FORGED, 1, NO_LIVE_MACS);
        assert!(!run_due_probe(&mut failovers, FIRST_RETRY_AT, &[MAC_B]).is_empty());
        // The monitor reads a unicast reply only some time after its arrival.
        failovers.claim(&"breth0".into(), IP.parse().unwrap(), MAC_B, Millis(700));
        // The next probe may start `HOLD_OFF_MS` after the retry.
        run_due_probe(&mut failovers, 3_101, &[MAC_B]);
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 3_101),
            WantedBinding::Binding(MAC_B)
        );
    }

    #[test]
    fn forged_claims_trigger_one_probe_every_two_seconds() {
        let mut failovers = watching_mac_a();
        let sent = (1..10_000)
            .flat_map(|now| claim_and_probe(&mut failovers, FORGED, now, &[MAC_A, FORGED]));
        assert_eq!(sent.collect::<Vec<_>>(), [MAC_A; 5]);
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 10_000),
            WantedBinding::Binding(MAC_A)
        );
        assert_eq!(failovers.active().count(), 0);
    }

    #[test]
    fn rows_follow_failover_and_failback() {
        let mut failovers = watching_mac_a();
        assert_eq!(
            claim_and_probe(&mut failovers, MAC_B, 1, &[MAC_B]),
            [MAC_A, MAC_B]
        );
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 1),
            WantedBinding::Binding(MAC_B)
        );
        assert_eq!(failovers.active().count(), 1);

        let sent = claim_and_probe(&mut failovers, FORGED, 3_000, &[MAC_B, FORGED]);
        assert!(!sent.contains(&FORGED), "{sent:?}");
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 3_000),
            WantedBinding::Binding(MAC_B)
        );

        claim_and_probe(&mut failovers, MAC_A, 6_000, &[MAC_A, MAC_B]);
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 6_000),
            WantedBinding::Binding(MAC_A)
        );
    }

    #[test]
    fn silent_claimant_is_retried_five_times_and_never_bound() {
        let mut failovers = watching_mac_a();
        assert_eq!(
            claim_and_probe(&mut failovers, MAC_B, 1, NO_LIVE_MACS).len(),
            2
        );
        let retries =
            (2..60_000).filter(|now| !run_due_probe(&mut failovers, *now, NO_LIVE_MACS).is_empty());
        assert_eq!(
            retries.collect::<Vec<_>>(),
            [1_101, 2_701, 5_301, 9_901, 18_501]
        );
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 60_000),
            WantedBinding::Binding(MAC_A)
        );
        // Every read of the neighbour table reports the same frame again.
        failovers.claim(&"breth0".into(), IP.parse().unwrap(), MAC_B, Millis(1));
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn retry_picks_up_mac_that_answers_late() {
        let mut failovers = watching_mac_a();
        claim_and_probe(&mut failovers, MAC_B, 1, NO_LIVE_MACS);
        run_due_probe(&mut failovers, FIRST_RETRY_AT, &[MAC_B]);
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, FIRST_RETRY_AT),
            WantedBinding::Binding(MAC_B)
        );
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn new_claim_bypasses_earlier_backoff() {
        let mut failovers = watching_mac_a();
        claim_and_probe(&mut failovers, FORGED, 1, NO_LIVE_MACS);
        for now in 2..12_000 {
            run_due_probe(&mut failovers, now, NO_LIVE_MACS);
        }
        claim_and_probe(&mut failovers, MAC_B, 12_000, &[MAC_B]);
        assert_eq!(
            planned_binding(&mut failovers, MAC_A, 12_000),
            WantedBinding::Binding(MAC_B)
        );
        assert_eq!(failovers.next_deadline(), None);
    }

    #[test]
    fn inherited_mac_is_kept_until_probed() {
        for (alive, expected_mac, active_failovers) in [
            (&[MAC_B][..], MAC_B, 1),
            (&[MAC_A, MAC_B], MAC_A, 0),
            (NO_LIVE_MACS, MAC_A, 0),
        ] {
            let mut failovers = watching_mac_a();
            assert!(failovers.inherit(|_, _, _| Some(MAC_B)));
            assert_eq!(
                planned_binding(&mut failovers, MAC_A, 1),
                WantedBinding::Binding(MAC_B)
            );
            assert_eq!(failovers.active().count(), 0);
            run_due_probe(&mut failovers, 1, alive);
            assert_eq!(
                planned_binding(&mut failovers, MAC_A, 2),
                WantedBinding::Binding(expected_mac)
            );
            assert_eq!(failovers.active().count(), active_failovers);
            assert_eq!(failovers.next_deadline().is_some(), alive.is_empty());
        }
    }

    #[test]
    fn rows_are_not_inherited_after_node_update() {
        let mut failovers = watching_mac_a();
        assert!(!failovers.inherit(|_, _, _| None));
        planned_binding(&mut failovers, MAC_B, 1);
        assert!(!failovers.inherit(|_, _, _| Some(MAC_A)));
    }

    #[test]
    fn node_update_supersedes_earlier_claims() {
        let mut failovers = watching_mac_a();
        claim_and_probe(&mut failovers, MAC_B, 1, &[MAC_B]);
        let updated_mac = Mac([2, 0, 0, 0, 0, 0x66]);
        assert_eq!(
            planned_binding(&mut failovers, updated_mac, 5_000),
            WantedBinding::Binding(updated_mac)
        );
        assert_eq!(claim_and_probe(&mut failovers, MAC_B, 5_000, &[MAC_B]), []);
    }

    #[test]
    fn concurrent_probes_are_limited() {
        let bindings = (1..=200).map(|host| binding(&format!("172.18.1.{host}"), MAC_A));
        let mut failovers = Failovers::default();
        failovers.plan(
            &wanted_bindings(bindings),
            all_bridges_use_static_rows,
            Millis(0),
        );
        for (bridge, ip) in failovers.addresses().cloned().collect::<Vec<_>>() {
            failovers.claim(&bridge, ip, FORGED, Millis(1));
        }
        let probes = std::iter::from_fn(|| failovers.take_probe(Millis(1)));
        assert_eq!(probes.count(), MAX_PROBES);
    }
}
