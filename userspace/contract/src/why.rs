//! `neighsteer why` and `/why`.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{List, Text, text::known_word};

/// The checks of the path from a network to an address.
#[derive(Debug, Serialize, Deserialize)]
pub struct Why<T = Text> {
    /// The network's name in Kubernetes; `None` if the agent is too old to name it.
    pub network: Option<T>,
    /// The network's gateway router.
    pub router: T,
    pub address: IpAddr,
    /// The worst outcome of the steps; `None` if the agent is too old to report it, or reports an unknown value.
    #[serde(default, deserialize_with = "known_word")]
    pub verdict: Option<Outcome>,
    /// The checks up to the first that failed, then the incidents.
    pub steps: List<Step<T>>,
}

/// One check on the path.
#[derive(Debug, Serialize, Deserialize)]
pub struct Step<T = Text> {
    /// The part of the path that was checked, such as `route` or `wire`.
    pub part: T,
    /// The check's result; `None` if the agent reports only `is_right`, or an unknown value.
    #[serde(default, deserialize_with = "known_word")]
    pub outcome: Option<Outcome>,
    /// Whether the check passed, and `true` for a note too; `None` if the check could not be made.
    pub is_right: Option<bool>,
    /// What the check found, as a sentence.
    pub found: T,
    /// What to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<T>,
}

/// How a check came out, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The step is a remark, not a check.
    Note,
    Ok,
    /// The check could not be made.
    Unknown,
    Wrong,
}
