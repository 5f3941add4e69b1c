//! Follows `--mirror` as OVN's version and the number of rows change.

use super::Mirror;
use crate::mirroring::mirror::{
    members::Recipients,
    mode::{Mode, ModeStatus},
    queue::Cause,
    row_key::Slot,
};

impl Mirror {
    /// From now on, `mode` and the number of rows decide which followers get rows. The mirror then ignores
    /// [`GroupMembers::recipients`](crate::mirroring::mirror::GroupMembers::recipients).
    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = Some(mode);
        self.choose_recipients();
    }

    pub(super) fn choose_recipients(&mut self) {
        let before = self.group.members.recipients;
        let rows = match self.admission.waiting() {
            0 => self
                .admission
                .len()
                .saturating_mul(self.group.followers.len()),
            _ => usize::MAX,
        };
        let mode = self.mode.as_ref();
        let recipients = mode.map_or(before, |mode| mode.recipients(rows, before));
        self.group.members.recipients = recipients;
        self.queue.requests_go_first = recipients != Recipients::All;
        if before == Recipients::Askers && recipients != before && self.ever_synced {
            self.push_all(Cause::Backfill, Slot::FIRST);
        }
    }

    pub(super) fn mode_status(&self) -> Option<ModeStatus> {
        let (recipients, followers) = (self.group.members.recipients, self.group.followers.len());
        let mode = self.mode.as_ref()?;
        Some(mode.status(recipients, followers, self.admission.len()))
    }
}
