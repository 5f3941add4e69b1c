//! Chooses between a row for every follower and rows for the followers that resolve a neighbour themselves.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use super::members::Recipients;
use crate::model::constants::PROBE_INTERVAL_SIXTEENTHS;

/// The most rows for which `--mirror auto` gives every follower a row for every neighbour.
pub const AUTO_MAX_ROWS: usize = 5_000;

/// The most ARP requests or NS that OVN sends for an unused row before the row expires.
const PROBES_FOR_A_ROW: usize = 16 / PROBE_INTERVAL_SIXTEENTHS as usize;

/// An OVN release as year, month and patch level.
type Release = (u32, u32, u32);

/// The releases whose ovn-controller probes rows that no packet has used. Each range begins with the first release of a
/// branch that has OVN's commit fbb501cc8 ("mac-cache: Handle never hit flows correctly"): from then on such a row is
/// not refreshed, but still counts as active.
const PROBING: [Range<Release>; 3] = [
    (24, 3, 7)..(24, 9, 0),
    (24, 9, 4)..(25, 3, 0),
    (25, 3, 2)..(26, 9, 0),
];

/// The newest branch of OVN that is tested. `UNTESTED` follows it: patch level 90 is the main branch after a release.
const NEWEST_TESTED: &str = "26.09";
const UNTESTED: Release = (26, 9, 90);

/// Which followers get a new neighbour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum MirrorTo {
    /// Every follower gets every neighbour.
    All,
    /// Followers get next hops, and resolve other neighbours on demand.
    Asked,
    /// `all` up to 5,000 rows, if OVN is known not to probe unused rows or its meter drops the routers'
    /// requests. Otherwise `asked`.
    #[default]
    Auto,
}

impl MirrorTo {
    /// The recipients for this setting if OVN's version is unknown. Without packet-ins, the mirror does not see the
    /// followers' requests, so no write waits for one.
    #[must_use]
    pub const fn recipients(self, has_packet_ins: bool) -> Recipients {
        match self {
            Self::All if has_packet_ins => Recipients::AskersFirst,
            Self::All => Recipients::All,
            Self::Asked | Self::Auto => Recipients::Askers,
        }
    }
}

/// The inputs for choosing between the modes `all` and `asked`, besides the number of rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mode {
    /// The value of `--mirror`.
    pub setting: MirrorTo,
    /// `northd_internal_version`, if it is known.
    pub ovn_version: Option<Arc<str>>,
    /// Whether the bridge sends packet-ins.
    pub has_packet_ins: bool,
    /// Whether OVN's `arp-resolve` meter drops ARP requests, so that followers cannot resolve neighbours themselves.
    pub drops_requests: bool,
}

/// Which mode of `--mirror` is in use and why, as `status` shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModeStatus {
    /// The value of `--mirror`.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub setting: MirrorTo,
    /// The mode in effect: `all` or `asked`, never `auto`.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub in_use: MirrorTo,
    /// Why this mode is in use, as text.
    pub why: String,
    /// Whether the bridge sends packet-ins.
    pub packet_ins: bool,
    /// The most probes that OVN sends for the unused rows of the present neighbours. `None` unless `--mirror all` is
    /// set, there are followers, and OVN is known to probe such rows.
    pub expected_probes: Option<usize>,
    /// A warning about [`expected_probes`](Self::expected_probes), as a sentence.
    pub warning: Option<String>,
}

impl Mode {
    /// Chooses the recipients. `rows` is the number of rows if every follower got every neighbour, and `before` the
    /// current choice.
    ///
    /// Unless OVN drops requests, `auto` goes back to `all` only at half of [`AUTO_MAX_ROWS`], so that one neighbour
    /// more or less does not change the mode.
    #[must_use]
    pub fn recipients(&self, rows: usize, before: Recipients) -> Recipients {
        let max_rows = match before {
            Recipients::Askers if !self.drops_requests => AUTO_MAX_ROWS / 2,
            _ => AUTO_MAX_ROWS,
        };
        // Probes do less harm than networks that reach no neighbour. Without steering they would have these rows too.
        let is_better = self.drops_requests || self.probes_unused_rows() == Some(false);
        match self.setting {
            MirrorTo::Auto if is_better && rows <= max_rows => {
                MirrorTo::All.recipients(self.has_packet_ins)
            }
            setting => setting.recipients(self.has_packet_ins),
        }
    }

    /// The OVN release, such as `26.03.1`.
    fn release(&self) -> Option<&str> {
        self.ovn_version.as_deref()?.trim().split('-').next()
    }

    fn release_number(&self) -> Option<Release> {
        let mut parts = self.release()?.split('.');
        let mut number = || parts.next()?.parse::<u32>().ok();
        Some((number()?, number()?, number()?))
    }

    /// Whether ovn-controller takes a row whose flows were never hit for active, and probes it. That began with
    /// 24.03.7, 24.09.4 and 25.03.2, and ended with 26.09. `None` if the version is not known, or newer than all tested ones.
    #[must_use]
    pub fn probes_unused_rows(&self) -> Option<bool> {
        let release = self.release_number().filter(|number| *number < UNTESTED)?;
        Some(PROBING.iter().any(|range| range.contains(&release)))
    }

