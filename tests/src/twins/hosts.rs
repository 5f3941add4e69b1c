//! Which hosts own which addresses, and with which MAC.

use std::collections::BTreeMap;

use clap::ValueEnum as _;

use super::history::{Address, Host, MacKind, Owner, Step};
use crate::frames::Mac;

impl Host {
    pub(super) fn mac(self) -> Mac {
        Mac([0x02, 0, 0, 0, 0x0a, self.0])
    }
}

impl Owner {
    /// The MAC that it puts into ARP and NDP for the address.
    pub(super) fn mac_for(self, address: Address) -> Mac {
        let number = address as u8 + 1;
        match self.mac {
            MacKind::OwnMac => self.host.mac(),
            MacKind::VirtualMac => Mac([0, 0, 0x5e, 0, 1 + u8::from(address.is_ipv6()), number]),
            MacKind::MulticastMac => Mac([0x03, 0xbf, 0, 0, 0, number]),
        }
    }

    /// Whether it takes a frame for the address that goes to this MAC.
    pub(super) fn accepts(self, address: Address, destination: Mac) -> bool {
        destination == self.host.mac() || destination == self.mac_for(address)
    }
}

/// The owners of each address, the earliest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hosts(BTreeMap<Address, Vec<Owner>>);

impl Default for Hosts {
    fn default() -> Self {
        let addresses = Address::value_variants().iter();
        let owned = addresses.filter_map(|it| Some((*it, vec![Owner::plain(it.first_owner()?)])));
        Self(owned.collect())
    }
}

impl Hosts {
    pub(super) fn apply(&mut self, step: &Step) {
        match *step {
            Step::Move(address, owner) => drop(self.0.insert(address, vec![owner])),
            Step::Share(address, owner) => {
                self.apply(&Step::Leave(address, owner.host));
                self.0.entry(address).or_default().push(owner);
            }
            Step::Leave(address, host) => {
                let owners = self.0.entry(address).or_default();
                owners.retain(|owner| owner.host != host);
            }
            _ => {}
        }
    }

    pub(super) fn owners(&self, address: Address) -> &[Owner] {
        self.0.get(&address).map_or(&[], Vec::as_slice)
    }

    pub(super) fn owner(&self, address: Address, host: Host) -> Option<Owner> {
        let mut owners = self.owners(address).iter().copied();
        owners.find(|owner| owner.host == host)
    }

    /// Whether a packet for the address arrives if it is sent to this MAC.
    pub(super) fn accepts(&self, address: Address, destination: Mac) -> bool {
        let mut owners = self.owners(address).iter();
        owners.any(|owner| owner.accepts(address, destination))
    }
}
