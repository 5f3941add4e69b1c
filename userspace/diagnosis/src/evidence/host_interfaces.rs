//! Filters out traffic that belongs to the host's other interfaces. The eBPF program on the uplink
//! counts these frames too, but they are irrelevant to the bridge and its neighbours.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::model::topology::BridgeGroup;

use super::{HostLinks, InterfaceSenders, SenderCounts, VlanAddress};

/// The host's interfaces, excluding the bridge itself.
#[derive(Clone, Debug, Default)]
pub struct HostInterfaces {
    /// Interface names, keyed by MAC.
    pub macs: BTreeMap<Mac, Arc<str>>,
    /// The addresses of these interfaces.
    pub addresses: BTreeSet<IpAddr>,
    /// The state of the bridge's interface, and of its ports.
    pub links: HostLinks,
    /// The `(parent, VLAN ID)` of each VLAN interface on a bridge port or behind the uplink.
    pub vlans: BTreeSet<(Arc<str>, u16)>,
    /// The interfaces in the node's subnet that answer ARP requests for the node's address.
    pub responders: Vec<ArpResponder>,
}

/// An interface that answers ARP requests for the addresses of other interfaces, as Linux does by
/// default.
#[derive(Clone, Debug)]
pub struct ArpResponder {
    /// The interface's name.
    pub name: Arc<str>,
    /// The interface's MAC.
    pub mac: Mac,
    /// The hosts that the interface has exchanged ARP with.
    pub neighbours: BTreeSet<IpAddr>,
}

impl HostInterfaces {
    /// Returns the addresses and MACs that these interfaces have claimed in outgoing frames.
    fn outgoing_claims(
        &self,
        group: &BridgeGroup,
        reading: &[InterfaceSenders],
    ) -> BTreeSet<(VlanAddress, Mac)> {
        let is_bridge_mac =
            |mac: Mac| mac == group.bridge_mac || Some(mac) == group.mismatched_host_mac;
        reading
            .iter()
            .filter(|(name, _)| group.counted_interfaces().any(|counted| counted == name))
            .flat_map(|(_, senders)| senders)
            .filter(|sender| !is_incoming(sender))
            .filter(|sender| self.macs.contains_key(&sender.mac) && !is_bridge_mac(sender.mac))
            .map(|sender| (sender.claimed_address, sender.mac))
            .collect()
    }

    /// Whether a VLAN interface intercepts these frames before they reach the kernel datapath. The
    /// routers' VLAN is exempt, because its frames are needed to diagnose why the routers are not
    /// learning.
    fn intercepts(&self, group: &BridgeGroup, interface: &Arc<str>, vlan: u16) -> bool {
        vlan != 0
            && group.has_kernel_datapath()
            && group.wire_vlan() != Some(vlan)
            && self.vlans.contains(&(Arc::clone(interface), vlan))
    }
}

/// Filters each reading of the eBPF maps down to the senders that are relevant to a bridge.
#[derive(Clone, Debug, Default)]
pub struct HostTraffic {
    /// Incoming frame counts per sender on the host's VLANs, as of the last reading. Bounded by the
    /// size of the eBPF maps.
    last_counts: BTreeMap<SenderKey, u64>,
}

/// Identifies one sender's eBPF counters on one interface.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SenderKey {
    interface: Arc<str>,
    address: VlanAddress,
    mac: Mac,
    is_proxied: bool,
}

