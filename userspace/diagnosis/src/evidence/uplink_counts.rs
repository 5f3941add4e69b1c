//! Merges per-interface counters into a single set when the uplink is a bond or sits behind a patch
//! port.
//!
//! A switch that is unaware of the bond (balance-slb, active-backup) floods frames to every member,
//! including frames sent by another member. Open vSwitch drops these copies, but only after the
//! eBPF programs have counted them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{base::time::Millis, model::topology::BridgeGroup};

use super::{RequestCounts, SenderCounts, VlanAddress};

/// On a bond, an incoming frame is treated as reflected by the switch if we sent one with the same
/// MAC and address within this many ms.
const REFLECTION_MS: u64 = 1_000;

/// Identifies a sender. Incoming senders sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SenderKey {
    is_outgoing: bool,
    address: VlanAddress,
    mac: Mac,
    /// Whether the Ethernet source differs from the claimed MAC.
    is_proxied: bool,
}

/// An interface's name, and the senders that its eBPF program has counted.
pub(crate) type InterfaceSenders = (Arc<str>, Vec<SenderCounts>);

/// One sender's counts, merged over all interfaces.
#[derive(Clone, Debug, Default)]
struct MergedSender {
    /// The merged counts, or `None` if every frame so far was one of ours reflected by the switch.
    total: Option<SenderCounts>,
    /// Each interface's counters at the last reading.
    last_counts: Vec<(Arc<str>, [u64; 3])>,
}

/// ARP and NDP senders, merged across an uplink's interfaces. Bounded by the size of the eBPF maps.
#[derive(Clone, Debug, Default)]
pub struct UplinkCounts {
    senders: BTreeMap<SenderKey, MergedSender>,
    /// The interfaces present in the last reading.
    interfaces: BTreeSet<Arc<str>>,
}

impl UplinkCounts {
    /// Merges a reading of all interfaces. Returns the senders as the group's bridge sees them,
    /// incoming ones first, and the number of incoming frames since the last reading.
    pub fn merge_senders(
        &mut self,
        group: &BridgeGroup,
        reading: Vec<InterfaceSenders>,
    ) -> (Vec<SenderCounts>, u64) {
        let interfaces = reading.iter().map(|(name, _)| Arc::clone(name)).collect();
        let previous_interfaces = std::mem::replace(&mut self.interfaces, interfaces);
        let counts_by_sender = group_by_sender(group, reading);
        let is_bond = group
            .uplink_path
            .as_ref()
            .is_some_and(|path| path.bond.is_some());
        // An incoming frame is our own if it has this node's MAC, or if we just sent one like it.
        let is_reflected = |key: SenderKey, received_at: Millis| {
            let mut sent = counts_by_sender
                .get(&SenderKey {
                    is_outgoing: true,
                    ..key
                })
                .into_iter()
                .flatten();
            is_bond
                && !key.is_outgoing
                && (key.mac == group.bridge_mac
                    || sent.any(|(_, outgoing)| received_at.since(outgoing.last) < REFLECTION_MS))
        };

        let mut previous = std::mem::take(&mut self.senders);
        let mut incoming_frames = 0;
        for (&key, per_interface) in &counts_by_sender {
            let mut merged = previous.remove(&key).unwrap_or_default();
            let is_outgoing = key.is_outgoing;
            let is_known = merged.total.is_some();
            // The increase in `[requests, replies, announcements]`.
            let mut new_frames = [0; 3];
            for (interface, counts) in per_interface
                .iter()
                .filter(|(_, counts)| !is_reflected(key, counts.last))
            {
                // Skip an interface's first reading, since the age of those frames is unknown.
                if is_known && !previous_interfaces.contains(interface) {
                    continue;
                }
                for (new, increase) in new_frames
                    .iter_mut()
                    .zip(merged.new_frames(interface, counts.frames))
                {
                    // A frame is sent on only one member, but may be received on all of them.
                    *new = if is_outgoing {
                        *new + increase
                    } else {
                        increase.max(*new)
                    };
                }
                merged.merge_timestamps(counts);
            }

            if let Some(total) = &mut merged.total {
                for (total, new) in total.frames.iter_mut().zip(new_frames) {
                    *total += new;
                }
            }
            // A newly added interface brings frames of unknown age, which would distort the rate.
            if !is_outgoing && self.interfaces.is_subset(&previous_interfaces) {
                incoming_frames += new_frames.iter().sum::<u64>();
            }
            let last_counts = per_interface
                .iter()
                .map(|(name, counts)| (Arc::clone(name), counts.frames));
            merged.last_counts = last_counts.collect();
            self.senders.insert(key, merged);
        }

        let totals = self
            .senders
            .values()
            .filter_map(|merged| merged.total.clone());
        (totals.collect(), incoming_frames)
    }

