//! Defines [`Finding`], a point-in-time report of one fault that pairs a human-readable diagnosis
//! with machine-readable figures.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use serde::{Deserialize, Serialize};

use super::{Affected, Cause};

/// Maximum number of addresses or MACs listed in [`Figures`].
pub(super) const MAX_LISTED: usize = 1_000;

/// A human-readable description of a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    /// The cause of the fault.
    pub cause: Cause,
    /// The affected bridge; `None` if the fault concerns the whole node.
    pub bridge: Option<Arc<str>>,
    /// The affected address, router or table. Cause, bridge and subject together identify an
    /// incident.
    pub subject: Affected,
    /// What is wrong.
    pub what: String,
    /// How pods are affected.
    pub effect: String,
    /// How to fix the fault.
    pub advice: String,
}

/// Machine-readable details for a [`Diagnosis`]. Fields that do not apply to the cause are omitted
/// from JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Figures {
    /// The measured quantity, expressed in [`unit`](Self::unit).
    pub count: u64,
    /// What is counted, such as `requests` or `entries`.
    pub unit: String,
    /// The period over which `count` was measured, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The value to compare `count` against: a table capacity, a threshold, a meter rate in packets
    /// per second, or the number of routers. For `old-mac`, only routers with a row are included.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The MACs involved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub macs: Vec<Mac>,
    /// The Kubernetes names of the networks known to be involved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// Whether the subject is a next hop of the gateway routers.
    pub is_next_hop: bool,
    /// The first 1,000 addresses, if the incident covers more than one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether the incident is based only on past frames, in which case a fresh probe is better
    /// evidence.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_past: bool,
    /// For `silent-host`: the MAC that served until the traffic went to the silent one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_mac: Option<Mac>,
    /// For `no-answer` and `address-disputed`: whether the next hop still forwards the traffic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_forwarding: bool,
}

impl Figures {
    /// Builds the figures for a table with `entries` entries and a capacity of `max`.
    pub(super) fn for_table(entries: u64, max: u64) -> Self {
        Self {
            limit: Some(max),
            ..Self::new(entries, "entries")
        }
    }

    pub(super) fn new(count: impl TryInto<u64>, unit: &str) -> Self {
        Self {
            count: count.try_into().unwrap_or(u64::MAX),
            unit: unit.to_owned(),
            ..Self::default()
        }
    }
}

/// A diagnosis with its figures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The human-readable description.
    pub diagnosis: Diagnosis,
    /// Machine-readable details, or `None` if there is nothing to count.
    pub figures: Option<Figures>,
}

impl Finding {
    /// The finding's cause.
    #[must_use]
    pub(crate) const fn cause(&self) -> Cause {
        self.diagnosis.cause
    }

    /// Whether this finding reports gateway routers with an old MAC for one or more neighbours.
    #[must_use]
    pub fn has_stale_routers(&self) -> bool {
        self.cause() == Cause::OldMac
            && self.figures.as_ref().is_some_and(|figures| {
                !figures.networks.is_empty() || !figures.addresses.is_empty()
            })
    }
}

impl From<Diagnosis> for Finding {
    fn from(diagnosis: Diagnosis) -> Self {
        Self {
            diagnosis,
            figures: None,
        }
    }
}

impl Diagnosis {
    pub(super) const fn with_figures(self, figures: Figures) -> Finding {
        Finding {
            diagnosis: self,
            figures: Some(figures),
        }
    }
}
