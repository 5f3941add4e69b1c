//! Parsing and subnet arithmetic for IPv4 and IPv6 addresses in CIDR notation.

use std::{fmt, net::IpAddr, str::FromStr};

/// An address with a prefix length, such as `172.18.0.3/16`. Host bits are preserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Prefix {
    /// The address.
    pub address: IpAddr,
    /// The prefix length in bits.
    pub length: u8,
}

impl Prefix {
    /// Whether the network is a single address.
    #[must_use]
    pub fn is_host(self) -> bool {
        let (_, width) = bits_and_width(self.address);
        self.length == width
    }

    /// Returns this prefix with the host bits cleared.
    #[must_use]
    pub fn network(self) -> Self {
        let (bits, width) = bits_and_width(self.address);
        let bits = bits & !self.host_mask(width);
        let address = match u32::try_from(bits) {
            Ok(bits) if self.address.is_ipv4() => IpAddr::V4(bits.into()),
            _ => IpAddr::V6(bits.into()),
        };
        Self { address, ..self }
    }

    /// Whether an address is in the network.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        let (prefix_bits, width) = bits_and_width(self.address);
        let (address_bits, _) = bits_and_width(address);
        self.address.is_ipv4() == address.is_ipv4()
            && (prefix_bits ^ address_bits) & !self.host_mask(width) == 0
    }

    /// Whether `address` is this network's first address (IPv6: subnet-router anycast, RFC 4291) or
    /// its IPv4 broadcast address (RFC 919). Always false for IPv4 /31 and /32, and IPv6 /127 and
    /// /128.
    #[must_use]
    pub(crate) fn is_reserved(self, address: IpAddr) -> bool {
        let (bits, width) = bits_and_width(address);
        let mask = self.host_mask(width);
        let host = bits & mask;
        // Networks with only one or two addresses don't reserve any.
        mask > 1 && self.contains(address) && (host == 0 || (address.is_ipv4() && host == mask))
    }

    /// Returns the host mask for a `width`-bit address.
    fn host_mask(self, width: u8) -> u128 {
        let host_bits = u32::from(width.saturating_sub(self.length));
        let network_mask = u128::MAX.checked_shl(host_bits).unwrap_or(0);
        !network_mask
    }
}

/// Returns the address as an integer, along with its width in bits.
const fn bits_and_width(address: IpAddr) -> (u128, u8) {
    match address {
        IpAddr::V4(address) => (address.to_bits() as u128, 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    }
}

impl fmt::Display for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.length)
    }
}

/// Error returned when a string isn't a valid [`Prefix`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an address with a prefix length, such as 172.18.0.3/16")]
pub struct ParsePrefixError(pub String);

impl FromStr for Prefix {
    type Err = ParsePrefixError;

    /// Parses `ADDRESS/LENGTH`. A bare `ADDRESS` is treated as a host prefix.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || ParsePrefixError(text.to_owned());
        let (address, length) = match text.split_once('/') {
            Some((address, length)) => (address, Some(length)),
            None => (text, None),
        };
        let address = address.parse().map_err(|_| invalid())?;
        let (_, width) = bits_and_width(address);
        let length = match length {
            Some(length) => length.parse().map_err(|_| invalid())?,
            None => width,
        };
        if length <= width {
            Ok(Self { address, length })
        } else {
            Err(invalid())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_reserved_addresses() {
        let reserved = |prefix: &str, address: &str| {
            let prefix: Prefix = prefix.parse().unwrap();
            prefix.is_reserved(address.parse().unwrap())
        };
        for (prefix, address) in [
            ("172.18.0.3/16", "172.18.0.0"),
            ("172.18.0.3/16", "172.18.255.255"),
            ("fd00:18::3/64", "fd00:18::"),
        ] {
            assert!(reserved(prefix, address), "{address} in {prefix}");
        }
        for (prefix, address) in [
            ("172.18.0.3/16", "172.18.1.0"),
            ("172.18.0.3/16", "172.19.0.0"),
            ("10.0.0.0/31", "10.0.0.0"),
            ("10.0.0.0/32", "10.0.0.0"),
            ("fd00:18::3/64", "fd00:18::1"),
            ("fd00:18::3/64", "fd00:18::ffff:ffff:ffff:ffff"),
            ("172.18.0.3/16", "fd00:18::"),
        ] {
            assert!(!reserved(prefix, address), "{address} in {prefix}");
        }
    }
}
