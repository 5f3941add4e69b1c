//! Incidents: each finding from its start to its end.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::time::{Millis, Now};

/// How many incidents are followed at a time.
const MAX_OPEN: usize = 200;
/// How many of each cause are remembered when they are over.
const MAX_OVER: usize = 20;
/// An incident is over when nothing was found of it for so long.
const QUIET_MS: u64 = 10_000;

/// What is wrong.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Another host claims an address of this node.
    NodeAddressTaken,
    /// Several hosts claim one address.
    AddressDisputed,
    /// A neighbour has another MAC than gateway routers believe.
    OldMac,
    /// Gateway routers ask for a neighbour that does not answer.
    NoAnswer,
    /// A neighbour answers, and the gateway router that has asked learns nothing.
    AnswerLost,
    /// A gateway router asks for many neighbours that do not answer.
    Scan,
    /// Hosts send more ARP and NDP than a network needs.
    Flood,
    /// One frame for all gateway routers needs more lookups than Open vSwitch makes.
    LookupLimit,
    /// A MAC address goes back and forth between ports of the bridge.
    MacMoves,
    /// The bridge hears a host, and does not learn its port.
    NotLearnt,
    /// The bridge's forwarding table is nearly full.
    ForwardingTableFull,
    /// A limit of ovn-controller drops what gateway routers would learn from.
    RateLimit,
    /// There are more neighbours than are mirrored.
    MirrorFull,
    /// The host's own neighbour table is nearly full.
    KernelTableFull,
    /// A cause that only a newer agent knows. This version never reports it.
    #[default]
    #[serde(other)]
    #[value(skip)]
    Unknown,
}

impl Cause {
    /// The URL of its section in docs/troubleshooting.md.
    #[must_use]
    pub fn runbook(self) -> String {
        let repository = env!("CARGO_PKG_REPOSITORY");
        format!("{repository}/blob/main/docs/troubleshooting.md#{self}")
    }
}

impl fmt::Display for Cause {
    /// The same name as in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// What was found at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    /// What is wrong.
    pub cause: Cause,
    /// The bridge; `None` where it is the whole node.
    pub bridge: Option<Arc<str>>,
    /// What it is about: an address, a router, a table. With cause and bridge it tells incidents apart.
    pub subject: String,
    /// What is wrong, with all names.
    pub what: String,
    /// What it does to pods.
    pub effect: String,
    /// What to do.
    pub advice: String,
}

/// An issue over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// As it was found last.
    #[serde(flatten)]
    pub issue: Diagnosis,
    /// When it was found first, ms since the epoch.
    pub since_ms: i64,
    /// When its names or numbers last changed, ms since the epoch; `None` where they are as at first.
    pub changed_ms: Option<i64>,
    /// When it was found last, ms since the epoch.
    pub last_ms: i64,
    /// Whether it is over.
    pub is_over: bool,
    /// The URL of the page that explains its cause.
    pub runbook: String,
    #[serde(skip)]
    seen: Millis,
}

/// Cause, bridge and subject.
type Key = (Cause, Option<Arc<str>>, String);

/// The incidents that are open, and the last ones that are over.
#[derive(Clone, Debug, Default)]
pub struct Incidents {
    open: BTreeMap<Key, Incident>,
    over: VecDeque<Incident>,
    /// By cause, since the start.
    opened: BTreeMap<Cause, u64>,
    /// Issues that had no place at the last look.
    left_out: u64,
}

impl Incidents {
    /// Takes everything that is wrong at this moment. Returns the incidents that have begun or ended.
    pub fn take(&mut self, issues: Vec<Diagnosis>, now: Now) -> Vec<Incident> {
        let mut news = Vec::new();
        self.left_out = 0;
        for issue in issues {
            let key = (issue.cause, issue.bridge.clone(), issue.subject.clone());
            if let Some(incident) = self.open.get_mut(&key) {
                if incident.issue != issue {
                    incident.changed_ms = Some(now.wall_ms);
                }
                (incident.issue, incident.last_ms, incident.seen) = (issue, now.wall_ms, now.at);
            } else if self.open.len() < MAX_OPEN {
                *self.opened.entry(issue.cause).or_default() += 1;
                let incident = Incident {
                    runbook: issue.cause.runbook(),
                    issue,
                    since_ms: now.wall_ms,
                    changed_ms: None,
                    last_ms: now.wall_ms,
                    is_over: false,
                    seen: now.at,
                };
                news.push(incident.clone());
                self.open.insert(key, incident);
            } else {
                self.left_out += 1;
            }
        }
        let is_over = |_: &Key, it: &mut Incident| now.at.since(it.seen) >= QUIET_MS;
        for (_, mut incident) in self.open.extract_if(.., is_over) {
            incident.is_over = true;
            news.push(incident.clone());
            let over = self.over.iter().enumerate();
            let mut same = over.filter(|(_, it)| it.issue.cause == incident.issue.cause);
            if let Some((oldest, _)) = same.next()
                && same.count() + 1 >= MAX_OVER
            {
                self.over.remove(oldest);
            }
            self.over.push_back(incident);
        }
        news
    }

    /// Those that are open, by cause.
    pub fn open(&self) -> impl Iterator<Item = &Incident> {
        self.open.values()
    }

    /// The last ones that are over, the latest first.
    pub fn over(&self) -> impl Iterator<Item = &Incident> {
        self.over.iter().rev()
    }

    /// How many were opened of a cause, since the start.
    #[must_use]
    pub fn opened(&self, cause: Cause) -> u64 {
        self.opened.get(&cause).copied().unwrap_or_default()
    }

    /// How many issues had no place at the last look.
    #[must_use]
    pub const fn left_out(&self) -> u64 {
        self.left_out
    }
}
