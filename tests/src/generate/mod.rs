//! Proptest strategies for classifier inputs (frames and policies), biased towards edge cases.
//!
//! Addresses and VLAN IDs come from small sets, so that frames and policies often match. Each
//! header field is usually valid, so that an invalid one is tested in isolation. Some frames are
//! then truncated or have bits flipped, and a few are random bytes.

mod arp;
mod ipv6;
mod link;

use std::{fmt, net::IpAddr};

use neighsteer_common::{frame::OuterTag, ids::Mac, node_addresses::NodeAddresses, policy::Policy};
use proptest::{collection::vec, prelude::*, sample::Index};

use crate::frames::{
    BRIDGE_MAC, HOST_IP, HOST_IP6, NODE_IP, NODE_IP6, ethernet::EthernetFrame, hex,
};

/// The inputs for a single classifier call.
#[derive(Clone, PartialEq, Eq)]
pub struct Case {
    /// The frame bytes, excluding `outer_tag`.
    pub frame: Vec<u8>,
    /// The outer VLAN tag, if the kernel has moved it into the metadata.
    pub outer_tag: Option<OuterTag>,
    /// The bridge configuration passed to the classifier.
    pub policy: Policy,
}

impl fmt::Debug for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Case")
            .field("frame", &format_args!("{}", hex(&self.frame)))
            .field("outer_tag", &self.outer_tag)
            .field("bridge_mac", &Mac(self.policy.bridge_mac))
            .field("gateway_vlan", &self.policy.gateway_vlan)
            .finish()
    }
}

impl Case {
    /// Reinserts the outer tag to reconstruct the frame as it was on the wire. Frames too short to
    /// hold both MAC addresses are returned unchanged.
    #[must_use]
    pub fn on_the_wire(&self) -> Vec<u8> {
        const BOTH_MACS_LEN: usize = 12;
        match (self.outer_tag, self.frame.split_at_checked(BOTH_MACS_LEN)) {
            (Some(tag), Some((addresses, rest))) => [
                addresses,
                &tag.tpid.to_be_bytes(),
                &tag.tci.to_be_bytes(),
                rest,
            ]
            .concat(),
            _ => self.frame.clone(),
        }
    }
}

/// Generates a frame and a policy. One case in four has an outer tag in the metadata.
pub fn case() -> impl Strategy<Value = Case> {
    (frame().boxed(), link::outer_tag().boxed(), policy().boxed()).prop_map(
        |(frame, outer_tag, policy)| Case {
            frame,
            outer_tag,
            policy,
        },
    )
}

/// Generates a policy, usually with [`BRIDGE_MAC`] and either no gateway VLAN or the frames' VLAN.
pub(crate) fn policy() -> impl Strategy<Value = Policy> {
    // Clear the multicast bit in random MACs.
    let bridge_mac = prop_oneof![
        9 => Just(BRIDGE_MAC.0),
        1 => any::<[u8; 6]>().prop_map(|mut mac| { mac[0] &= 0xfe; mac }),
    ];
    let gateway_vlan = prop_oneof![
        5 => Just(None),
        4 => Just(Some(link::VLAN)),
        1 => (1..=4094u16).prop_map(Some),
    ];
    (bridge_mac, gateway_vlan, node_addresses()).prop_map(
        |(bridge_mac, gateway_vlan, node_addresses)| Policy {
            bridge_mac,
            gateway_vlan,
            node_addresses,
        },
    )
}

/// Generates a subset of the addresses that the frames use.
fn node_addresses() -> impl Strategy<Value = NodeAddresses> {
    let addresses: [IpAddr; 4] = [
        NODE_IP.into(),
        HOST_IP.into(),
        NODE_IP6.into(),
        HOST_IP6.into(),
    ];
    prop::sample::subsequence(addresses.to_vec(), 0..=addresses.len())
        .prop_map(|addresses| addresses.into_iter().collect())
}

/// Generates a frame of up to about 3,000 bytes, to stay within the one-page limit for
/// `BPF_PROG_TEST_RUN`.
pub fn frame() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        30 => (structured_frame().boxed(), corruption().boxed()).prop_map(|(frame, corruption)| {
            let mut bytes = frame.to_bytes();
            bytes.truncate(3_000);
            corruption.apply(bytes)
        }),
        1 => vec(any::<u8>(), 0..128),
    ]
}

/// Generates a correctly layered frame whose individual fields may be invalid.
fn structured_frame() -> impl Strategy<Value = EthernetFrame> {
    let body = prop_oneof![
        4 => arp::body().boxed(),
        8 => ipv6::packet().boxed(),
        1 => (any::<u16>(), vec(any::<u8>(), 0..64))
            .prop_map(|(ethertype, bytes)| link::Body { ethertype, bytes }),
    ];
    (link::header().boxed(), body).prop_map(|(header, body)| header.with_body(body))
}

/// A mutation applied to an encoded frame.
#[derive(Clone, Debug)]
enum Corruption {
    None,
    Truncate(Index),
    FlipBits(Vec<Index>),
    Pad(usize),
}

fn corruption() -> impl Strategy<Value = Corruption> {
    prop_oneof![
        14 => Just(Corruption::None),
        3 => any::<Index>().prop_map(Corruption::Truncate),
        4 => vec(any::<Index>(), 1..4).prop_map(Corruption::FlipBits),
        2 => (1..64usize).prop_map(Corruption::Pad),
    ]
}

impl Corruption {
    fn apply(&self, mut bytes: Vec<u8>) -> Vec<u8> {
        match self {
            Self::None => {}
            Self::Truncate(position) => bytes.truncate(position.index(bytes.len() + 1)),
            Self::FlipBits(bits) => {
                for bit in bits {
                    // For an even number of flips, target the first 80 bytes so that headers are
                    // hit even in long frames.
                    let target_len = if bits.len() % 2 == 0 {
                        bytes.len().min(80)
                    } else {
                        bytes.len()
                    };
                    if target_len > 0 {
                        let position = bit.index(target_len * 8);
                        bytes[position / 8] ^= 1 << (position % 8);
                    }
                }
            }
            Self::Pad(count) => bytes.resize(bytes.len() + count, 0),
        }
        bytes
    }
}
