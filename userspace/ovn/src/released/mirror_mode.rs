//! The rules by which `--mirror auto` of 0.2.0 chose between `all` and `asked`.

use std::ops::Range;

use crate::mirroring::mirror::Mode;

/// The most rows for which `--mirror auto` of 0.2.0 gave every follower a row for every neighbour.
pub const AUTO_MAX_ROWS: usize = 5_000;

/// The releases whose ovn-controller probes rows that no packet has used. Each range begins with the first release of a
/// branch that has OVN's commit fbb501cc8 ("mac-cache: Handle never hit flows correctly"): from then on such a row is
/// not refreshed, but still counts as active.
const PROBING: [Range<(u32, u32, u32)>; 3] = [
    (24, 3, 7)..(24, 9, 0),
    (24, 9, 4)..(25, 3, 0),
    (25, 3, 2)..(26, 9, 0),
];

impl Mode {
    /// Whether ovn-controller takes a row whose flows were never hit for active, and probes it. That began with
    /// 24.03.7, 24.09.4 and 25.03.2, and ended with 26.09. `None` if the version is not known, or newer than all tested ones.
    #[must_use]
    pub fn probes_unused_rows(&self) -> Option<bool> {
        if self.untested().is_some() {
            return None;
        }
        let release = self.release_number()?;
        Some(PROBING.iter().any(|range| range.contains(&release)))
    }
}