    /// Sums outgoing requests across interfaces, translating each VLAN to the one used on the
    /// group's bridge.
    #[must_use]
    pub fn merge_requests(group: &BridgeGroup, counts: Vec<RequestCounts>) -> Vec<RequestCounts> {
        let mut sums = BTreeMap::<VlanAddress, (u64, Millis)>::new();
        for counts in counts {
            if let Some(target) = to_bridge_vlan(group, counts.target) {
                let (requests, last) = sums.entry(target).or_default();
                *requests += counts.requests;
                *last = counts.last.max(*last);
            }
        }
        sums.into_iter()
            .map(|(target, (requests, last))| RequestCounts {
                target,
                requests,
                last,
            })
            .collect()
    }
}

impl MergedSender {
    /// Returns the sender's new frames on an interface since the last reading, allowing for eBPF
    /// counter resets.
    fn new_frames(&self, interface: &Arc<str>, mut frames: [u64; 3]) -> [u64; 3] {
        let before = self.last_counts.iter().find(|(name, _)| name == interface);
        let before = before.map_or([0; 3], |(_, before)| *before);
        let was_reset = frames
            .iter()
            .zip(before)
            .any(|(count, before)| *count < before);
        if !was_reset {
            for (count, before) in frames.iter_mut().zip(before) {
                *count -= before;
            }
        }
        frames
    }

    fn merge_timestamps(&mut self, counts: &SenderCounts) {
        let total = self.total.get_or_insert_with(|| SenderCounts {
            frames: [0; 3],
            ..counts.clone()
        });
        total.first = total.first.min(counts.first);
        total.last = total.last.max(counts.last);
        total.last_answer = total.last_answer.max(counts.last_answer);
    }
}

/// Groups per-interface counts by sender, skipping VLANs that do not reach the group's bridge.
fn group_by_sender(
    group: &BridgeGroup,
    reading: Vec<InterfaceSenders>,
) -> BTreeMap<SenderKey, Vec<(Arc<str>, SenderCounts)>> {
    let mut by_sender = BTreeMap::<SenderKey, Vec<_>>::new();
    for (interface, senders) in reading {
        for sender in senders {
            let Some(address) = to_bridge_vlan(group, sender.claimed_address) else {
                continue;
            };
            let key = SenderKey {
                is_outgoing: sender.port.is_none(),
                address,
                mac: sender.mac,
                is_proxied: sender.is_proxied,
            };
            let sender = SenderCounts {
                // Attribute incoming frames to the uplink, whichever interface received them.
                port: sender
                    .port
                    .as_ref()
                    .map(|_| Arc::clone(group.uplink_name())),
                ..sender.with_claimed_address(address)
            };
            let per_interface = by_sender.entry(key).or_default();
            per_interface.push((Arc::clone(&interface), sender));
        }
    }
    by_sender
}

