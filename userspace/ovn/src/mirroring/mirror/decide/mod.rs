//! Decides what one follower's row needs, given the source's row. The
//! incremental machine and the computation from scratch share it.

#[cfg(test)]
mod tests;

use super::{
    binding_row::{SourceBinding, StoredRow, is_elsewhere},
    reasons::Skip,
    server_clock::{ServerClock, plausible_timestamp},
};
use crate::{base::time::Now, ovsdb::Uuid};

/// The current time on this node, and bounds for the time on the southbound server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) now: Now,
    /// The earliest and the latest that the southbound server's clock may read now, in ms since the epoch.
    pub(super) earliest: i64,
    pub(super) latest: i64,
}

impl Times {
    pub(super) fn new(clock: &ServerClock, now: Now) -> Self {
        Self {
            now,
            earliest: clock.earliest(now),
            latest: clock.latest(now),
        }
    }
}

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
    /// epoch, compared with `Times::latest`).
    Nothing(Skip, Option<i64>),
}

/// Decides whether to insert, correct, refresh or leave a follower's row. `datapath` is that of the follower's router.
/// A row of another datapath belongs to a former router, and is left alone even if its MAC is wrong.
pub(super) fn decide(
    source_binding: &SourceBinding,
    row: Option<&StoredRow>,
    datapath: Uuid,
    ages: Ages,
    times: Times,
) -> Need {
    let source = plausible_timestamp(source_binding.timestamp, times.now);
    let source_expiry = match ages.source {
        Some(age) if source > 0 => Some(source.saturating_add_unsigned(age)),
        Some(_) => Some(0),
        None => None,
    };
    // OVN is about to remove the source's row, and has perhaps removed the follower's already.
    let expired = source > 0 && source_expiry.is_some_and(|expiry| expiry <= times.earliest);
    let Some(row) = row else {
        return if expired {
            Need::Nothing(Skip::SourceExpiring, None)
        } else {
            Need::Insert
        };
    };
    if is_elsewhere(row.datapath, datapath) {
        return Need::Nothing(Skip::OtherDatapath, None);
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
    if expired {
        return Need::Nothing(Skip::SourceExpiring, None);
    }
    let due = row.timestamp.saturating_add_unsigned(ages.cooldown);
    if times.latest < due {
        return Need::Nothing(Skip::Cooldown, Some(due));
    }
    // If the source's row does not age, the follower's is due again and again. So some time must
    // also pass on the clock that stamps rows: if that is behind the clock that judges ages, the
    // row would be due as soon as it is written.
    let pause = match ages.source {
        Some(_) => 0,
        None => ages.cooldown / 4,
    };
    let stamp = times.earliest.max(source);
    let worth = row.timestamp.saturating_add_unsigned(pause.max(1));
    if stamp < worth {
        let skip = if stamp <= row.timestamp {
            Skip::Newer
        } else {
            Skip::Cooldown
        };
        let wait = worth.saturating_sub(stamp);
        return Need::Nothing(skip, Some(times.latest.saturating_add(wait)));
    }
    Need::Refresh(row.uuid)
}
