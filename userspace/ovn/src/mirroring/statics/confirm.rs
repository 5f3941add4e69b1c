//! Confirms that other nodes are reachable at the MAC in their Node object before static bindings
//! are written.
//!
//! Some fabrics answer every ARP request and NS with their own MAC and only forward traffic sent to
//! that MAC. On such a fabric, a static binding to the node's real MAC drops all traffic, and the
//! router never sends a request that would reveal the problem. Routers therefore resolve nodes
//! themselves until the host or the source has confirmed a MAC. This module sends no frames.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;

use super::{Failover, StaticBindings, WantedBinding, WantedBindings};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// Neither the host nor the source has resolved the address. No new rows are written.
    #[default]
    Unknown,
    /// The address resolved to a MAC that differs from its Node object. No new rows are written.
    Contradicted,
    /// A probe has found the address only at a MAC that also serves a next hop or another node. Its
    /// rows are deleted.
    Proxied,
    /// Rows are written because some already exist, or because other nodes are confirmed.
    Presumed,
    /// The address resolved to the MAC in its Node object.
    Confirmed,
}

impl State {
    /// Returns whether new rows are withheld. Rows from an earlier run are kept.
    const fn withholds_rows(self) -> bool {
        matches!(self, Self::Unknown | Self::Contradicted)
    }
}

#[derive(Clone, Copy, Debug)]
struct NodeAddress {
    /// The MAC in the Node object, or `None` if it is unknown or disputed.
    node_mac: Option<Mac>,
    state: State,
}

/// The other nodes' addresses on one bridge.
type Addresses = BTreeMap<IpAddr, NodeAddress>;

/// Returns whether an IP family has a confirmed address, and none that is contradicted or proxied.
fn is_trusted(addresses: &Addresses, is_in_family: fn(&IpAddr) -> bool) -> bool {
    let has_state = |state: State| {
        addresses
            .iter()
            .any(|(ip, address)| is_in_family(ip) && address.state == state)
    };
    has_state(State::Confirmed) && !has_state(State::Contradicted) && !has_state(State::Proxied)
}

/// Withholds static bindings until ARP or NDP confirms the MACs in the Node objects, since some
/// fabrics answer with their own MAC. Holds one entry per node address.
#[derive(Clone, Debug, Default)]
pub struct Confirmations {
    bridges: BTreeMap<Arc<str>, Addresses>,
    /// Whether the latest plan has yet to be compared with the static bindings that already exist.
    must_check_existing_rows: bool,
}

impl Confirmations {
    /// Returns a copy of `wanted` with unconfirmed addresses set to `WantedBinding::Keep` and
    /// proxied addresses removed.
    ///
    /// On bridges where `uses_static_rows` is true, one confirmed node is enough to enable rows for
    /// all unresolved nodes in its IP family. That does not apply if an unconfirmed node has
    /// resolved to a different MAC than its Node object has: a fabric might answer for the nodes in
    /// other racks, but not for those in this one.
    pub fn plan(
        &mut self,
        wanted: &WantedBindings,
        uses_static_rows: impl Fn(&str) -> bool,
    ) -> WantedBindings {
        self.must_check_existing_rows = true;
        let mut previous_by_bridge = std::mem::take(&mut self.bridges);
        let mut planned = wanted.clone();
        for (bridge, bindings) in &mut planned.bridges {
            let previous = previous_by_bridge.remove(bridge).unwrap_or_default();
            let trusts_ipv4 = is_trusted(&previous, IpAddr::is_ipv4);
            let trusts_ipv6 = is_trusted(&previous, IpAddr::is_ipv6);
            let is_family_trusted = |ip: &IpAddr| match ip {
                IpAddr::V4(_) => trusts_ipv4,
                IpAddr::V6(_) => trusts_ipv6,
            };

            let addresses = self.bridges.entry(Arc::clone(bridge)).or_default();
            // Carry over each address's state. Leave the rows of unconfirmed addresses unchanged,
            // and remove proxied addresses from the plan.
            bindings.bindings.retain(|ip, binding| {
                let mut state = previous
                    .get(ip)
                    .map(|address| address.state)
                    .unwrap_or_default();
                if state == State::Unknown && is_family_trusted(ip) && uses_static_rows(bridge) {
                    state = State::Presumed;
                }
                let node_mac = match *binding {
                    WantedBinding::Binding(mac) => Some(mac),
                    WantedBinding::Keep => None,
                };
                addresses.insert(*ip, NodeAddress { node_mac, state });
                if state.withholds_rows() {
                    *binding = WantedBinding::Keep;
                }
                state != State::Proxied
            });
        }
        planned
    }

