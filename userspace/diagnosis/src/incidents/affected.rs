//! Identifies the address, MAC, router or table that an incident is about.

use std::{fmt, net::IpAddr, ops::Deref};

use neighsteer_common::ids::Mac;
use serde::{Deserialize, Serialize};

/// A subject that is broader than a single address, MAC, router or table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// The node's own addresses or requests.
    ThisNode,
    /// Traffic arriving on the bridge's uplink.
    Uplink,
    /// Multiple subjects whose findings were merged.
    Many,
}

impl Scope {
    const ALL: [Self; 3] = [Self::ThisNode, Self::Uplink, Self::Many];

    /// The name used in JSON output. This is part of the released interface.
    const fn name(self) -> &'static str {
        match self {
            Self::ThisNode => "this node",
            Self::Uplink => "uplink",
            Self::Many => "many",
        }
    }
}

/// The subject of an incident. Serialises as just its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Affected {
    name: String,
    address: Option<IpAddr>,
    mac: Option<Mac>,
    scope: Option<Scope>,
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

    pub(crate) fn is(&self, scope: Scope) -> bool {
        self.scope == Some(scope)
    }
}

impl From<Scope> for Affected {
    fn from(scope: Scope) -> Self {
        Self {
            name: scope.name().to_owned(),
            scope: Some(scope),
            ..Self::default()
        }
    }
}

impl From<IpAddr> for Affected {
    fn from(address: IpAddr) -> Self {
        Self {
            name: address.to_string(),
            address: Some(address),
            ..Self::default()
        }
    }
}

impl From<Mac> for Affected {
    fn from(mac: Mac) -> Self {
        Self {
            name: mac.to_string(),
            mac: Some(mac),
            ..Self::default()
        }
    }
}

impl From<String> for Affected {
    /// Recovers the address, MAC or scope from a name stored in JSON or in a released type.
    fn from(name: String) -> Self {
        Self {
            address: name.parse().ok(),
            mac: name.parse().ok(),
            scope: Scope::ALL.into_iter().find(|scope| scope.name() == name),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_round_trips_through_json_with_stable_name() {
        let names = [r#""this node""#, r#""uplink""#, r#""many""#];
        for (scope, json) in Scope::ALL.into_iter().zip(names) {
            let subject = Affected::from(scope);
            assert_eq!(serde_json::to_string(&subject).unwrap(), json);
            assert_eq!(serde_json::from_str::<Affected>(json).unwrap(), subject);
        }
    }
}
