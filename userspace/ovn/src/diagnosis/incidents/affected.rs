//! The subject of an incident: the address, MAC, router or table that has the fault.

use std::{fmt, net::IpAddr, ops::Deref};

use serde::{Deserialize, Serialize};

use crate::ids::Mac;

/// The subject of an incident. JSON has only its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Affected {
    name: String,
    address: Option<IpAddr>,
    mac: Option<Mac>,
}

impl Affected {
    /// The IP address, if the subject is one.
    #[must_use]
    pub const fn address(&self) -> Option<IpAddr> {
        self.address
    }

    pub(crate) const fn mac(&self) -> Option<Mac> {
        self.mac
    }
}

impl From<IpAddr> for Affected {
    fn from(address: IpAddr) -> Self {
        Self {
            name: address.to_string(),
            address: Some(address),
            mac: None,
        }
    }
}

impl From<Mac> for Affected {
    fn from(mac: Mac) -> Self {
        Self {
            name: mac.to_string(),
            address: None,
            mac: Some(mac),
        }
    }
}

impl From<String> for Affected {
    /// Text from JSON or from a released type may be an address or a MAC.
    fn from(name: String) -> Self {
        Self {
            address: name.parse().ok(),
            mac: name.parse().ok(),
            name,
        }
    }
}

impl From<&str> for Affected {
    fn from(name: &str) -> Self {
        name.to_owned().into()
    }
}

impl From<Affected> for String {
    fn from(affected: Affected) -> Self {
        affected.name
    }
}

impl Deref for Affected {
    type Target = str;

    fn deref(&self) -> &str {
        &self.name
    }
}

impl PartialEq<&str> for Affected {
    fn eq(&self, name: &&str) -> bool {
        self.name == *name
    }
}

impl fmt::Display for Affected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}
