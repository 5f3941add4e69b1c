//! Whether other nodes are reached at the MACs of their Node objects.
//!
//! Some fabrics answer every ARP request and NS with their own MAC, and carry only what is sent to it. A static binding with
//! a node's MAC loses all packets there, and its router sends no request that would show that. So routers resolve a
//! node themselves until the host or the source has confirmed a MAC. No frame is sent for this.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Failover, StaticBindings, Wanted, WantedBindings};
use crate::ids::Mac;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Neither the host nor the source has resolved the address. It gets no new static bindings.
    #[default]
    Unknown,
    /// The address has resolved to another MAC than its Node object has, and gets no rows.
    Contradicted,
    /// A probe has found the address only at a MAC that also serves a next hop or another node. Its rows are deleted.
    Proxied,
    /// The address gets rows because it has some, or because other nodes are confirmed.
    Presumed,
    /// The address has resolved to the MAC of its Node object.
    Confirmed,
}

impl State {
    /// Whether the address gets no rows, but keeps those of an earlier run.
    const fn awaits_rows(self) -> bool {
        matches!(self, Self::Unknown | Self::Contradicted)
    }
}

/// The addresses of one bridge's nodes, each with the MAC of its Node object and whether ARP or NDP has confirmed it.
type Addresses = BTreeMap<IpAddr, (Option<Mac>, State)>;

/// Withholds static bindings until ARP or NDP confirms the MACs in the Node objects: some fabrics answer with their own
/// MAC. Has one entry for each node address.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Confirmations {
    bridges: BTreeMap<Arc<str>, Addresses>,
    /// Whether [`inherit`](Self::inherit) has not run since the last plan.
    is_unchecked: bool,
}

impl Confirmations {
    /// Returns `wanted` with `Wanted::Keep` for unconfirmed addresses, and without those that a proxy answers for.
    ///
    /// On a bridge for which `has_rows` is true, one confirmed node lets the unknown ones of its IP
    /// family have rows too. That does not hold if any is contradicted: a fabric may answer only
    /// for the nodes of other racks.
    pub fn plan(
        &mut self,
        wanted: &WantedBindings,
        has_rows: impl Fn(&str) -> bool,
    ) -> WantedBindings {
        self.is_unchecked = true;
        let mut former = std::mem::take(&mut self.bridges);
        let mut planned = wanted.clone();
        for (bridge, bindings) in &mut planned.bridges {
            let former = former.remove(bridge).unwrap_or_default();
            let families_with = |state| -> BTreeSet<bool> {
                former
                    .iter()
                    .filter(|(_, (_, known))| *known == state)
                    .map(|(ip, _)| ip.is_ipv4())
                    .collect()
            };
            let indirect = &families_with(State::Contradicted) | &families_with(State::Proxied);
            let direct = &families_with(State::Confirmed) - &indirect;

            let addresses = self.bridges.entry(Arc::clone(bridge)).or_default();
            bindings.bindings.retain(|ip, wanted| {
                let mut state = former.get(ip).map(|(_, state)| *state).unwrap_or_default();
                if state == State::Unknown && direct.contains(&ip.is_ipv4()) && has_rows(bridge) {
                    state = State::Presumed;
                }
                let mac = match *wanted {
                    Wanted::Binding(mac) => Some(mac),
                    Wanted::Keep => None,
                };
                addresses.insert(*ip, (mac, state));
                if state.awaits_rows() {
                    *wanted = Wanted::Keep;
                }
                state != State::Proxied
            });
        }
        planned
    }

    /// Presumes unconfirmed addresses to be right if they already have a static binding of ours. Call it once rows are
    /// known. Returns whether to call `plan` again.
    pub fn inherit(&mut self, rows: &StaticBindings) -> bool {
        if !std::mem::take(&mut self.is_unchecked) {
            return false;
        }
        let mut is_changed = false;
        for (bridge, addresses) in &mut self.bridges {
            for (ip, (_, state)) in addresses {
                if state.awaits_rows() && rows.has_our_row(bridge, *ip) {
                    *state = State::Presumed;
                    is_changed = true;
                }
            }
        }
        is_changed
    }