    /// Trusts unconfirmed addresses that already have one of our static bindings. Call this once
    /// the rows are loaded. Returns whether `plan` must be called again.
    pub fn inherit(&mut self, rows: &StaticBindings) -> bool {
        if !std::mem::take(&mut self.must_check_existing_rows) {
            return false;
        }
        let mut is_changed = false;
        for (bridge, addresses) in &mut self.bridges {
            for (ip, NodeAddress { state, .. }) in addresses {
                if state.withholds_rows() && rows.has_our_row(bridge, *ip) {
                    *state = State::Presumed;
                    is_changed = true;
                }
            }
        }
        is_changed
    }

    /// Checks the Node objects' MACs on a bridge against `resolved`, which returns the MACs that
    /// the host and the source have for an address. Returns whether to call `plan` again.
    ///
    /// Any host can forge a reply, so rows are only removed after a probe. The address must be
    /// listed in `failovers`, and the MAC that answers for it must also serve a next hop or another
    /// node.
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
        let resolved_macs = |ip| resolved(ip).into_iter().flatten();
        let next_hop_macs: BTreeSet<Mac> = next_hops.flat_map(resolved_macs).collect();

        // Maps each potential proxy MAC to the node MACs it answers for.
        let mut proxied_nodes: BTreeMap<Mac, BTreeSet<Mac>> = BTreeMap::new();
        let mut is_changed = false;
        for (ip, NodeAddress { node_mac, state }) in &mut *addresses {
            let Some(node_mac) = *node_mac else { continue };
            for mac in resolved_macs(*ip).filter(|mac| *mac != node_mac) {
                proxied_nodes.entry(mac).or_default().insert(node_mac);
            }
            let has_other_mac = resolved_macs(*ip).any(|mac| mac != node_mac);
            let is_resolved = || resolved(*ip).iter().any(Option::is_some);
            let next = if has_other_mac && *state == State::Unknown {
                State::Contradicted
            } else if !has_other_mac && is_resolved() {
                State::Confirmed
            } else {
                *state
            };
            is_changed |= *state != next;
            *state = next;
        }

