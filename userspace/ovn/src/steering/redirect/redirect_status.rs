//! Serialisable types that describe redirects for the `status`, `events` and `why` commands and for
//! metrics.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;
use serde::{Deserialize, Serialize};

/// Rewrites the destination MAC of packets that routers send to a neighbour, replacing its old MACs
/// with the new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// The neighbour's IP address.
    pub ip: IpAddr,
    /// The old MACs that routers may still have for the neighbour.
    pub from: BTreeSet<Mac>,
    /// The new MAC that the neighbour has announced.
    pub to: Mac,
    /// The subset of `from` that is also rewritten in packets using this neighbour as a next hop.
    pub routed: BTreeSet<Mac>,
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ip, to, .. } = self;
        let routed_note = if self.routed.is_empty() {
            ""
        } else {
            ", and packets routed through it,"
        };
        let from = names(&self.from);
        write!(
            f,
            "packets to {ip}{routed_note} go to {to} instead of {from}"
        )
    }
}

/// The reason a redirect was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    /// All rows are up to date, and no packet has used an old MAC for two seconds.
    Followed,
    /// OVN did not learn the new MAC within 10 s of its last announcement, or the redirect reached
    /// its 60 s lifetime.
    Timeout,
    /// The address moved to yet another MAC or now has a static binding.
    Superseded,
    /// The address changes its MAC too often.
    Flapping,
    /// The bridge is no longer steered, the flows could not be installed, or the address no longer
    /// belongs to a neighbour.
    Withdrawn,
    /// An unrecognised reason reported by a newer agent.
    #[serde(other)]
    Unknown,
}

/// Reports that a redirect was started or removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The redirect.
    #[serde(flatten)]
    pub redirect: Redirect,
    /// Why the redirect was removed, or `None` for a start event.
    pub end: Option<End>,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let why = match self.end {
            None => return self.redirect.fmt(f),
            Some(End::Followed) => "no router uses an old MAC any more",
            Some(End::Timeout) => "it timed out before all routers learnt the new MAC",
            Some(End::Superseded) => "the address now has a different binding",
            Some(End::Flapping) => "the address changes its MAC too often",
            Some(End::Withdrawn) => {
                "the agent does not steer the bridge or cannot write to it, or the address no \
                 longer belongs to a neighbour"
            }
            Some(End::Unknown) => "the agent gave a reason that this version does not recognise",
        };
        let Redirect { ip, to, .. } = self.redirect;
        write!(f, "the redirect of {ip} to {to} has ended: {why}")
    }
}

/// A bridge's active redirects and counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The active redirects.
    pub active: Vec<Redirect>,
    /// How many redirects have started.
    pub started: u64,
    /// How many announced MAC changes were not redirected because of a limit or an unusable MAC.
    pub skipped: u64,
}
