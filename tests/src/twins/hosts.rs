//! Models the external hosts during a history: who owns each address, who answers requests for it,
//! and which MACs accept its traffic.
//!
//! A *history* is a scripted sequence of network events. It may put the hosts behind a *fabric*: a
//! switch that answers every ARP request and NS with its own MAC, and forwards the traffic.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum as _;
use neighsteer_common::ids::Mac;

use super::history::{Address, History, Host, MacKind, Owner, Refusal, Step};

/// The pseudo-host that answers on behalf of all others when the history uses a fabric.
pub(super) const FABRIC: Host = Host(9);

impl Host {
    pub(super) fn mac(self) -> Mac {
        Mac([0x02, 0, 0, 0, 0x0a, self.0])
    }
}

impl Owner {
    /// Returns the MAC that this owner advertises for `address`.
    pub(super) fn mac_for(self, address: Address) -> Mac {
        let address_id = address as u8 + 1;
        let vrrp_family = if address.is_ipv6() { 2 } else { 1 };
        match self.mac {
            MacKind::OwnMac => self.host.mac(),
            MacKind::VirtualMac => Mac([0, 0, 0x5e, 0, vrrp_family, address_id]),
            MacKind::SecondVirtualMac => Mac([0, 0, 0x5e, 0, vrrp_family, 0x80 + address_id]),
            MacKind::MulticastMac => Mac([0x03, 0xbf, 0, 0, 0, address_id]),
        }
    }

    /// Whether this owner accepts traffic for `address` sent to the `destination` MAC.
    pub(super) fn accepts(self, address: Address, destination: Mac) -> bool {
        destination == self.host.mac() || destination == self.mac_for(address)
    }
}

/// The current state of the external hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hosts {
    /// The owners of each address, oldest first.
    owners: BTreeMap<Address, Vec<Owner>>,
    /// Number of broadcast requests received for each load-balanced address. Determines which owner
    /// replies next.
    broadcast_counts: BTreeMap<Address, usize>,
    proxies: BTreeMap<Address, Host>,
    /// The owners that drop their address's traffic.
    hung: BTreeSet<(Address, Host)>,
    refusals: BTreeMap<(Address, Host), Refusal>,
    /// The hosts that deliver traffic from another subnet.
    deliveries: BTreeSet<(Address, Host)>,
    has_proxy_fabric: bool,
}

impl Default for Hosts {
    fn default() -> Self {
        Self::new(&History::default())
    }
}

impl Hosts {
    /// Returns the hosts' state before a history's first step.
    pub(super) fn new(history: &History) -> Self {
        let owned = Address::value_variants().iter().filter_map(|address| {
            Some((
                *address,
                vec![Owner::with_defaults(address.initial_owner()?)],
            ))
        });
        Self {
            owners: owned.collect(),
            broadcast_counts: BTreeMap::new(),
            proxies: BTreeMap::new(),
            hung: BTreeSet::new(),
            refusals: BTreeMap::new(),
            deliveries: BTreeSet::new(),
            has_proxy_fabric: history.has_proxy_fabric,
        }
    }

    pub(super) fn has_proxy_fabric(&self) -> bool {
        self.has_proxy_fabric
    }

    /// Returns `owner` as seen from the node. A fabric hides the real host.
    pub(super) fn seen_from_node(&self, owner: Owner) -> Owner {
        if self.has_proxy_fabric {
            Owner::with_defaults(FABRIC)
        } else {
            owner
        }
    }

    /// Returns the owners that answer requests for `address`. A fabric answers even if the address
    /// is unowned.
    pub(super) fn responders(&self, address: Address) -> Vec<Owner> {
        if self.has_proxy_fabric {
            vec![Owner::with_defaults(FABRIC)]
        } else {
            self.owners(address).to_vec()
        }
    }

    /// Handles a request sent to `destination` and returns the owners that answer it.
    pub(super) fn on_request(&mut self, address: Address, destination: Mac) -> Vec<Owner> {
        let mut owners = self.responders(address);
        if !destination.is_multicast() {
            owners.retain(|owner| owner.accepts(address, destination));
        } else if let Some(count) = self.broadcast_counts.get_mut(&address) {
            // The address is load-balanced, so its owners take turns.
            *count += 1;
            let next = owners.into_iter().cycle().nth(*count);
            return next.into_iter().collect();
        }
        owners
    }

