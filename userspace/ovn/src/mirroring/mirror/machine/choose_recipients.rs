//! Applies `--mirror`: which followers get rows, and for how many neighbours.

use super::Mirror;
use crate::mirroring::mirror::{
    members::Recipients,
    mode::{MirrorTo, Mode, ModeStatus},
    queue::Cause,
    row_key::Slot,
};

impl Mirror {
    /// From now on, `mode` decides which followers get rows, and writes are paced. The mirror then ignores
    /// [`GroupMembers::recipients`](crate::mirroring::mirror::GroupMembers::recipients).
    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = Some(mode);
        self.choose_recipients();
    }

    /// Whether the mode is `auto`, in which a full mirror is normal and neighbours that pods use come first.
    pub(crate) fn has_budget(&self) -> bool {
        (self.mode.as_ref()).is_some_and(|mode| mode.setting == MirrorTo::Auto)
    }

    pub(super) fn choose_recipients(&mut self) {
        let followers = self.group.followers.len();
        self.admission.max = if self.has_budget() {
            self.settings.budget(followers)
        } else {
            self.settings.neighbours(followers)
        };
        let before = self.group.members.recipients;
        let mode = self.mode.as_ref();
        let recipients = mode.map_or(before, |mode| mode.setting.recipients(mode.has_packet_ins));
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
