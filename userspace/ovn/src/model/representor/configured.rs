//! The configured representors.

use std::{collections::BTreeMap, str::FromStr, sync::Arc};

/// One value of `--host-representor`: `NAME` or `BRIDGE=NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRepresentor {
    /// The bridge; `None` for the default network's.
    pub bridge: Option<Arc<str>>,
    /// The name of the representor's interface.
    pub name: Arc<str>,
}

/// Whether the kernel accepts this name for an interface (`dev_valid_name`). A row of the database may
/// hold any text.
#[must_use]
pub fn is_interface_name(text: &str) -> bool {
    let is_plain = |byte: u8| !b"/:\0".contains(&byte) && !byte.is_ascii_whitespace();
    (1..16).contains(&text.len()) && !matches!(text, "." | "..") && text.bytes().all(is_plain)
}

impl FromStr for HostRepresentor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (bridge, name) = match text.split_once('=') {
            Some((bridge, name)) => (Some(bridge), name),
            None => (None, text),
        };
        let is_name = |text: &str| is_interface_name(text) && !text.contains(['=', ',']);
        if !is_name(name) || !bridge.is_none_or(is_name) {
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

/// The configured representor of each bridge. The key `None` stands for the default network's
/// bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configured(BTreeMap<Option<Arc<str>>, Arc<str>>);

impl Configured {
    /// The interface name that is configured for a bridge, even if the interface has been renamed
    /// since.
    #[must_use]
    pub fn of(&self, bridge: &str, is_default: bool) -> Option<&Arc<str>> {
        let named = self.0.get(&Some(bridge.into()));
        if named.is_none() && is_default {
            return self.0.get(&None);
        }
        named
    }

    /// The bridges that the configuration names explicitly.
    pub fn bridges(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys().flatten()
    }

    /// Every configured interface.
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.values()
    }
}

impl FromIterator<HostRepresentor> for Configured {
    /// If a bridge is given several times, the last value counts.
    fn from_iter<T: IntoIterator<Item = HostRepresentor>>(named: T) -> Self {
        Self(
            named
                .into_iter()
                .map(|host| (host.bridge, host.name))
                .collect(),
        )
    }
}
