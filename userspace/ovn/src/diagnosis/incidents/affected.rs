//! The subject of an incident: the address, MAC, router or table that has the fault.

use std::{fmt, net::IpAddr, ops::Deref};

use serde::{Deserialize, Serialize};

use crate::ids::Mac;

/// A subject that is no single address, MAC, router or table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    /// The node's own addresses or requests.
    ThisNode,
    /// The frames from the bridge's uplink.
    Uplink,
    /// The subjects of several merged findings.
    Many,
}

impl Scope {
    const ALL: [Self; 3] = [Self::ThisNode, Self::Uplink, Self::Many];

    /// The subject in JSON, which is a released interface.
    const fn name(self) -> &'static str {
        match self {
            Self::ThisNode => "this node",
            Self::Uplink => "uplink",
            Self::Many => "many",
        }
    }
}

/// The subject of an incident. JSON has only its name.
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
    /// Text from JSON or from a released type may be an address, a MAC or a scope.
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
    fn a_scope_has_its_released_name_in_json_and_is_read_back() {
        let names = [r#""this node""#, r#""uplink""#, r#""many""#];
        for (scope, json) in Scope::ALL.into_iter().zip(names) {
            let subject = Affected::from(scope);
            assert_eq!(serde_json::to_string(&subject).unwrap(), json);
            assert_eq!(serde_json::from_str::<Affected>(json).unwrap(), subject);
        }
    }
}
