//! Tells a new agent process that its predecessor had open incidents. Finding them again takes
//! some readings, and meanwhile `status` must not say that the node is OK.

use std::{
    fs,
    path::{Path, PathBuf},
};

use neighsteer_ovn::base::time::Millis;

/// An empty file in the state directory, which exists while an incident is open.
const MARKER: &str = "open-incidents";
/// Covers the slowest check: a fault of the node itself must last for 16 s.
const RECHECK_MS: u64 = 25_000;

/// Lets the next agent start as a first one does.
pub(crate) fn forget(state_directory: &Path) {
    // The file is usually missing, and a leftover only delays the first OK.
    drop(fs::remove_file(state_directory.join(MARKER)));
}

#[derive(Debug)]
pub(crate) struct EarlierIncidents {
    marker: PathBuf,
    is_marked: bool,
    /// Until when the predecessor's incidents may still be found again.
    pending_until: Option<Millis>,
}

impl EarlierIncidents {
    pub(super) fn read(state_directory: &Path, now: Millis) -> Self {
        let marker = state_directory.join(MARKER);
        let is_marked = marker.exists();
        Self {
            marker,
            is_marked,
            pending_until: is_marked.then(|| now.after(RECHECK_MS)),
        }
    }

    pub(crate) const fn are_pending(&self) -> bool {
        self.pending_until.is_some()
    }

    pub(super) fn update(&mut self, has_open_incidents: bool, now: Millis) {
        self.pending_until
            .take_if(|until| has_open_incidents || now >= *until);
        let should_mark = has_open_incidents || self.are_pending();
        if std::mem::replace(&mut self.is_marked, should_mark) == should_mark {
            return;
        }
        let result = if should_mark {
            fs::write(&self.marker, "")
        } else {
            fs::remove_file(&self.marker)
        };
        if let Err(error) = result {
            tracing::debug!(%error, "cannot record whether incidents are open");
        }
    }
}