    /// A warning if OVN is newer than all tested releases.
    #[doc(hidden)]
    #[must_use]
    pub fn untested(&self) -> Option<String> {
        let release = self.release()?;
        (self.release_number()? >= UNTESTED).then(|| {
            format!("OVN {release} is untested: the newest tested release is {NEWEST_TESTED}")
        })
    }

    /// Explains the choice of `recipients` for `status`.
    #[must_use]
    pub fn status(
        &self,
        recipients: Recipients,
        followers: usize,
        neighbours: usize,
    ) -> ModeStatus {
        let rows = followers.saturating_mul(neighbours);
        let release = self.release().unwrap_or_default();
        let probes = self.probes_unused_rows();
        let in_use = match recipients {
            Recipients::Askers => MirrorTo::Asked,
            _ => MirrorTo::All,
        };
        let why = match (self.setting, probes, in_use) {
            (MirrorTo::All | MirrorTo::Asked, ..) => "--mirror says so".to_owned(),
            (.., MirrorTo::All) if self.drops_requests => {
                "OVN's meter arp-resolve has dropped requests within the last minute".to_owned()
            }
            (_, None, _) => self
                .untested()
                .unwrap_or_else(|| "the version of OVN is not known".to_owned()),
            (_, Some(true), _) => format!("OVN {release} probes rows that no packet uses"),
            (.., MirrorTo::All) => {
                format!("the number of rows is {rows}, within the limit of {AUTO_MAX_ROWS}")
            }
            _ if rows <= AUTO_MAX_ROWS / 2 => "there were too many neighbours for `all`".to_owned(),
            _ => format!(
                "`all` would take {rows} rows; it is used again at {}",
                AUTO_MAX_ROWS / 2
            ),
        };
        let is_loud = self.setting == MirrorTo::All && probes == Some(true) && followers > 0;
        let expected_probes = is_loud.then(|| rows.saturating_mul(PROBES_FOR_A_ROW));
        let warning = expected_probes.map(|probes| {
            let each = followers.saturating_mul(PROBES_FOR_A_ROW);
            format!(
                "OVN {release} probes rows that no packet uses: with --mirror all, expect up to {each} ARP requests \
                 or NS for each new neighbour, {probes} for the {neighbours} present neighbours"
            )
        });
        ModeStatus {
            setting: self.setting,
            in_use,
            why,
            packet_ins: self.has_packet_ins,
            expected_probes,
            warning,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(setting: MirrorTo, version: &str) -> Mode {
        Mode {
            setting,
            ovn_version: Some(version.into()),
            has_packet_ins: true,
            drops_requests: false,
        }
    }

    #[test]
    fn auto_is_all_only_on_an_ovn_that_is_known_to_leave_unused_rows_alone() {
        let of = |version| mode(MirrorTo::Auto, version).recipients(1, Recipients::Askers);
        for version in [
            "23.03.1-20.27.4-70.6",
            "24.03.6",
            "24.09.0",
            "24.09.3",
            "25.03.1",
            "26.09.3",
            "25.03.0-20.41.0-76.8",
            "26.09.0",
        ] {
            assert_eq!(of(version), Recipients::AskersFirst, "{version}");
        }
        for version in [
            "24.03.7",
            "24.03.10",
            "24.09.4",
            "25.03.2",
            "25.09.0",
            "26.03.1-21.9.0-82.11",
            "26.03.90",
            "main",
            "",
        ] {
            assert_eq!(of(version), Recipients::Askers, "{version}");
        }
    }

    #[test]
    fn auto_is_asked_on_an_ovn_that_is_newer_than_all_tested_ones_and_says_so() {
        for version in ["26.09.90", "27.03.0-22.0.0-90.1", "30.09.2"] {
            let mode = mode(MirrorTo::Auto, version);
            let recipients = mode.recipients(1, Recipients::AskersFirst);
            assert_eq!(recipients, Recipients::Askers, "{version}");
            assert!(mode.status(recipients, 1, 1).why.contains("is untested"));
        }
        assert_eq!(mode(MirrorTo::Auto, "26.09.1").untested(), None);
    }

    #[test]
    fn a_bridge_without_packet_ins_gets_no_more_rows_than_one_with_them() {
        for setting in [MirrorTo::Asked, MirrorTo::Auto] {
            let mode = Mode {
                has_packet_ins: false,
                ..mode(setting, "26.03.1")
            };
            assert_eq!(mode.recipients(1, Recipients::Askers), Recipients::Askers);
        }
    }

    #[test]
    fn all_on_an_ovn_that_probes_unused_rows_is_warned_of_with_their_number() {
        let status = |version| mode(MirrorTo::All, version).status(Recipients::AskersFirst, 20, 50);
        assert_eq!(status("26.03.1").expected_probes, Some(5_000));
        assert!(
            status("26.03.1")
                .warning
                .unwrap()
                .contains("5000 for the 50")
        );
        assert_eq!(status("26.09.0").warning, None);
    }

    #[test]
    fn auto_is_all_within_its_bound_while_ovn_drops_requests() {
        let mode = Mode {
            drops_requests: true,
            ..mode(MirrorTo::Auto, "26.03.1")
        };
        let of = |rows| mode.recipients(rows, Recipients::Askers);
        assert_eq!(of(AUTO_MAX_ROWS), Recipients::AskersFirst);
        assert_eq!(of(AUTO_MAX_ROWS + 1), Recipients::Askers);
    }
}
