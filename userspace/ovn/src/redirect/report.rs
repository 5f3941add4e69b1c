//! Redirects as `status`, `events`, `why` and the metrics show them.

use std::{collections::BTreeSet, fmt, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{ids::Mac, text::names};

/// The routers' packets for an address that go to another MAC than the routers have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// The neighbour.
    pub ip: IpAddr,
    /// The MACs that routers may still have for it.
    pub from: BTreeSet<Mac>,
    /// The MAC that it has announced.
    pub to: Mac,
    /// Those of `from` for which packets that are routed through the neighbour are redirected too.
    pub routed: BTreeSet<Mac>,
}

impl fmt::Display for Redirect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ip, to, .. } = self;
        let through = match self.routed.is_empty() {
            true => "",
            false => " and through it",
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
    /// The routers have not followed in time.
    Timeout,
    /// The address has got a MAC, or a static binding, that the redirect does not lead to.
    Superseded,
    /// The address changes its MAC too often.
    Flapping,
    /// The bridge is not steered any more, or has not taken the flows.
    Withdrawn,
    /// A reason of a newer agent.
    #[serde(other)]
    Unknown,
}

/// The start or the end of a redirect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The redirect.
    #[serde(flatten)]
    pub redirect: Redirect,
    /// `None` at its start.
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
            Some(End::Withdrawn) => "the agent does not steer the bridge, or cannot write to it",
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
    /// The present ones.
    pub active: Vec<Redirect>,
    /// How many have started.
    pub started: u64,
    /// Announcements of another MAC that have started none: by a limit, or for an unusable MAC.
    pub skipped: u64,
}