impl HostTraffic {
    /// Removes senders on the host's VLANs, along with frames that another host interface sent on
    /// the uplink (during a bond failover, for example). Returns the number of new incoming frames
    /// on those VLANs per interface.
    pub fn remove(
        &mut self,
        group: &BridgeGroup,
        host: &HostInterfaces,
        reading: &mut [InterfaceSenders],
    ) -> BTreeMap<Arc<str>, u64> {
        // A switch may reflect these frames, so they are removed below regardless of direction.
        let host_claims = host.outgoing_claims(group, reading);

        let previous = std::mem::take(&mut self.last_counts);
        let mut new_frames = BTreeMap::new();
        for (interface, senders) in reading {
            let intercepted = senders.extract_if(.., |sender| {
                host.intercepts(group, interface, sender.claimed_address.vlan)
            });
            for sender in intercepted.filter(is_incoming) {
                let key = SenderKey {
                    interface: Arc::clone(interface),
                    address: sender.claimed_address,
                    mac: sender.mac,
                    is_proxied: sender.is_proxied,
                };
                let total: u64 = sender.frames.iter().sum();
                // The counter restarts if the eBPF program evicted the sender in the meantime.
                let before = previous.get(&key).filter(|before| **before <= total);
                *new_frames.entry(Arc::clone(interface)).or_default() +=
                    total - before.unwrap_or(&0);
                self.last_counts.insert(key, total);
            }
            senders.retain(|sender| !host_claims.contains(&(sender.claimed_address, sender.mac)));
        }
        new_frames
    }
}

const fn is_incoming(sender: &SenderCounts) -> bool {
    // Outgoing frames have no ingress port.
    sender.port.is_some()
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::{base::time::Millis, fixtures::Recorded};

    use super::*;

    const PEER: Mac = Mac([2, 0, 0, 0, 0, 9]);
    const BOND_MEMBER: Mac = Mac([2, 0, 0, 0, 0, 2]);

    fn outgoing(vlan: u16, mac: Mac, requests: u64) -> SenderCounts {
        SenderCounts {
            port: None,
            ..incoming(vlan, mac, requests)
        }
    }

    fn incoming(vlan: u16, mac: Mac, requests: u64) -> SenderCounts {
        let replies = 0;
        let announcements = 0;
        SenderCounts {
            port: Some("bond0".into()),
            frames: [requests, replies, announcements],
            first: Millis(0),
            last: Millis(0),
            ..SenderCounts::new(
                VlanAddress {
                    vlan,
                    address: "fe80::42:acff:fe12:3".parse().unwrap(),
                },
                mac,
            )
        }
    }

    /// Runs the filter. Returns the remaining senders and the new frame count on host VLAN 300.
    fn run_filter(
        traffic: &mut HostTraffic,
        datapath: &str,
        senders: &[SenderCounts],
    ) -> (Vec<SenderCounts>, u64) {
        let mut group = Recorded::WITHOUT_AGENT.topology().groups[0].clone();
        group.datapath_type = datapath.into();
        let uplink = Arc::clone(group.uplink_name());
        let host = HostInterfaces {
            macs: [BOND_MEMBER, group.bridge_mac]
                .map(|mac| (mac, "eth1".into()))
                .into(),
            vlans: [(Arc::clone(&uplink), 300)].into(),
            ..HostInterfaces::default()
        };
        let mut reading = [(uplink, senders.to_vec())];
        let frames = traffic.remove(&group, &host, &mut reading);
        let [(_, senders)] = reading;
        (senders, frames.values().sum())
    }

    #[test]
    fn host_vlan_frames_only_reach_userspace_datapath() {
        let mut traffic = HostTraffic::default();
        // The counter rises from 5 to 8, and then restarts and reaches 2.
        for (requests, new_frames) in [(5, 5), (8, 3), (2, 2)] {
            let senders = [200, 300].map(|vlan| incoming(vlan, PEER, requests));
            assert_eq!(
                run_filter(&mut traffic, "system", &senders),
                (senders[..1].to_vec(), new_frames)
            );
        }
        let senders = vec![incoming(300, PEER, 1)];
        assert_eq!(run_filter(&mut traffic, "netdev", &senders), (senders, 0));
    }

    #[test]
    fn host_mac_is_filtered_only_if_it_also_sent_on_uplink() {
        let remaining = |senders: &[_]| {
            let (kept, _) = run_filter(&mut HostTraffic::default(), "system", senders);
            kept.len()
        };
        let sent = outgoing(0, BOND_MEMBER, 1);
        let received = incoming(0, BOND_MEMBER, 1);
        assert_eq!(remaining(&[sent, received.clone()]), 0);
        assert_eq!(remaining(&[received, outgoing(0, PEER, 1)]), 2);
    }
}
