//! Stores the node's own IP addresses in a layout that the eBPF programs can compare cheaply.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The node's addresses on the bridge's network, which its gateway routers share. No other host
/// should announce them there.
///
/// They are stored as 32-bit words in network byte order: an eBPF program that assembles words from
/// bytes runs out of registers and stack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct NodeAddresses {
    /// The IPv4 address; 0 for none.
    ipv4: u32,
    /// The IPv6 addresses; all zero for an unused slot.
    pub(crate) ipv6: [[u32; 4]; Self::IPV6],
}

impl NodeAddresses {
    /// The empty set. This disables the check for foreign MACs announcing a node address.
    pub const NONE: Self = Self {
        ipv4: 0,
        ipv6: [[0; 4]; Self::IPV6],
    };
    /// The maximum number of IPv6 addresses.
    pub(crate) const IPV6: usize = 2;

    /// Creates a set from the given addresses. Use 0.0.0.0 or `::` to leave a slot empty.
    #[must_use]
    pub const fn new(ipv4: Ipv4Addr, ipv6: [Ipv6Addr; Self::IPV6]) -> Self {
        let [first, second] = ipv6;
        Self {
            ipv4: u32::from_ne_bytes(ipv4.octets()),
            ipv6: [words(first.octets()), words(second.octets())],
        }
    }

    /// Whether no address is known.
    #[inline(always)]
    #[must_use]
    pub(crate) const fn is_empty(&self) -> bool {
        let [[a, b, c, d], [e, f, g, h]] = self.ipv6;
        self.ipv4 | a | b | c | d | e | f | g | h == 0
    }

    /// Returns the IPv4 address, or 0.0.0.0 if unset.
    #[must_use]
    pub fn ipv4(&self) -> Ipv4Addr {
        self.ipv4.to_ne_bytes().into()
    }

    /// Returns the IPv6 addresses, with `::` in unused slots.
    #[must_use]
    pub fn ipv6(&self) -> [Ipv6Addr; Self::IPV6] {
        self.ipv6.map(|words| octets(words).into())
    }

    #[inline(always)]
    pub(crate) const fn has_ipv4(&self, address: u32) -> bool {
        address != 0 && address == self.ipv4
    }
}

/// Splits an IPv6 address into words in network byte order.
const fn words(address: [u8; 16]) -> [u32; 4] {
    let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = address;
    [
        u32::from_ne_bytes([a, b, c, d]),
        u32::from_ne_bytes([e, f, g, h]),
        u32::from_ne_bytes([i, j, k, l]),
        u32::from_ne_bytes([m, n, o, p]),
    ]
}

/// The inverse of [`words`].
fn octets(words: [u32; 4]) -> [u8; 16] {
    let mut octets = [0; 16];
    for (chunk, word) in octets.chunks_exact_mut(4).zip(words) {
        chunk.copy_from_slice(&word.to_ne_bytes());
    }
    octets
}

/// Keeps the first IPv4 address, and the first [`NodeAddresses::IPV6`] IPv6 addresses that are not
/// link-local.
impl FromIterator<IpAddr> for NodeAddresses {
    fn from_iter<I: IntoIterator<Item = IpAddr>>(addresses: I) -> Self {
        let mut ipv4 = Ipv4Addr::UNSPECIFIED;
        let mut ipv6 = [Ipv6Addr::UNSPECIFIED; Self::IPV6];
        for address in addresses {
            match address {
                IpAddr::V4(address) if ipv4.is_unspecified() => ipv4 = address,
                IpAddr::V6(address)
                    if !address.is_unicast_link_local() && !ipv6.contains(&address) =>
                {
                    if let Some(free) = ipv6.iter_mut().find(|slot| slot.is_unspecified()) {
                        *free = address;
                    }
                }
                IpAddr::V4(_) | IpAddr::V6(_) => {}
            }
        }
        Self::new(ipv4, ipv6)
    }
}
