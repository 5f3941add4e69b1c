//! Merges the counts of the interfaces in a bond, or behind a patch port, into counts for one uplink.
//!
//! A switch that knows nothing of a bond (balance-slb, active-backup) floods a frame to every member, also one that
//! has left by another member. Open vSwitch drops these copies, but the eBPF programs run before it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{RequestCounts, SenderCounts, VlanAddress};
use crate::{base::time::Millis, ids::Mac, model::topology::BridgeGroup};

/// On a bond, an incoming frame within this time after an outgoing one with the same MAC and address counts as a copy
/// that the physical switch has flooded back, in ms.
const REFLECTION_MS: u64 = 1_000;

/// Identifies a sender: whether its frames are outgoing, the claimed address and MAC, and whether the Ethernet source
/// differs from that MAC.
type Key = (bool, VlanAddress, Mac, bool);

/// An interface's name, and the senders that its eBPF program has counted.
pub type InterfaceSenders = (Arc<str>, Vec<SenderCounts>);

/// One sender's counts, merged over all interfaces.
#[derive(Clone, Debug, Default)]
struct Merged {
    /// The merged counts; `None` while all frames were this node's own, flooded back by the switch.
    total: Option<SenderCounts>,
    /// What each interface had counted at the last reading.
    counted: Vec<(Arc<str>, [u64; 3])>,
}

/// The merged ARP and NDP senders of an uplink's interfaces. The eBPF programs' maps bound their number.
#[derive(Clone, Debug, Default)]
pub struct UplinkCounts {
    senders: BTreeMap<Key, Merged>,
    /// The interfaces of the last reading.
    interfaces: BTreeSet<Arc<str>>,
}

impl UplinkCounts {
    /// Merges a reading of all interfaces. Returns the senders as the group's bridge sees them, incoming ones first,
    /// and the number of incoming frames since the last reading.
    pub fn read(
        &mut self,
        group: &BridgeGroup,
        reading: Vec<InterfaceSenders>,
    ) -> (Vec<SenderCounts>, u64) {
        let interfaces = reading.iter().map(|(name, _)| Arc::clone(name)).collect();
        let former_interfaces = std::mem::replace(&mut self.interfaces, interfaces);
        let copies = group_by_sender(group, reading);
        let is_bond = group
            .uplink_path
            .as_ref()
            .is_some_and(|path| path.bond.is_some());
        let is_reflected = |(is_leaving, place, mac, is_proxied): Key, last: Millis| {
            let sent = copies.get(&(true, place, mac, is_proxied));
            let mut sent = sent.into_iter().flatten();
            is_bond
                && !is_leaving
                && (mac == group.bridge_mac
                    || sent.any(|(_, copy)| last.since(copy.last) < REFLECTION_MS))
        };

        let mut former = std::mem::take(&mut self.senders);
        let mut frames = 0;
        for (&key, copies) in &copies {
            let mut merged = former.remove(&key).unwrap_or_default();
            let is_leaving = key.0;
            let is_known = merged.total.is_some();
            let mut new = [0; 3];
            for (interface, copy) in copies.iter().filter(|copy| !is_reflected(key, copy.1.last)) {
                // What an interface had counted before its first reading is of unknown age.
                if is_known && !former_interfaces.contains(interface) {
                    continue;
                }
                for (new, increase) in new
                    .iter_mut()
                    .zip(merged.new_frames(interface, copy.frames))
                {
                    // A frame leaves by one member, and may come in by all.
                    *new = if is_leaving {
                        *new + increase
                    } else {
                        increase.max(*new)
                    };
                }
                merged.note_times(copy);
            }

            if let Some(total) = &mut merged.total {
                for (total, new) in total.frames.iter_mut().zip(new) {
                    *total += new;
                }
            }
            if !is_leaving && self.interfaces.is_subset(&former_interfaces) {
                frames += new.iter().sum::<u64>();
            }
            let counted = copies
                .iter()
                .map(|(name, copy)| (Arc::clone(name), copy.frames));
            merged.counted = counted.collect();
            self.senders.insert(key, merged);
        }

        let totals = self
            .senders
            .values()
            .filter_map(|merged| merged.total.clone());
        (totals.collect(), frames)
    }

    /// Adds up the requests that have left by the interfaces, each for its VLAN on the group's bridge.
    #[must_use]
    pub fn requests(group: &BridgeGroup, counts: Vec<RequestCounts>) -> Vec<RequestCounts> {
        let mut sums = BTreeMap::<VlanAddress, (u64, Millis)>::new();
        for counts in counts {
            if let Some(target) = on_bridge(group, counts.target) {
                let (requests, last) = sums.entry(target).or_default();
                *requests += counts.requests;
                *last = counts.last.max(*last);
            }
        }
        let sums = sums.into_iter();
        sums.map(|(target, (requests, last))| RequestCounts {
            target,
            requests,
            last,
        })
        .collect()
    }
}

impl Merged {
    /// The sender's new frames on an interface since the last reading. The eBPF program may have restarted its counts.
    fn new_frames(&self, interface: &Arc<str>, mut frames: [u64; 3]) -> [u64; 3] {
        let before = self.counted.iter().find(|(name, _)| name == interface);
        let before = before.map_or([0; 3], |(_, before)| *before);
        if frames
            .iter()
            .zip(before)
            .all(|(now, before)| *now >= before)
        {
            for (now, before) in frames.iter_mut().zip(before) {
                *now -= before;
            }
        }
        frames
    }

