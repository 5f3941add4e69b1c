//! When a router's bindings expire.

use std::{cmp::Reverse, net::IpAddr, sync::Arc, time::Duration};

use crate::model::prefix::Prefix;

/// `Logical_Router.options:mac_binding_age_threshold` (ovn-nb(5)): seconds, or with OVN ≥ 24.03 a
/// list `[CIDR:]seconds;…` in which the longest prefix wins and an entry without a prefix is for all
/// other addresses. 0 means that bindings do not expire, and so does a text that OVN cannot read.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(transparent)]
pub struct AgeThreshold {
    text: Option<Arc<str>>,
    /// The thresholds in seconds: the longest prefix first, entries without a prefix last.
    #[serde(skip)]
    entries: Vec<(Option<Prefix>, u32)>,
}

impl AgeThreshold {
    /// Parses the option's value. `text` is `None` if the router lacks the option.
    #[must_use]
    pub fn from_option(text: Option<&Arc<str>>) -> Self {
        let parsed: Option<Vec<_>> = text
            .into_iter()
            .flat_map(|text| text.split(';'))
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(read_entry)
            .collect();
        let mut entries = parsed.unwrap_or_default();
        entries.sort_by_key(|(prefix, _)| Reverse(prefix.map(|prefix| prefix.length)));
        let text = text.cloned();
        Self { text, entries }
    }

    /// The time without a refresh after which a binding of this address expires; `None` if it never
    /// does.
    #[must_use]
    pub fn of(&self, address: IpAddr) -> Option<Duration> {
        let covers =
            |prefix: &Option<Prefix>| prefix.is_some_and(|prefix| prefix.contains(address));
        let covering = self.entries.iter().find(|(prefix, _)| covers(prefix));
        let default = || self.entries.last().filter(|(prefix, _)| prefix.is_none());
        let (_, seconds) = covering.or_else(default)?;
        if *seconds == 0 {
            return None;
        }
        Some(Duration::from_secs((*seconds).into()))
    }
}

/// Parses `[CIDR:]seconds`. It splits at the last colon, because an IPv6 prefix has colons too.
fn read_entry(entry: &str) -> Option<(Option<Prefix>, u32)> {
    match entry.rsplit_once(':') {
        Some((prefix, seconds)) => Some((Some(prefix.parse().ok()?), seconds.parse().ok()?)),
        None => Some((None, entry.parse().ok()?)),
    }
}
