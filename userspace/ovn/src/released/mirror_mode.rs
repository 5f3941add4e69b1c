//! The heuristics that `--mirror auto` used in 0.2.0 to choose between `all` and `asked`. Kept for
//! API compatibility.

use std::ops::Range;

use crate::mirroring::mirror::Mode;

/// The row limit up to which `--mirror auto` in 0.2.0 mirrored every neighbour to every follower.
pub const AUTO_MAX_ROWS: usize = 5_000;

/// OVN releases in which ovn-controller probes unused rows. Each range starts at the first release
/// on its branch to include OVN commit fbb501cc8 ("mac-cache: Handle never hit flows correctly").
/// With that commit, an unused row is no longer refreshed but is still treated as active.
const PROBING_RELEASES: [Range<(u32, u32, u32)>; 3] = [
    (24, 3, 7)..(24, 9, 0),
    (24, 9, 4)..(25, 3, 0),
    (25, 3, 2)..(26, 9, 0),
];

impl Mode {
    /// Whether ovn-controller treats a row as active, and probes it, even though its flows were
    /// never hit.
    ///
    /// This behaviour was introduced in 24.03.7, 24.09.4 and 25.03.2, and removed in 26.09. Returns
    /// `None` if the version is unknown or newer than any we have tested.
    #[must_use]
    pub fn probes_unused_rows(&self) -> Option<bool> {
        if self.untested_version_warning().is_some() {
            return None;
        }
        let release = self.release_number()?;
        Some(
            PROBING_RELEASES
                .iter()
                .any(|range| range.contains(&release)),
        )
    }
}