fn to_bridge_vlan(group: &BridgeGroup, on_wire: VlanAddress) -> Option<VlanAddress> {
    let vlan = group.vlan_from_wire(on_wire.vlan)?;
    Some(VlanAddress { vlan, ..on_wire })
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::fixtures::{Node, number};

    use super::*;

    const HOST: Mac = Mac([2, 0, 0, 0, 0, 9]);

    fn group() -> BridgeGroup {
        let node = Node::behind_patch_port(&["eth0", "eth1"], &[("tag", number(100))]);
        node.topology().groups.remove(0)
    }

    /// A sender on VLAN 100 with `announcements` frames, the last one at `second`.
    fn incoming(mac: Mac, announcements: u64, second: u64) -> SenderCounts {
        SenderCounts {
            port: Some("member".into()),
            frames: [0, 0, announcements],
            first: Millis(0),
            last: Millis(second * 1_000),
            ..SenderCounts::new(
                VlanAddress {
                    vlan: 100,
                    address: "172.18.0.9".parse().unwrap(),
                },
                mac,
            )
        }
    }

    fn reading(eth0: &[SenderCounts], eth1: &[SenderCounts]) -> Vec<InterfaceSenders> {
        vec![
            ("eth0".into(), eth0.to_vec()),
            ("eth1".into(), eth1.to_vec()),
        ]
    }

    #[test]
    fn broadcasts_are_counted_once_even_after_member_failure() {
        let group = group();
        let mut counts = UplinkCounts::default();
        // Takes the counters of eth0 and eth1 and the time in seconds. Returns the merged total and
        // the number of new frames.
        let mut read = |eth0, eth1, second| {
            let on_eth0 = [incoming(HOST, eth0, second)];
            let on_eth1 = [incoming(HOST, eth1, second)];
            let (senders, frames) = counts.merge_senders(&group, reading(&on_eth0, &on_eth1));
            let [sender] = senders.try_into().unwrap();
            assert_eq!(sender.port.as_deref(), Some("patch-ex-to-phy"));
            assert_eq!(sender.claimed_address.vlan, 0);
            let [_requests, _replies, announcements] = sender.frames;
            (announcements, frames)
        };
        assert_eq!(read(100, 5, 1), (100, 0), "the first reading has no rate");
        assert_eq!(read(103, 8, 3), (103, 3));
        assert_eq!(read(103, 10, 5), (105, 2), "eth0 has failed");
        assert_eq!(read(103, 1, 7), (106, 1), "the eth1 counter was reset");
    }

    #[test]
    fn reflected_frames_are_ignored() {
        let group = group();
        let mut counts = UplinkCounts::default();
        let outgoing = SenderCounts {
            port: None,
            ..incoming(HOST, 4, 1)
        };
        let reflected = [incoming(HOST, 4, 1), incoming(group.bridge_mac, 9, 1)];
        let sent = std::slice::from_ref(&outgoing);
        let (senders, _) = counts.merge_senders(&group, reading(sent, &reflected));
        assert!(matches!(&senders[..], [only] if only.port.is_none()));
        // Eight seconds later, the same sender has moved to another node, as a VM might. Its frame
        // is no longer a reflection.
        let moved = [incoming(HOST, 5, 9)];
        let (senders, frames) = counts.merge_senders(&group, reading(sent, &moved));
        assert_eq!((senders[0].frames, frames), ([0, 0, 1], 1));
        assert!(senders[0].port.is_some());
    }

    #[test]
    fn unrelated_vlans_are_ignored() {
        let group = group();
        let mut other = incoming(HOST, 1, 1);
        let request = |vlan, requests, last| RequestCounts {
            target: VlanAddress {
                vlan,
                ..other.claimed_address
            },
            requests,
            last,
        };
        // VLAN 100 on the wire is untagged (0) on the bridge.
        let wire_vlan = 100;
        let untagged = 0;
        let wire_counts = vec![
            request(wire_vlan, 2, Millis(7)),
            request(untagged, 9, Millis(9)),
            request(wire_vlan, 3, Millis(5)),
        ];
        assert_eq!(
            UplinkCounts::merge_requests(&group, wire_counts),
            [request(untagged, 5, Millis(7))]
        );
        other.set_vlan(200);
        let (senders, _) = UplinkCounts::default().merge_senders(&group, reading(&[other], &[]));
        assert_eq!(senders, []);
    }
}
