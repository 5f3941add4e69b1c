//! JSON returned by `neighsteer why` and the `/why` endpoint, which diagnose why a network cannot
//! reach an address.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{
    lists::List,
    text::{Text, known_variant},
};

/// Results of checking the path from a network to an address.
#[derive(Debug, Serialize, Deserialize)]
pub struct Why<T = Text> {
    /// The Kubernetes network name. Not reported by older agents.
    pub network: Option<T>,
    /// The network's gateway router.
    pub router: T,
    pub address: IpAddr,
    /// The worst outcome across all steps. `None` if the agent is too old to report it or the value
    /// is unrecognised.
    #[serde(default, deserialize_with = "known_variant")]
    pub verdict: Option<Outcome>,
    /// All checks up to the first failure, followed by any incidents.
    pub steps: List<Step<T>>,
}

/// One check on the path.
#[derive(Debug, Serialize, Deserialize)]
pub struct Step<T = Text> {
    /// The part of the path that was checked, such as `route` or `wire`.
    pub part: T,
    /// The result. `None` if the agent only reports `is_right` or the value is unrecognised.
    #[serde(default, deserialize_with = "known_variant")]
    pub outcome: Option<Outcome>,
    /// Whether the check passed. Always `true` for notes, and `None` if the check could not be run.
    pub is_right: Option<bool>,
    /// Human-readable description of the result.
    pub found: T,
    /// Suggested fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<T>,
}

/// The result of a check, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The step is purely informational.
    Note,
    Ok,
    /// The check could not be run.
    Unknown,
    /// The check failed.
    Wrong,
}