    fn note_times(&mut self, copy: &SenderCounts) {
        let total = self.total.get_or_insert_with(|| SenderCounts {
            frames: [0; 3],
            ..copy.clone()
        });
        total.first = total.first.min(copy.first);
        total.last = total.last.max(copy.last);
        total.last_answer = total.last_answer.max(copy.last_answer);
    }
}

/// The senders of the VLANs that reach the group's bridge, each with its counts by interface.
fn group_by_sender(
    group: &BridgeGroup,
    reading: Vec<InterfaceSenders>,
) -> BTreeMap<Key, Vec<(Arc<str>, SenderCounts)>> {
    let mut copies = BTreeMap::<Key, Vec<_>>::new();
    for (interface, senders) in reading {
        for sender in senders {
            let Some(place) = on_bridge(group, sender.place) else {
                continue;
            };
            let key = (sender.port.is_none(), place, sender.mac, sender.is_proxied);
            let sender = SenderCounts {
                place,
                port: sender
                    .port
                    .as_ref()
                    .map(|_| Arc::clone(group.uplink_name())),
                ..sender
            };
            let copies = copies.entry(key).or_default();
            copies.push((Arc::clone(&interface), sender));
        }
    }
    copies
}

fn on_bridge(group: &BridgeGroup, place: VlanAddress) -> Option<VlanAddress> {
    let vlan = group.vlan_from_wire(place.vlan)?;
    Some(VlanAddress { vlan, ..place })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Node, number};

    const HOST: Mac = Mac([2, 0, 0, 0, 0, 9]);

    fn group() -> BridgeGroup {
        let node = Node::behind_patch_port(&["eth0", "eth1"], &[("tag", number(100))]);
        node.topology().groups.remove(0)
    }

    /// A sender on VLAN 100 with `announcements` frames, the last one at `second`.
    fn incoming(mac: Mac, announcements: u64, second: u64) -> SenderCounts {
        SenderCounts {
            place: VlanAddress {
                vlan: 100,
                address: "172.18.0.9".parse().unwrap(),
            },
            mac,
            is_proxied: false,
            port: Some("member".into()),
            frames: [0, 0, announcements],
            first: Millis(0),
            last: Millis(second * 1_000),
            last_answer: None,
        }
    }

    fn reading(eth0: &[SenderCounts], eth1: &[SenderCounts]) -> Vec<InterfaceSenders> {
        vec![
            ("eth0".into(), eth0.to_vec()),
            ("eth1".into(), eth1.to_vec()),
        ]
    }

    #[test]
    fn a_broadcast_on_both_members_counts_once_and_counting_goes_on_if_one_fails() {
        let group = group();
        let mut counts = UplinkCounts::default();
        let mut read = |eth0, eth1, second| {
            let members = [eth0, eth1].map(|frames| [incoming(HOST, frames, second)]);
            let (senders, frames) = counts.read(&group, reading(&members[0], &members[1]));
            let [sender] = senders.try_into().unwrap();
            assert_eq!(sender.port.as_deref(), Some("patch-ex-to-phy"));
            assert_eq!(sender.place.vlan, 0);
            (sender.frames[2], frames)
        };
        assert_eq!(read(100, 5, 1), (100, 0), "the first reading has no rate");
        assert_eq!(read(103, 8, 3), (103, 3));
        assert_eq!(read(103, 10, 5), (105, 2), "eth0 has failed");
        assert_eq!(read(103, 1, 7), (106, 1), "eth1 counts from zero again");
    }

    #[test]
    fn frames_of_this_node_that_the_switch_floods_back_are_no_neighbours() {
        let group = group();
        let mut counts = UplinkCounts::default();
        let leaving = SenderCounts {
            port: None,
            ..incoming(HOST, 4, 1)
        };
        let reflected = [incoming(HOST, 4, 1), incoming(group.bridge_mac, 9, 1)];
        let sent = std::slice::from_ref(&leaving);
        let (senders, _) = counts.read(&group, reading(sent, &reflected));
        assert!(matches!(&senders[..], [only] if only.port.is_none()));
        // The virtual machine has moved to another node.
        let moved = [incoming(HOST, 5, 9)];
        let (senders, frames) = counts.read(&group, reading(sent, &moved));
        assert_eq!((senders[0].frames, frames), ([0, 0, 1], 1));
        assert!(senders[0].port.is_some());
    }

    #[test]
    fn vlans_that_do_not_reach_the_bridge_are_left_out() {
        let group = group();
        let mut other = incoming(HOST, 1, 1);
        let request = |vlan, requests, last| RequestCounts {
            target: VlanAddress {
                vlan,
                ..other.place
            },
            requests,
            last: Millis(last),
        };
        let counted = vec![request(100, 2, 7), request(0, 9, 9), request(100, 3, 5)];
        assert_eq!(UplinkCounts::requests(&group, counted), [request(0, 5, 7)]);
        other.place.vlan = 200;
        let (senders, _) = UplinkCounts::default().read(&group, reading(&[other], &[]));
        assert_eq!(senders, []);
    }
}
