//! Holds the MAC for each node's static bindings. It is the Node object's, unless the neighbour table
//! has verified another one, for example after a bond failover.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;

use super::{WantedBinding, WantedBindings};
use crate::{base::time::Millis, neighbours::StaticBinding};

/// A bridge, and a node's address on its network.
type Key = (Arc<str>, IpAddr);

#[derive(Clone, Debug)]
struct Address {
    /// The MAC in the Node object.
    node_mac: Mac,
    /// The MAC to use instead of `node_mac`, if the address has failed over.
    failover_mac: Option<Mac>,
    /// Whether `failover_mac` comes from an earlier run's static bindings and has yet to be probed.
    is_inherited: bool,
    /// When the last claim was recorded or the Node object changed. Older claims are ignored.
    last_change: Option<Millis>,
}

impl Address {
    const fn new(node_mac: Mac, last_change: Option<Millis>) -> Self {
        Self {
            node_mac,
            failover_mac: None,
            is_inherited: false,
            last_change,
        }
    }

    /// The MAC that the static bindings should use.
    fn current_mac(&self) -> Mac {
        self.failover_mac.unwrap_or(self.node_mac)
    }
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

/// A change of a node's address that the neighbour table must learn of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeChange {
    /// The Node object has another MAC, or the address no longer gets static bindings.
    Replaced,
    /// The rows of an earlier run have this MAC, and the Node object has another.
    Inherited(Mac),
}

/// The MACs of the nodes that get static bindings. Memory use is bounded by the number of node
/// addresses.
#[derive(Clone, Debug, Default)]
pub struct NodeMacs {
    addresses: BTreeMap<Key, Address>,
    /// New addresses whose existing rows [`inherit`](Self::inherit) has not checked yet.
    new_addresses: BTreeSet<Key>,
    changes: BTreeMap<Key, NodeChange>,
}

impl NodeMacs {
    /// Watches the addresses in `wanted` on bridges where `uses_static_rows` is true. Returns a
    /// copy of `wanted` in which failed-over addresses use the MAC that actually answers.
    pub fn plan(
        &mut self,
        wanted: &WantedBindings,
        uses_static_rows: impl Fn(&str) -> bool,
        now: Millis,
    ) -> WantedBindings {
        let mut previous = mem::take(&mut self.addresses);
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
                let address = match previous.remove(&key) {
                    Some(address) if address.node_mac == *mac => address,
                    // The Node object now has a different MAC, which supersedes all earlier claims.
                    Some(_) => {
                        self.changes.insert(key.clone(), NodeChange::Replaced);
                        Address::new(*mac, Some(now))
                    }
                    None => {
                        self.new_addresses.insert(key.clone());
                        Address::new(*mac, None)
                    }
                };
                *mac = address.current_mac();
                self.addresses.insert(key, address);
            }
        }

        for key in previous.into_keys() {
            self.new_addresses.remove(&key);
            self.changes.insert(key, NodeChange::Replaced);
        }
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
        for key in mem::take(&mut self.new_addresses) {
            let (bridge, ip) = &key;
            let address = self.addresses.get_mut(&key);
            if let Some(address) = address.filter(|address| address.failover_mac.is_none())
                && let Some(mac) = other_mac(bridge, *ip, address.node_mac)
            {
                address.failover_mac = Some(mac);
                address.is_inherited = true;
                self.changes.insert(key, NodeChange::Inherited(mac));
                is_changed = true;
            }
        }
        is_changed
    }

    /// Drains the changes that [`plan`](Self::plan) and [`inherit`](Self::inherit) have found.
    pub fn take_changes(&mut self) -> BTreeMap<(Arc<str>, IpAddr), NodeChange> {
        mem::take(&mut self.changes)
    }

    /// Returns the MACs of `ip`, if the address is watched.
    #[must_use]
    pub fn binding(&self, bridge: &Arc<str>, ip: IpAddr) -> Option<StaticBinding> {
        let address = self.addresses.get(&(Arc::clone(bridge), ip))?;
        Some(StaticBinding {
            node_mac: address.node_mac,
            mac: address.current_mac(),
        })
    }

    /// The addresses that are watched, with their bridges.
    pub fn addresses(&self) -> impl Iterator<Item = &(Arc<str>, IpAddr)> {
        self.addresses.keys()
    }

    /// Records that a frame, received at time `at`, has claimed `ip` for `mac`. Returns whether the
    /// rows have another MAC, and the frame is newer than the last claim and the Node object's MAC.
    pub fn record_claim(&mut self, bridge: &Arc<str>, ip: IpAddr, mac: Mac, at: Millis) -> bool {
        let Some(address) = self.addresses.get_mut(&(Arc::clone(bridge), ip)) else {
            return false;
        };
        let is_new = mac != address.current_mac()
            && !mac.is_multicast()
            && !mac.is_zero()
            && address.last_change.is_none_or(|changed_at| at > changed_at);
        if is_new {
            address.last_change = Some(at);
        }
        is_new
    }

    /// Follows the result of a verification: the MAC that has replied, if any. Returns `true` if
    /// the MAC for the rows changed and `plan` must be called again.
    pub fn on_verified(&mut self, bridge: &Arc<str>, ip: IpAddr, replier: Option<Mac>) -> bool {
        let Some(address) = self.addresses.get_mut(&(Arc::clone(bridge), ip)) else {
            return false;
        };
        let old_mac = address.current_mac();
        // Without a reply, the Node object's MAC replaces one from an earlier run's rows.
        if mem::take(&mut address.is_inherited) || replier.is_some() {
            address.failover_mac = replier.filter(|mac| *mac != address.node_mac);
        }
        address.current_mac() != old_mac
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
