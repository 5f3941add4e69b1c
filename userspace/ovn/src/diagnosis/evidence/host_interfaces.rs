//! The host's interfaces other than the bridge. The eBPF program on the uplink also counts their frames, which are no
//! evidence about the bridge or its neighbours.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{InterfaceSenders, SenderCounts, VlanAddress};
use crate::{ids::Mac, model::topology::BridgeGroup};

/// The host's interfaces, except the bridge's own.
#[derive(Clone, Debug, Default)]
pub struct HostInterfaces {
    /// An interface's name for each MAC.
    pub macs: BTreeMap<Mac, Arc<str>>,
    /// The addresses of these interfaces.
    pub addresses: BTreeSet<IpAddr>,
    /// The parent and the ID of each VLAN interface on a port of the bridge, or behind its uplink.
    pub vlans: BTreeSet<(Arc<str>, u16)>,
    /// The interfaces in the node's subnet that answer ARP requests for the node's address.
    pub responders: Vec<ArpResponder>,
}

/// An interface that answers ARP requests for the addresses of other interfaces, as Linux does by default.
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
    /// Whether a VLAN interface takes these frames before the kernel's datapath gets them. The routers' VLAN does not
    /// count: its frames show why the routers learn nothing.
    fn intercepts(&self, group: &BridgeGroup, interface: &Arc<str>, vlan: u16) -> bool {
        vlan != 0
            && group.has_kernel_datapath()
            && group.wire_vlan() != Some(vlan)
            && self.vlans.contains(&(Arc::clone(interface), vlan))
    }
}

/// Removes the senders that do not concern a bridge from each reading.
#[derive(Clone, Debug, Default)]
pub struct HostTraffic {
    /// The incoming frames of each sender on the host's VLANs at the last reading. The eBPF maps bound the size.
    counted: BTreeMap<(Arc<str>, VlanAddress, Mac, bool), u64>,
}

impl HostTraffic {
    /// Removes the senders on the host's VLANs, and the frames that another interface of the host has sent by the
    /// uplink, as a bond does when it fails over. Returns the new incoming frames on those VLANs, by interface.
    pub fn remove(
        &mut self,
        group: &BridgeGroup,
        host: &HostInterfaces,
        reading: &mut [InterfaceSenders],
    ) -> BTreeMap<Arc<str>, u64> {
        let is_from_host = |sender: &&SenderCounts| {
            sender.port.is_none()
                && host.macs.contains_key(&sender.mac)
                && ![Some(group.bridge_mac), group.other_mac].contains(&Some(sender.mac))
        };
        let uplink_reading = reading
            .iter()
            .filter(|(name, _)| group.counted_interfaces().any(|own| own == name));
        let sent = uplink_reading
            .flat_map(|(_, senders)| senders)
            .filter(is_from_host);
        // A switch may send these frames back, so the direction does not matter below.
        let sent: BTreeSet<_> = sent.map(|sender| (sender.place, sender.mac)).collect();

        let previous = std::mem::take(&mut self.counted);
        let mut frames = BTreeMap::new();
        for (interface, senders) in reading {
            let intercepted = senders.extract_if(.., |sender| {
                host.intercepts(group, interface, sender.place.vlan)
            });
            for sender in intercepted.filter(|sender| sender.port.is_some()) {
                let key = (
                    Arc::clone(interface),
                    sender.place,
                    sender.mac,
                    sender.is_proxied,
                );
                let total: u64 = sender.frames.iter().sum();
                // The program may have evicted the sender in between.
                let before = previous.get(&key).filter(|before| **before <= total);
                *frames.entry(Arc::clone(interface)).or_default() += total - before.unwrap_or(&0);
                self.counted.insert(key, total);
            }
            senders.retain(|sender| !sent.contains(&(sender.place, sender.mac)));
        }
        frames
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::time::Millis, fixtures::Recorded};

    const PEER: Mac = Mac([2, 0, 0, 0, 0, 9]);
    const MEMBER: Mac = Mac([2, 0, 0, 0, 0, 2]);

    fn sender(vlan: u16, mac: Mac, is_incoming: bool, requests: u64) -> SenderCounts {
        SenderCounts {
            place: VlanAddress {
                vlan,
                address: "fe80::42:acff:fe12:3".parse().unwrap(),
            },
            mac,
            is_proxied: false,
            port: is_incoming.then(|| "bond0".into()),
            frames: [requests, 0, 0],
            first: Millis(0),
            last: Millis(0),
            last_answer: None,
        }
    }

    /// The senders that remain, and the new frames on the host's VLAN 300.
    fn read(
        traffic: &mut HostTraffic,
        datapath: &str,
        senders: &[SenderCounts],
    ) -> (Vec<SenderCounts>, u64) {
        let mut group = Recorded::WITHOUT_AGENT.topology().groups[0].clone();
        group.datapath_type = datapath.into();
        let uplink = Arc::clone(group.uplink_name());
        let host = HostInterfaces {
            macs: [MEMBER, group.bridge_mac]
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
    fn frames_on_a_vlan_of_the_host_reach_only_a_bridge_in_userspace() {
        let mut traffic = HostTraffic::default();
        for (requests, new) in [(5, 5), (8, 3), (2, 2)] {
            let senders = [200, 300].map(|vlan| sender(vlan, PEER, true, requests));
            assert_eq!(
                read(&mut traffic, "system", &senders),
                (senders[..1].to_vec(), new)
            );
        }
        let senders = vec![sender(300, PEER, true, 1)];
        assert_eq!(read(&mut traffic, "netdev", &senders), (senders, 0));
    }

    #[test]
    fn frames_from_a_bond_member_are_removed_but_not_those_from_a_pod_or_a_second_nic() {
        let remaining =
            |senders: &[_]| read(&mut HostTraffic::default(), "system", senders).0.len();
        let sent = sender(0, MEMBER, false, 1);
        let incoming = sender(0, MEMBER, true, 1);
        assert_eq!(remaining(&[sent, incoming.clone()]), 0);
        assert_eq!(remaining(&[incoming, sender(0, PEER, false, 1)]), 2);
    }
}
