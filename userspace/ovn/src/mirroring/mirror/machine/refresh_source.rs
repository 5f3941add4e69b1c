//! Keeps the source's row for a neighbour alive while a follower uses that neighbour.

use super::{Mirror, evaluate::View};
use crate::{
    base::time::Now,
    mirroring::mirror::{
        binding_row::BindingRow,
        binding_write::{RowOperation, RowWrite},
        decide::plausible_timestamp,
        reasons::Reason,
        row_key::Key,
    },
};

/// The source's row is refreshed once a follower's row is newer by more than a tenth of the age threshold.
const PART_OF_AGE: u64 = 10;

impl Mirror {
    /// Schedules a refresh of the source's row after OVN has made or refreshed a follower's `row`, if `row` has the
    /// same MAC and is newer by more than a tenth of the age threshold. The source's row must live as long as the
    /// follower's: without a row, the source ignores the announcement of a new MAC, and the follower's row stays wrong.
    ///
    /// Rows that the mirror has written do not count, or the two would keep each other alive.
    pub(super) fn used(&mut self, row: &BindingRow, view: &View) {
        let source_binding = &view.source_binding;
        let now = view.now;
        let newer =
            plausible_timestamp(row.timestamp, now).saturating_sub(source_binding.timestamp);
        let newer = u64::try_from(newer).unwrap_or(0);
        let is_worth = view.source_age.is_some_and(|age| newer > age / PART_OF_AGE);
        if is_worth
            && !self.macs.is_disputed(row.ip)
            && source_binding.timestamp > 0
            && row.mac == Some(source_binding.mac)
        {
            self.used.insert(row.ip, row.timestamp);
        }
    }

    /// Takes the pending refreshes of the source's rows, as many as fit into a transaction. One
    /// whose row is being written or was refused is dropped; a follower's next use schedules it
    /// again.
    pub(super) fn refresh_source(&mut self, now: Now) -> Vec<(Key, RowOperation)> {
        let source = self.group.source.zip(self.group.members.source.as_ref());
        let used = std::iter::from_fn(|| self.used.pop_first());
        let rows = used.take(self.settings.rows);
        let rows = rows.filter_map(|(ip, timestamp)| {
            let (slot, source) = source?;
            let key = Key { ip, slot };
            let source_binding = self.table.source_binding(ip)?;
            let write = RowWrite::Update {
                uuid: source_binding.row,
                mac: None,
                timestamp,
            };
            let operation = RowOperation::new(&source.port, ip, write, Reason::Refresh);
            let is_held = self.writer.is_busy(key, now.at)
                || self.writer.refused.until(&key, now.at).is_some();
            if timestamp > source_binding.timestamp && !is_held {
                Some((key, operation))
            } else {
                None
            }
        });
        rows.collect()
    }
}
