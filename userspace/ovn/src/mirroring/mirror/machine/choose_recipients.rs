//! Applies the `--mirror` setting, which determines the followers that receive copies, and updates
//! the neighbour limit.

use super::Mirror;
use crate::mirroring::mirror::{
    members::Recipients,
    mode::{Mode, ModeStatus},
    queue::Cause,
    row_key::Slot,
};

impl Mirror {
    /// Sets the mode that determines which followers receive rows. It overrides
    /// [`GroupMembers::recipients`](crate::mirroring::mirror::GroupMembers::recipients).
    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = Some(mode);
        self.choose_recipients();
    }

    /// Recomputes the neighbour limit and the recipients after the mode or the group has changed.
    pub(super) fn choose_recipients(&mut self) {
        self.admission.max = self.settings.neighbour_limit(self.group.followers.len());
        let previous = self.group.members.recipients;
        let mode = self.mode.as_ref();
        let recipients = mode.map_or(previous, |mode| {
            mode.setting.recipients(mode.has_packet_ins)
        });
        self.group.members.recipients = recipients;
        self.queue.resolves_on_demand = recipients != Recipients::All;

        // When leaving on-demand mode, followers lack rows for neighbours that they never
        // requested.
        if previous == Recipients::Askers && recipients != previous && self.ever_synced {
            self.queue_all_neighbours(Cause::Backfill, Slot::FIRST);
        }
    }

    pub(super) fn mode_status(&self) -> Option<ModeStatus> {
        let recipients = self.group.members.recipients;
        Some(self.mode.as_ref()?.status(recipients))
    }
}
