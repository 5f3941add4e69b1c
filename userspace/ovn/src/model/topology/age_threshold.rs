//! Parses the router option that controls when MAC bindings expire.

use std::{cmp::Reverse, net::IpAddr, sync::Arc, time::Duration};

use crate::model::prefix::Prefix;

/// A parsed `Logical_Router.options:mac_binding_age_threshold` (ovn-nb(5)).
///
/// The value is either a number of seconds or, since OVN 24.03, a `[CIDR:]seconds;…` list. The
/// longest matching prefix wins, and an entry without a prefix acts as the default. Zero or an
/// invalid value disables expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(transparent)]
pub struct AgeThreshold {
    text: Option<Arc<str>>,
    /// Thresholds in seconds, sorted by descending prefix length with defaults last.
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
            .map(parse_entry)
            .collect();
        let mut entries = parsed.unwrap_or_default();
        entries.sort_by_key(|(prefix, _)| Reverse(prefix.map(|prefix| prefix.length)));
        let text = text.cloned();
        Self { text, entries }
    }

    /// Returns how long a binding for `address` lives without a refresh, or `None` if it never
    /// expires.
    #[must_use]
    pub fn for_address(&self, address: IpAddr) -> Option<Duration> {
        let covers =
            |prefix: &Option<Prefix>| prefix.is_some_and(|prefix| prefix.contains(address));
        let longest_match = self.entries.iter().find(|(prefix, _)| covers(prefix));
        let default = || self.entries.last().filter(|(prefix, _)| prefix.is_none());
        let (_, seconds) = longest_match.or_else(default)?;
        if *seconds == 0 {
            return None;
        }
        Some(Duration::from_secs((*seconds).into()))
    }
}

/// Parses `[CIDR:]seconds`, splitting on the last colon to allow for IPv6 prefixes.
fn parse_entry(entry: &str) -> Option<(Option<Prefix>, u32)> {
    match entry.rsplit_once(':') {
        Some((prefix, seconds)) => Some((Some(prefix.parse().ok()?), seconds.parse().ok()?)),
        None => Some((None, entry.parse().ok()?)),
    }
}
