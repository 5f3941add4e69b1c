//! Defines the records that `neighsteer bindings --watch` emits, and formats them as JSON or text.
//!
//! On each bridge, the *source* is the gateway router that receives ARP and NDP. Its `MAC_Binding`
//! rows are mirrored to the other routers, the *followers*.

use std::{fmt, net::IpAddr, sync::Arc};

use jiff::Timestamp;
use neighsteer_common::ids::Mac;
use serde::Serialize;

use crate::cli::commands::bindings::{report::RowCounts, table};

/// What happened to a bridge or a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Event {
    /// The bridge is new, or its gateway routers or excluded node addresses have changed.
    Group,
    /// No gateway routers share the bridge any more.
    GroupGone,
    /// The source has a new row for the neighbour.
    Learnt,
    /// The MAC in the source's row for the neighbour has changed.
    Moved,
    /// The source row was refreshed with the same MAC, and the follower row counts changed.
    Refreshed,
    /// Only the followers' rows for the neighbour have changed.
    Followers,
    /// The source no longer has a row for the neighbour.
    Gone,
}

/// A bridge's followers, counted by the state of their rows for one neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Followers {
    /// The number of followers on the bridge.
    pub(super) total: usize,
    /// Follower row counts by state. All zero once the source row is gone.
    #[serde(flatten)]
    pub(super) rows: RowCounts,
    /// The number of followers that still have a row, set only once the source row is gone. OVN
    /// ages these rows out.
    #[serde(rename = "keeping", skip_serializing_if = "Option::is_none")]
    pub(super) remaining_rows: Option<usize>,
}

/// One line of `neighsteer bindings --watch` output, describing a change to a bridge or neighbour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Record {
    /// When the earliest change in this record was seen, as an RFC 3339 UTC timestamp.
    pub(super) time: String,
    pub(super) bridge: Arc<str>,
    pub(super) event: Event,
    /// The current state of the bridge or neighbour.
    #[serde(flatten)]
    pub(super) subject: Subject,
}

/// The current state of a record's subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum Subject {
    /// A bridge, reported at startup and whenever its routers change.
    Bridge {
        /// The source's external port; `None` if there is no source with a datapath.
        source: Option<Arc<str>>,
        /// The number of bindings on the source.
        bindings: usize,
        follower_count: usize,
        /// Follower row counts by state, summed over all neighbours.
        rows: RowCounts,
    },
    /// A neighbour on a bridge.
    Neighbour {
        ip: IpAddr,
        /// The neighbour's MAC, or its last MAC if it is gone.
        mac: Mac,
        /// The neighbour's previous MAC, if the MAC has changed.
        #[serde(skip_serializing_if = "Option::is_none")]
        former_mac: Option<Mac>,
        /// Whether `ip` is a node address. These are not mirrored from the source.
        node: bool,
        followers: Followers,
    },
}

impl Record {
    pub(super) fn new(time_ms: i64, bridge: &Arc<str>, event: Event, subject: Subject) -> Self {
        Self {
            time: rfc3339(time_ms),
            bridge: Arc::clone(bridge),
            event,
            subject,
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.time, self.bridge)?;
        match &self.subject {
            Subject::Bridge { .. } if self.event == Event::GroupGone => {
                f.write_str("is no longer shared by gateway routers")
            }
            Subject::Bridge { source: None, .. } => {
                f.write_str("has no source with a datapath yet")
            }
            Subject::Bridge {
                source: Some(source),
                bindings,
                follower_count,
                rows,
                ..
            } => write!(
                f,
                "source: {source}, bindings: {bindings}, followers: {follower_count}, \
                 follower rows: {}",
                table::format_counts(*rows)
            ),
            Subject::Neighbour {
                ip,
                mac,
                former_mac,
                node: is_node_ip,
                followers,
                ..
            } => {
                let event = match self.event {
                    Event::Learnt => "learnt",
                    Event::Moved => "moved",
                    Event::Refreshed => "refreshed",
                    Event::Gone => "gone",
                    Event::Followers | Event::Group | Event::GroupGone => "followers changed",
                };
                write!(f, "{ip} {mac} {event}")?;
                if let Some(former) = former_mac {
                    write!(f, " from {former}")?;
                }
                let total = followers.total;
                match followers.remaining_rows {
                    Some(remaining_rows) => {
                        write!(
                            f,
                            "; {remaining_rows} of {total} followers still have a row"
                        )
                    }
                    None if *is_node_ip => f.write_str("; a node's address, not mirrored"),
                    None => write!(
                        f,
                        "; followers: {total}, rows: {}",
                        table::format_counts(followers.rows)
                    ),
                }
            }
        }
    }
}

/// Formats a Unix timestamp in ms as UTC. Out-of-range values map to the maximum timestamp.
fn rfc3339(ms: i64) -> String {
    let time = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX);
    format!("{time:.3}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_rfc_3339() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_704_067_199_999, "2023-12-31T23:59:59.999Z"),
            (1_709_210_096_007, "2024-02-29T12:34:56.007Z"),
            (1_709_251_200_000, "2024-03-01T00:00:00.000Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(rfc3339(ms), text);
        }
        // Extreme values must not panic.
        rfc3339(i64::MAX);
        rfc3339(i64::MIN);
    }
}
