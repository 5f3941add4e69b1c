//! Defines the `--mirror` modes, maps them to recipients and describes the active mode for
//! `status`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::members::Recipients;

/// An OVN release as year, month and patch level.
type Release = (u32, u32, u32);

/// The newest tested OVN branch.
const NEWEST_TESTED: &str = "26.09";
/// The first version after that branch. OVN's main branch uses patch level 90 following a release.
const FIRST_UNTESTED: Release = (26, 9, 90);

/// Which followers get a `MAC_Binding` row for a new neighbour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum MirrorTo {
    /// Every follower gets a row for every neighbour.
    All,
    /// Followers get rows for next hops, and resolve other neighbours on demand.
    Asked,
    /// Followers use the source's bindings, and get rows for next hops and the neighbours that
    /// they keep using.
    #[default]
    Auto,
}

impl MirrorTo {
    /// Returns the recipients for this setting. The followers that requested an address get its
    /// row first. That requires packet-ins, without which the mirror cannot see their requests.
    #[must_use]
    pub const fn recipients(self, has_packet_ins: bool) -> Recipients {
        match self {
            Self::Asked | Self::Auto => Recipients::Askers,
            Self::All if has_packet_ins => Recipients::AskersFirst,
            Self::All => Recipients::All,
        }
    }
}

/// The inputs that determine which followers receive rows, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mode {
    /// The value of `--mirror`.
    pub setting: MirrorTo,
    /// `northd_internal_version`, if it is known.
    pub ovn_version: Option<Arc<str>>,
    /// Whether the bridge sends packet-ins.
    pub has_packet_ins: bool,
}

/// The active `--mirror` mode and the reason for it, as shown by `status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModeStatus {
    /// The value of `--mirror`.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub setting: MirrorTo,
    /// The effective mode, either `all` or `asked`. `auto` is reported as `asked`.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub in_use: MirrorTo,
    /// A human-readable explanation of the mode.
    pub why: String,
    /// Whether the bridge sends packet-ins.
    pub packet_ins: bool,
}

impl Mode {
    /// The OVN release, such as `26.03.1`.
    fn release(&self) -> Option<&str> {
        self.ovn_version.as_deref()?.trim().split('-').next()
    }

    /// The OVN release in numeric form, or `None` if it is unknown or cannot be parsed.
    pub(crate) fn release_number(&self) -> Option<Release> {
        let mut parts = self.release()?.split('.');
        let mut next_number = || parts.next()?.parse::<u32>().ok();
        let year = next_number()?;
        let month = next_number()?;
        let patch = next_number()?;
        Some((year, month, patch))
    }

    /// A warning if OVN is newer than all tested releases.
    #[must_use]
    pub fn untested_version_warning(&self) -> Option<String> {
        let release = self.release()?;
        let is_untested = self.release_number()? >= FIRST_UNTESTED;
        is_untested.then(|| {
            format!("OVN {release} is untested: the newest tested release is {NEWEST_TESTED}")
        })
    }

    /// Explains the choice of `recipients` for `status`.
    #[must_use]
    pub fn status(&self, recipients: Recipients) -> ModeStatus {
        let effective_mode = match recipients {
            Recipients::Askers => MirrorTo::Asked,
            Recipients::All | Recipients::AskersFirst => MirrorTo::All,
        };
        let explanation = if effective_mode == MirrorTo::All {
            "followers get copies of all neighbours"
        } else if self.setting == MirrorTo::Auto {
            "followers get copies of next hops and, if the shared lookup is in use, of the \
             neighbours that they keep using"
        } else {
            "followers get copies of next hops, and resolve other neighbours"
        };
        ModeStatus {
            setting: self.setting,
            in_use: effective_mode,
            why: explanation.to_owned(),
            packet_ins: self.has_packet_ins,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn auto(version: &str) -> Mode {
        Mode {
            setting: MirrorTo::Auto,
            ovn_version: Some(version.into()),
            has_packet_ins: true,
        }
    }

    #[test]
    fn auto_never_copies_eagerly_on_any_ovn_version() {
        for version in ["23.03.1-20.27.4-70.6", "26.03.1", "30.09.2", "main", ""] {
            let recipients = auto(version).setting.recipients(true);
            assert_eq!(recipients, Recipients::Askers, "{version}");
        }
    }

    #[test]
    fn untested_ovn_version_produces_warning() {
        for version in ["26.09.90", "27.03.0-22.0.0-90.1", "30.09.2"] {
            assert!(
                auto(version)
                    .untested_version_warning()
                    .unwrap()
                    .contains("is untested")
            );
        }
        assert_eq!(auto("26.09.1").untested_version_warning(), None);
    }

    #[test]
    fn status_describes_each_mode() {
        for (setting, copies) in [
            (MirrorTo::All, "all neighbours"),
            (MirrorTo::Asked, "next hops, and resolve other neighbours"),
            (
                MirrorTo::Auto,
                "next hops and, if the shared lookup is in use, of the neighbours that they keep \
                 using",
            ),
        ] {
            let mode = Mode {
                setting,
                ..auto("26.03.1")
            };
            let status = mode.status(setting.recipients(mode.has_packet_ins));
            assert_eq!(status.why, format!("followers get copies of {copies}"));
        }
    }
}
