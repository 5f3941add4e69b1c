//! Public items that the agent no longer uses, kept for compatibility with earlier releases.

use std::path::Path;

use crate::{
    Action, Cookie, ExtraAction, FrameWatch, Lease, Match, OfPort, RewriteTable, Switch,
    SwitchError,
    unixctl::{UnixCtl, UnixCtlError},
};

/// A flow's age and packet counter, without its match and actions.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowCounter {
    /// The flow's cookie.
    pub cookie: Cookie,
    /// The flow's age in whole seconds.
    pub seconds: u32,
    /// How many packets have matched the flow.
    pub packets: u64,
}

impl UnixCtl {
    /// The former name of [`Self::for_vswitchd`].
    ///
    /// # Errors
    /// See [`Self::for_vswitchd`].
    #[deprecated(note = "renamed to `for_vswitchd`")]
    pub fn of_vswitchd(rundir: &Path) -> Result<Self, UnixCtlError> {
        Self::for_vswitchd(rundir)
    }

    /// The former name of [`Self::for_daemon`].
    ///
    /// # Errors
    /// See [`Self::for_daemon`].
    #[deprecated(note = "renamed to `for_daemon`")]
    pub fn of_daemon(rundir: &Path, name: &str) -> Result<Self, UnixCtlError> {
        Self::for_daemon(rundir, name)
    }
}

impl ExtraAction {
    /// The former name of [`Self::from_action`].
    #[must_use]
    #[deprecated(note = "renamed to `from_action`")]
    pub fn of(action: &Action) -> Option<Self> {
        Self::from_action(action)
    }
}

impl Lease {
    /// The former name of [`Self::match_while_held`].
    #[must_use]
    #[deprecated(note = "renamed to `match_while_held`")]
    pub const fn held(matches: Match) -> Match {
        Self::match_while_held(matches)
    }
}

impl Switch {
    /// The former name of [`Self::output_normal`].
    ///
    /// # Errors
    /// See [`Self::output_normal`].
    #[deprecated(note = "renamed to `output_normal`")]
    pub async fn switch_frames(
        &self,
        bridge: &str,
        from: OfPort,
        frames: &[Vec<u8>],
    ) -> Result<(), SwitchError> {
        self.output_normal(bridge, from, frames).await
    }
}

impl FrameWatch {
    /// The former name of [`Self::output_normal`].
    ///
    /// # Errors
    /// See [`Self::output_normal`].
    #[deprecated(note = "renamed to `output_normal`")]
    pub fn switch(&mut self, from: OfPort, frame: &[u8]) -> Result<(), SwitchError> {
        self.output_normal(from, frame)
    }
}

impl RewriteTable {
    /// The former name of [`Self::wait_for_deletion`].
    ///
    /// # Errors
    /// See [`Self::wait_for_deletion`].
    #[deprecated(note = "renamed to `wait_for_deletion`")]
    pub async fn deletion(&mut self) -> Result<(), SwitchError> {
        self.wait_for_deletion().await
    }
}
