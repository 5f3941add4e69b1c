//! Decides whether a follower's row must be inserted, corrected or refreshed to match the source.
//! Shared by the incremental state machine and the full recomputation.

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use neighsteer_ovsdb::value::Uuid;

use super::{
    binding_row::{SourceBinding, StoredRow, is_other_datapath},
    members::{GroupMembers, Member, Recipients},
    reasons::Skip,
};
use crate::base::time::Now;

/// Timestamps more than this far ahead of the node's clock are treated as invalid.
const MAX_AHEAD_MS: i64 = 2 * 3_600_000;

/// The source and follower age thresholds for one neighbour, in ms. `None` means that the row never
/// expires.
#[derive(Clone, Copy, Debug)]
pub(super) struct AgeThresholds {
    pub(super) source: Option<u64>,
    pub(super) follower: Option<u64>,
    /// How old a correct row must be before it is refreshed, in ms.
    pub(super) cooldown: u64,
}

/// What a follower's row needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// The follower has no row.
    Insert,
    /// The row has a wrong MAC.
    Correct(Uuid),
    /// The row would expire before the source's.
    Refresh(Uuid),
    /// No write is needed. Holds the reason and, optionally, when a refresh may become due (ms
    /// since the epoch).
    Nothing(Skip, Option<i64>),
}

/// Decides whether to insert, correct, refresh or skip a follower's row. `datapath` is the
/// follower's current datapath. A row with a different datapath belongs to a previous router and is
/// skipped even if its MAC is wrong.
pub(super) fn decide(
    source_binding: &SourceBinding,
    row: Option<&StoredRow>,
    datapath: Uuid,
    thresholds: AgeThresholds,
    now: Now,
) -> Need {
    let source_timestamp = plausible_timestamp(source_binding.timestamp, now);
    let source_expiry = match thresholds.source {
        Some(threshold) if source_timestamp > 0 => {
            Some(source_timestamp.saturating_add_unsigned(threshold))
        }
        // Without a valid timestamp, use the earliest expiry so that it never triggers a refresh.
        Some(_) => Some(0),
        None => None,
    };

    // An expired source row is not copied: OVN is about to remove it, and may already have removed
    // the follower's.
    let is_source_expired = is_expired(source_binding, thresholds.source, now);
    let Some(row) = row else {
        return if is_source_expired {
            Need::Nothing(Skip::SourceExpiring, None)
        } else {
            Need::Insert
        };
    };

    if is_other_datapath(row.datapath, datapath) {
        return Need::Nothing(Skip::OtherDatapath, None);
    }
    if is_source_expired {
        return Need::Nothing(Skip::SourceExpiring, None);
    }
    if row.mac != Some(source_binding.mac) {
        return Need::Correct(row.uuid);
    }

    // The MAC is correct, so at most the timestamp needs a refresh.
    let Some(threshold) = thresholds.follower else {
        return Need::Nothing(Skip::Fresh, None);
    };
    let expiry = row.timestamp.saturating_add_unsigned(threshold);
    if source_expiry.is_some_and(|source_expiry| expiry >= source_expiry) {
        return Need::Nothing(Skip::Fresh, None);
    }
    let due = row
        .timestamp
        .saturating_add_unsigned(thresholds.cooldown.max(1));
    // The source's timestamp may be ahead of this node's clock.
    if now.wall_ms.max(source_timestamp) < due {
        return Need::Nothing(Skip::Cooldown, Some(due));
    }
    Need::Refresh(row.uuid)
}

/// Whether the source's row has reached its age threshold, given in ms.
pub(super) fn is_expired(source_binding: &SourceBinding, threshold: Option<u64>, now: Now) -> bool {
    let updated_at = plausible_timestamp(source_binding.timestamp, now);
    updated_at > 0
        && threshold
            .is_some_and(|threshold| updated_at.saturating_add_unsigned(threshold) <= now.wall_ms)
}

/// Returns the timestamp to write to a follower's row. Copying a row does not prove that the
/// neighbour is alive, so the copy expires together with the source's row. Only `--mirror all`
/// writes the current time, following OKEP-6691.
pub(super) fn timestamp_for_copy(
    source_binding: &SourceBinding,
    ip: IpAddr,
    follower: &Member,
    members: &GroupMembers,
    now: Now,
) -> i64 {
    let source_timestamp = plausible_timestamp(source_binding.timestamp, now);
    let latest = now.wall_ms.max(source_timestamp);
    let source_threshold = members
        .source
        .as_ref()
        .and_then(|source| source.age_threshold_ms(ip));
    // `Askers` is the mode in which followers get rows for the neighbours that they request.
    let expires_with_source = source_timestamp > 0 && members.recipients == Recipients::Askers;
    match (source_threshold, follower.age_threshold_ms(ip)) {
        (Some(source_threshold), Some(threshold)) if expires_with_source => {
            // Compensate for a follower whose age threshold is shorter than the source's.
            let shortfall_ms = source_threshold.saturating_sub(threshold);
            latest.min(source_timestamp.saturating_add_unsigned(shortfall_ms))
        }
        _ => latest,
    }
}

/// Returns `timestamp`, or 0 (unset) if it is negative or more than `MAX_AHEAD_MS` in the future.
pub(crate) fn plausible_timestamp(timestamp: i64, now: Now) -> i64 {
    if timestamp > 0 && timestamp <= now.wall_ms.saturating_add(MAX_AHEAD_MS) {
        timestamp
    } else {
        0
    }
}
