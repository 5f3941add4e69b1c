//! Parses and stores the `--host-representor` option, which specifies the host-facing interface for
//! a bridge.

use std::{collections::BTreeMap, str::FromStr, sync::Arc};

/// One value of `--host-representor`: `NAME` or `BRIDGE=NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRepresentor {
    /// The bridge name, or `None` for the default bridge.
    pub bridge: Option<Arc<str>>,
    /// The representor's interface name.
    pub name: Arc<str>,
}

/// Returns `true` if the kernel would accept `text` as an interface name (`dev_valid_name`). Names
/// from the database can be arbitrary strings.
#[must_use]
pub fn is_interface_name(text: &str) -> bool {
    let is_allowed = |byte: u8| !b"/:\0".contains(&byte) && !byte.is_ascii_whitespace();
    (1..16).contains(&text.len()) && !matches!(text, "." | "..") && text.bytes().all(is_allowed)
}

impl FromStr for HostRepresentor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (bridge, name) = match text.split_once('=') {
            Some((bridge, name)) => (Some(bridge), name),
            None => (None, text),
        };
        let is_valid_name = |text: &str| is_interface_name(text) && !text.contains(['=', ',']);
        if !is_valid_name(name) || !bridge.is_none_or(is_valid_name) {
            return Err(format!(
                "{text:?} is neither an interface nor <bridge>=<interface>"
            ));
        }
        Ok(Self {
            bridge: bridge.map(Arc::from),
            name: name.into(),
        })
    }
}

/// Configured representors, keyed by bridge. `None` denotes the default network's bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfiguredRepresentors(BTreeMap<Option<Arc<str>>, Arc<str>>);

impl ConfiguredRepresentors {
    /// Returns the interface name configured for `bridge`, ignoring any later renames.
    #[must_use]
    pub fn for_bridge(&self, bridge: &str, is_default: bool) -> Option<&Arc<str>> {
        let explicit = self.0.get(&Some(bridge.into()));
        if explicit.is_none() && is_default {
            return self.0.get(&None);
        }
        explicit
    }

    /// Iterates over the explicitly configured bridges.
    pub fn bridges(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys().flatten()
    }

    /// Iterates over the configured interface names.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.values()
    }
}

impl FromIterator<HostRepresentor> for ConfiguredRepresentors {
    /// If a bridge appears more than once, the last value wins.
    fn from_iter<T: IntoIterator<Item = HostRepresentor>>(iter: T) -> Self {
        Self(
            iter.into_iter()
                .map(|host| (host.bridge, host.name))
                .collect(),
        )
    }
}
