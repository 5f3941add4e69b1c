//! Redirects as `status`, `events`, `why` and the metrics show them.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{base::text::names, ids::Mac};

/// A rewrite of the destination MAC in the routers' packets to one neighbour, from its old MACs to
/// its new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// The neighbour's IP address.
    pub ip: IpAddr,
    /// The old MACs that routers may still have for the neighbour.
    pub from: BTreeSet<Mac>,
    /// The new MAC that the neighbour has announced.
    pub to: Mac,
    /// The MACs of `from` that are also rewritten in packets routed through the neighbour as a next
    /// hop.
    pub routed: BTreeSet<Mac>,
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ip, to, .. } = self;
        let through = if self.routed.is_empty() {
            ""
        } else {
            " and through it"
        };
        let from = names(&self.from);
        write!(f, "packets to {ip}{through} go to {to} instead of {from}")
    }
}

/// Why a redirect has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    /// No row has an old MAC, and no packet has had one for two seconds.
    Followed,
    /// OVN did not learn the new MAC within 10 s of its last announcement, or the redirect has lasted 60 s.
    Timeout,
    /// The address has got another MAC than the redirect's new one, or a static binding.
    Superseded,
    /// The address changes its MAC too often.
    Flapping,
    /// The bridge is not steered any more or has not taken the flows, or the address is no longer a
    /// neighbour's.
    Withdrawn,
    /// A reason that only a newer agent knows.
    #[serde(other)]
    Unknown,
}

/// The start or the end of a redirect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The redirect.
    #[serde(flatten)]
    pub redirect: Redirect,
    /// Why the redirect has ended; `None` if it has started.
    pub end: Option<End>,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.end {
            None => return self.redirect.fmt(f),
            Some(End::Followed) => "no router uses an old MAC any more",
            Some(End::Timeout) => "it has timed out before all routers had that MAC",
            Some(End::Superseded) => "the address has another binding now",
            Some(End::Flapping) => "the address changes its MAC too often",
            Some(End::Withdrawn) => {
                "the agent does not steer the bridge or cannot write to it, or the address is not a neighbour's any more"
            }
            Some(End::Unknown) => "this command does not know the reason",
        };
        let Redirect { ip, to, .. } = self.redirect;
        write!(f, "the redirect of {ip} to {to} has ended: {why}")
    }
}

/// The redirects of one bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The active redirects.
    pub active: Vec<Redirect>,
    /// How many redirects have started.
    pub started: u64,
    /// How many announcements of a new MAC started no redirect, because of a limit or an unusable
    /// MAC.
    pub skipped: u64,
}