    /// Returns the proxy that answers requests for `address` but drops its traffic, unless a fabric
    /// hides it.
    pub(super) fn proxy(&self, address: Address) -> Option<Host> {
        if self.has_proxy_fabric {
            return None;
        }
        self.proxies.get(&address).copied()
    }

    /// Returns the visible owner that answers traffic for `address` sent to `destination`.
    pub(super) fn receiver(&self, address: Address, destination: Mac) -> Option<Owner> {
        self.owners(address)
            .iter()
            .filter(|owner| !self.hung.contains(&(address, owner.host)))
            .map(|owner| self.seen_from_node(*owner))
            .find(|owner| owner.accepts(address, destination))
    }

    /// Returns the host that refuses traffic for `address` sent to `destination`, and how.
    pub(super) fn refusal(&self, address: Address, destination: Mac) -> Option<(Host, Refusal)> {
        self.refusals
            .iter()
            .find(|((refused, host), _)| *refused == address && host.mac() == destination)
            .filter(|_| !self.has_proxy_fabric)
            .map(|((_, host), refusal)| (*host, *refusal))
    }

    /// Returns the hosts that deliver traffic from another subnet, unless a fabric hides them.
    pub(super) fn deliveries(&self) -> impl Iterator<Item = (Address, Host)> {
        let deliveries = self.deliveries.iter().copied();
        deliveries.filter(|_| !self.has_proxy_fabric)
    }

    /// Whether a MAC that serves nothing replies for `address`: a proxy, or an owner that hangs.
    pub(super) fn has_useless_responder(&self, address: Address) -> bool {
        self.proxy(address).is_some() || self.hung.iter().any(|(hung, _)| *hung == address)
    }

    pub(super) fn apply(&mut self, step: &Step) {
        match *step {
            Step::Move(address, owner) => {
                self.broadcast_counts.remove(&address);
                self.hung.retain(|(hung, _)| *hung != address);
                self.owners.insert(address, vec![owner]);
            }
            Step::Hang(address, host) => {
                self.hung.insert((address, host));
            }
            Step::Refuse(address, host, refusal) => {
                self.refusals.insert((address, host), refusal);
            }
            Step::Deliver(address, host) => {
                self.deliveries.insert((address, host));
            }
            Step::Balance(address, host) => {
                self.apply(&Step::Share(address, Owner::with_defaults(host)));
                self.broadcast_counts.insert(address, 0);
            }
            Step::Proxy(address, host) => {
                self.proxies.insert(address, host);
            }
            Step::DrainNode(address) => {
                self.owners.remove(&address);
            }
            Step::Share(address, owner) => {
                // Remove the host first, so that it is not listed twice.
                self.apply(&Step::Leave(address, owner.host));
                self.owners.entry(address).or_default().push(owner);
            }
            Step::Leave(address, host) => {
                if self.proxies.get(&address) == Some(&host) {
                    self.proxies.remove(&address);
                }
                self.hung.remove(&(address, host));
                self.refusals.remove(&(address, host));
                self.deliveries.remove(&(address, host));
                self.broadcast_counts.remove(&address);
                let owners = self.owners.entry(address).or_default();
                owners.retain(|owner| owner.host != host);
            }
            _ => {}
        }
    }

    pub(super) fn owners(&self, address: Address) -> &[Owner] {
        self.owners.get(&address).map_or(&[], Vec::as_slice)
    }

    pub(super) fn owner(&self, address: Address, host: Host) -> Option<Owner> {
        self.owners(address)
            .iter()
            .copied()
            .find(|owner| owner.host == host)
    }

    /// Whether `destination` is a right MAC for `address`, even if its owner hangs.
    pub(super) fn accepts(&self, address: Address, destination: Mac) -> bool {
        let mut owners = self.owners(address).iter();
        owners.any(|owner| self.seen_from_node(*owner).accepts(address, destination))
    }
}
