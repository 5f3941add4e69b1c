//! Newtypes for MAC addresses and OpenFlow port numbers, with parsing and formatting.

use std::{fmt, ops::RangeInclusive, str::FromStr};

/// An Ethernet address.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// `ff:ff:ff:ff:ff:ff`.
    pub const BROADCAST: Self = Self([0xff; 6]);
    /// `33:33:00:00:00:01`, the MAC for the IPv6 all-nodes group `ff02::1` (RFC 2464, 7).
    pub const ALL_NODES: Self = Self([0x33, 0x33, 0, 0, 0, 1]);

    /// Whether the group bit is set (multicast and broadcast).
    #[must_use]
    pub const fn is_multicast(self) -> bool {
        self.0[0] & 1 == 1
    }

    /// Whether every byte is zero.
    #[must_use]
    pub const fn is_zero(self) -> bool {
        let [a, b, c, d, e, f] = self.0;
        a | b | c | d | e | f == 0
    }

    /// Parses a MAC from an OVS or OVN database column, which must be six colon-separated hex
    /// pairs. OVS and OVN ignore the other formats that [`FromStr`] accepts, so we reject them
    /// here.
    ///
    /// # Errors
    /// If `text` is in any other format.
    pub fn from_column(text: &str) -> Result<Self, ParseMacError> {
        Self::from_groups(text, ':', 2..=2).ok_or_else(|| ParseMacError(text.to_owned()))
    }

    /// Parses groups of hex digits totalling 48 bits.
    fn from_groups(text: &str, separator: char, digits: RangeInclusive<usize>) -> Option<Self> {
        let mut value = 0_u64;
        let mut bits = 0;
        let bits_per_group = digits.end() * 4;
        for group in text.split(separator) {
            bits += bits_per_group;
            let is_hex = group.bytes().all(|digit| digit.is_ascii_hexdigit());
            if bits > 48 || !is_hex || !digits.contains(&group.len()) {
                return None;
            }
            value = value << bits_per_group | u64::from_str_radix(group, 16).ok()?;
        }
        let [_, _, bytes @ ..] = value.to_be_bytes();
        if bits == 48 { Some(Self(bytes)) } else { None }
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error returned when a string is not a valid MAC address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a MAC address: expected 12 hex digits, such as 02:42:ac:12:00:01")]
pub struct ParseMacError(pub String);

impl FromStr for Mac {
    type Err = ParseMacError;

    /// Parses a MAC address in any usual form, in either case: `02:42:ac:12:00:0f`,
    /// `2:42:ac:12:0:f` (BSD), `02-42-AC-12-00-0F` (Windows), `0242.ac12.000f` (Cisco),
    /// `0242-ac12-000f` (Huawei), `0242ac-12000f` (HP) or `0242ac12000f`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // Each form is a separator and the number of digits in a group.
        let forms = [
            (':', 1..=2),
            ('-', 2..=2),
            ('.', 4..=4),
            ('-', 4..=4),
            ('-', 6..=6),
            (':', 12..=12),
        ];
        let parse = |(separator, digits)| Self::from_groups(text.trim(), separator, digits);
        let mac = forms.into_iter().find_map(parse);
        mac.ok_or_else(|| ParseMacError(text.to_owned()))
    }
}

impl serde::Serialize for Mac {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Mac {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A regular OpenFlow port number in 1..=65279. OVS reserves the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize)]
#[serde(transparent)]
pub struct OfPort(u16);

impl OfPort {
    /// The highest regular port number, one below `OFPP_MAX` (0xff00).
    pub const MAX: u16 = 0xfeff;

    /// Converts an `Interface.ofport` value. Returns `None` if it is empty, -1 or reserved.
    #[must_use]
    pub fn from_column(ofport: Option<i64>) -> Option<Self> {
        let number = u16::try_from(ofport?).ok()?;
        if (1..=Self::MAX).contains(&number) {
            Some(Self(number))
        } else {
            None
        }
    }

    /// Returns the port number in host byte order.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0
    }
}

impl fmt::Display for OfPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mac_formats_parse_but_columns_are_strict() {
        let mac = Mac::from_column("02:42:AC:12:00:0f").unwrap();
        assert_eq!(mac.to_string(), "02:42:ac:12:00:0f");
        for text in [
            " 02:42:AC:12:00:0f\r",
            "2:42:ac:12:0:f",
            "02-42-AC-12-00-0F",
            "0242.ac12.000f",
            "0242-ac12-000f",
            "0242ac-12000f",
            "0242AC12000F",
        ] {
            assert_eq!(text.parse(), Ok(mac), "{text}");
            assert!(Mac::from_column(text).is_err(), "{text}");
        }
    }

    #[test]
    fn malformed_mac_is_rejected() {
        for text in [
            "",
            "02:42:ac:12:00",
            "02:42:ac:12:00:0f:01",
            "02:42-ac:12:00:0f",
            "02:42::12:00:0f",
            "0242ac12000",
            "0242.ac12.000f.0001",
            "172.18.0.1",
            "+2:42:ac:12:00:0f",
            "unknown",
        ] {
            assert!(text.parse::<Mac>().is_err(), "{text}");
        }
    }

    #[test]
    fn ofport_rejects_missing_and_reserved_numbers() {
        assert_eq!(OfPort::from_column(Some(7)).map(OfPort::get), Some(7));
        for column in [
            None,
            Some(-1),
            Some(0),
            Some(0xff00),
            Some(65534),
            Some(70000),
        ] {
            assert_eq!(OfPort::from_column(column), None, "{column:?}");
        }
    }
}
