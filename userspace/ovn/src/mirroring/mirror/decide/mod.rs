//! Decides what one follower's row needs, given the source's row. The
//! incremental machine and the computation from scratch share it.

#[cfg(test)]
mod tests;

use std::net::IpAddr;

use super::{
    binding_row::{SourceBinding, StoredRow, is_other_datapath},
    members::{GroupMembers, Member, Recipients},
    reasons::Skip,
};
use crate::{base::time::Now, ovsdb::Uuid};

/// A timestamp further ahead of the node's clock than this is treated as invalid, ms.
const MAX_AHEAD_MS: i64 = 2 * 3_600_000;

/// The age thresholds of the source and of one follower for one neighbour, in ms; `None` if that
/// router's row does not age.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ages {
    pub(super) source: Option<u64>,
    pub(super) follower: Option<u64>,
    /// The minimum age of a correct row for a refresh, in ms.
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
    /// No write, for the given reason. A refresh may be due from the given time on (ms since the
    /// epoch).
    Nothing(Skip, Option<i64>),
}

/// Decides whether to insert, correct, refresh or leave a follower's row. `datapath` is that of the follower's router.
/// A row of another datapath belongs to a former router, and is left alone even if its MAC is wrong.
pub(super) fn decide(
    source_binding: &SourceBinding,
    row: Option<&StoredRow>,
    datapath: Uuid,
    ages: Ages,
    now: Now,
) -> Need {
    let source = plausible_timestamp(source_binding.timestamp, now);
    let source_expiry = match ages.source {
        Some(age) if source > 0 => Some(source.saturating_add_unsigned(age)),
        Some(_) => Some(0),
        None => None,
    };
    // OVN is about to remove the source's row, and has perhaps removed the follower's already.
    let expired = is_expired(source_binding, ages.source, now);
    let Some(row) = row else {
        return if expired {
            Need::Nothing(Skip::SourceExpiring, None)
        } else {
            Need::Insert
        };
    };
    if is_other_datapath(row.datapath, datapath) {
        return Need::Nothing(Skip::OtherDatapath, None);
    }
    if expired {
        return Need::Nothing(Skip::SourceExpiring, None);
    }
    if row.mac != Some(source_binding.mac) {
        return Need::Correct(row.uuid);
    }
    let Some(age) = ages.follower else {
        return Need::Nothing(Skip::Fresh, None);
    };
    let expiry = row.timestamp.saturating_add_unsigned(age);
    if source_expiry.is_some_and(|source_expiry| expiry >= source_expiry) {
        return Need::Nothing(Skip::Fresh, None);
    }
    let due = row.timestamp.saturating_add_unsigned(ages.cooldown.max(1));
    if now.wall_ms.max(source) < due {
        return Need::Nothing(Skip::Cooldown, Some(due));
    }
    Need::Refresh(row.uuid)
}

/// Whether the source's row has reached its age threshold `age`, in ms.
pub(super) fn is_expired(source_binding: &SourceBinding, age: Option<u64>, now: Now) -> bool {
    let stamped = plausible_timestamp(source_binding.timestamp, now);
    stamped > 0 && age.is_some_and(|age| stamped.saturating_add_unsigned(age) <= now.wall_ms)
}

/// The timestamp for a follower's row. A copy is no evidence that the neighbour is alive, so it
/// expires with the source's row. Only `--mirror all` writes the current time, as OKEP-6691 does.
pub(super) fn timestamp(
    source_binding: &SourceBinding,
    ip: IpAddr,
    follower: &Member,
    members: &GroupMembers,
    now: Now,
) -> i64 {
    let source = plausible_timestamp(source_binding.timestamp, now);
    let latest = now.wall_ms.max(source);
    let source_age = members.source.as_ref().and_then(|source| source.age_ms(ip));
    match (source_age, follower.age_ms(ip)) {
        (Some(source_age), Some(age)) if source > 0 && members.recipients == Recipients::Askers => {
            latest.min(source.saturating_add_unsigned(source_age.saturating_sub(age)))
        }
        _ => latest,
    }
}

/// The timestamp, or 0 for none if it is negative or more than `MAX_AHEAD_MS` ahead of the node's clock.
pub(crate) fn plausible_timestamp(timestamp: i64, now: Now) -> i64 {
    if timestamp > 0 && timestamp <= now.wall_ms.saturating_add(MAX_AHEAD_MS) {
        timestamp
    } else {
        0
    }
}