    /// Checks the Node objects' MACs on a bridge against `resolved`, which returns the MACs that the host and the
    /// source have for an address. Returns whether to call `plan` again.
    ///
    /// Any host can forge a reply, so an address loses its rows only after a probe: if it is among the `failovers`, and
    /// the MAC that answers for it also serves a next hop or another node.
    pub fn observe(
        &mut self,
        bridge: &str,
        next_hops: impl Iterator<Item = IpAddr>,
        failovers: &[Failover],
        resolved: impl Fn(IpAddr) -> [Option<Mac>; 2],
    ) -> bool {
        let Some(addresses) = self.bridges.get_mut(bridge) else {
            return false;
        };
        let resolved = |ip| resolved(ip).into_iter().flatten();
        let next_hops: BTreeSet<Mac> = next_hops.flat_map(resolved).collect();

        // For each MAC that answers in place of nodes, the MACs of these nodes.
        let mut served: BTreeMap<Mac, BTreeSet<Mac>> = BTreeMap::new();
        let mut is_changed = false;
        for (ip, (node, state)) in &mut *addresses {
            let Some(node) = *node else { continue };
            for mac in resolved(*ip).filter(|mac| *mac != node) {
                served.entry(mac).or_default().insert(node);
            }
            let has_other = resolved(*ip).any(|mac| mac != node);
            let next = match *state {
                State::Unknown if has_other => State::Contradicted,
                _ if !has_other && resolved(*ip).next().is_some() => State::Confirmed,
                state => state,
            };
            is_changed |= std::mem::replace(state, next) != next;
        }

        for failover in failovers {
            if *failover.bridge != *bridge {
                continue;
            }
            let mut others = served.get(&failover.wire).into_iter().flatten();
            let is_proxy =
                next_hops.contains(&failover.wire) || others.any(|node| *node != failover.node);
            if is_proxy && let Some((_, state)) = addresses.get_mut(&failover.ip) {
                is_changed |= std::mem::replace(state, State::Proxied) != State::Proxied;
            }
        }
        is_changed
    }

    /// A bridge's addresses whose static bindings wait for the first resolution.
    pub fn unresolved(&self, bridge: &str) -> impl Iterator<Item = IpAddr> {
        self.bridges
            .get(bridge)
            .into_iter()
            .flatten()
            .filter(|(_, known)| matches!(known, (Some(_), State::Unknown)))
            .map(|(ip, _)| *ip)
    }

    /// How many addresses get no rows although their Node object has a MAC.
    #[must_use]
    pub fn unconfirmed(&self) -> usize {
        let addresses = self.bridges.values().flat_map(BTreeMap::values);
        addresses
            .filter(|(mac, _)| mac.is_some())
            .filter(|(_, state)| {
                matches!(state, State::Unknown | State::Contradicted | State::Proxied)
            })
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::statics::tests::{MAC_A, MAC_B, binding, known};

    const FABRIC: Mac = Mac([2, 0, 0, 0, 0, 0x66]);
    const NEXT_HOP: &str = "172.18.0.1";
    const A: &str = "172.18.0.4";
    const B: &str = "172.18.0.5";
    const A6: &str = "fd00::4";

    /// The addresses that get rows after these resolutions, and after the rows of `followed` have got the fabric's MAC.
    fn bound(
        confirmations: &mut Confirmations,
        resolved: &[(&str, Mac)],
        followed: Option<(&str, Mac)>,
    ) -> Vec<String> {
        let wanted = known([binding(A, MAC_A), binding(B, MAC_B), binding(A6, MAC_A)]);
        confirmations.plan(&wanted, |_| true);
        let failovers: Vec<_> = followed
            .map(|(ip, node)| Failover {
                bridge: "breth0".into(),
                ip: ip.parse().unwrap(),
                node,
                wire: FABRIC,
            })
            .into_iter()
            .collect();
        let mac = |ip: IpAddr| resolved.iter().find(|entry| entry.0 == ip.to_string());
        let next_hops = NEXT_HOP.parse().into_iter();
        confirmations.observe("breth0", next_hops, &failovers, |ip| {
            [mac(ip).map(|entry| entry.1), None]
        });
        let planned = confirmations.plan(&wanted, |_| true);
        planned.bridges["breth0"]
            .bindings
            .iter()
            .filter(|(_, wanted)| **wanted != Wanted::Keep)
            .map(|(ip, _)| ip.to_string())
            .collect()
    }

    #[test]
    fn one_confirmed_node_gives_rows_to_all_of_its_family_for_good() {
        let mut confirmations = Confirmations::default();
        assert!(bound(&mut confirmations, &[], None).is_empty());
        assert_eq!(bound(&mut confirmations, &[(A, MAC_A)], None), [A, B]);
        assert_eq!(bound(&mut confirmations, &[], None), [A, B]);
        assert_eq!(confirmations.unconfirmed(), 1);
    }

    #[test]
    fn a_node_that_resolves_to_another_mac_gets_no_rows_until_it_resolves_to_its_own() {
        let mut confirmations = Confirmations::default();
        let mixed = [(A, MAC_A), (B, FABRIC)];
        assert_eq!(bound(&mut confirmations, &mixed, None), [A]);
        assert_eq!(bound(&mut confirmations, &[], None), [A]);
        assert_eq!(bound(&mut confirmations, &[(B, MAC_B)], None), [A, B]);
    }

    #[test]
    fn rows_go_only_after_a_probe_and_only_for_a_mac_that_serves_others_too() {
        let followed = Some((B, MAC_B));
        for (resolved, followed, left) in [
            (&[(NEXT_HOP, FABRIC), (B, FABRIC)][..], None, &[A, B][..]),
            (&[(B, FABRIC)], followed, &[A, B]),
            (&[(NEXT_HOP, FABRIC), (B, FABRIC)], followed, &[A]),
            (&[(A, FABRIC), (B, FABRIC)], followed, &[A]),
        ] {
            let mut confirmations = Confirmations::default();
            bound(&mut confirmations, &[(A, MAC_A)], None);
            assert_eq!(bound(&mut confirmations, resolved, followed), left);
        }
    }
}