        // A failover to a MAC that also answers for other hosts reveals a proxy.
        for failover in failovers {
            if *failover.bridge != *bridge {
                continue;
            }
            let answering_mac = failover.wire;
            let node_object_mac = failover.node;
            let mut node_macs = proxied_nodes.get(&answering_mac).into_iter().flatten();
            let is_proxy = next_hop_macs.contains(&answering_mac)
                || node_macs.any(|mac| *mac != node_object_mac);
            if is_proxy && let Some(NodeAddress { state, .. }) = addresses.get_mut(&failover.ip) {
                is_changed |= *state != State::Proxied;
                *state = State::Proxied;
            }
        }
        is_changed
    }

    /// Returns the addresses on `bridge` whose static bindings are withheld until they are first
    /// resolved.
    pub fn unresolved(&self, bridge: &str) -> impl Iterator<Item = IpAddr> {
        self.bridges
            .get(bridge)
            .into_iter()
            .flatten()
            .filter(|(_, address)| address.node_mac.is_some() && address.state == State::Unknown)
            .map(|(ip, _)| *ip)
    }

    /// Counts the addresses whose rows are withheld even though their Node object has a MAC.
    #[must_use]
    pub fn unconfirmed(&self) -> usize {
        self.bridges
            .values()
            .flat_map(BTreeMap::values)
            .filter(|address| address.node_mac.is_some())
            .filter(|address| {
                matches!(
                    address.state,
                    State::Unknown | State::Contradicted | State::Proxied
                )
            })
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::statics::tests::{MAC_A, MAC_B, binding, wanted_bindings};

    const FABRIC: Mac = Mac([2, 0, 0, 0, 0, 0x66]);
    const NEXT_HOP: &str = "172.18.0.1";
    const A: &str = "172.18.0.4";
    const B: &str = "172.18.0.5";
    const A6: &str = "fd00::4";
    const NOTHING_RESOLVED: &[(&str, Mac)] = &[];
    const NO_FAILOVER: Option<(&str, Mac)> = None;

    /// Applies the given resolutions and an optional failover to the fabric's MAC, then returns the
    /// addresses that receive rows.
    fn bound_addresses(
        confirmations: &mut Confirmations,
        resolved: &[(&str, Mac)],
        failed_node: Option<(&str, Mac)>,
    ) -> Vec<String> {
        let uses_static_rows = |_: &str| true;
        let wanted = wanted_bindings([binding(A, MAC_A), binding(B, MAC_B), binding(A6, MAC_A)]);
        confirmations.plan(&wanted, uses_static_rows);
        let failovers: Vec<_> = failed_node
            .map(|(ip, node)| Failover {
                bridge: "breth0".into(),
                ip: ip.parse().unwrap(),
                node,
                wire: FABRIC,
            })
            .into_iter()
            .collect();
        let resolution = |ip: IpAddr| {
            resolved
                .iter()
                .find(|(address, _)| *address == ip.to_string())
        };
        let next_hops = std::iter::once(NEXT_HOP.parse().unwrap());
        confirmations.observe("breth0", next_hops, &failovers, |ip| {
            [resolution(ip).map(|(_, mac)| *mac), None]
        });
        let planned = confirmations.plan(&wanted, uses_static_rows);
        planned.bridges["breth0"]
            .bindings
            .iter()
            .filter(|(_, wanted)| **wanted != WantedBinding::Keep)
            .map(|(ip, _)| ip.to_string())
            .collect()
    }

    #[test]
    fn one_confirmed_node_permanently_enables_its_ip_family() {
        let mut confirmations = Confirmations::default();
        assert!(bound_addresses(&mut confirmations, NOTHING_RESOLVED, NO_FAILOVER).is_empty());
        assert_eq!(
            bound_addresses(&mut confirmations, &[(A, MAC_A)], NO_FAILOVER),
            [A, B]
        );
        assert_eq!(
            bound_addresses(&mut confirmations, NOTHING_RESOLVED, NO_FAILOVER),
            [A, B]
        );
        assert_eq!(confirmations.unconfirmed(), 1);
    }

    #[test]
    fn contradicted_node_is_not_bound_until_confirmed() {
        let mut confirmations = Confirmations::default();
        let mixed = [(A, MAC_A), (B, FABRIC)];
        assert_eq!(
            bound_addresses(&mut confirmations, &mixed, NO_FAILOVER),
            [A]
        );
        assert_eq!(
            bound_addresses(&mut confirmations, NOTHING_RESOLVED, NO_FAILOVER),
            [A]
        );
        assert_eq!(
            bound_addresses(&mut confirmations, &[(B, MAC_B)], NO_FAILOVER),
            [A, B]
        );
    }

    #[test]
    fn rows_are_removed_only_when_probe_finds_shared_mac() {
        let b_fails_over = Some((B, MAC_B));
        for (resolved, failed_node, expected) in [
            (
                &[(NEXT_HOP, FABRIC), (B, FABRIC)][..],
                NO_FAILOVER,
                &[A, B][..],
            ),
            (&[(B, FABRIC)], b_fails_over, &[A, B]),
            (&[(NEXT_HOP, FABRIC), (B, FABRIC)], b_fails_over, &[A]),
            (&[(A, FABRIC), (B, FABRIC)], b_fails_over, &[A]),
        ] {
            let mut confirmations = Confirmations::default();
            bound_addresses(&mut confirmations, &[(A, MAC_A)], NO_FAILOVER);
            assert_eq!(
                bound_addresses(&mut confirmations, resolved, failed_node),
                expected
            );
        }
    }
}
