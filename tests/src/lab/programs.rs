//! Finds the Open vSwitch and OVN programs for a lab. They come from a tree: a folder of Debian
//! packages that `cargo xtask` has unpacked.

use std::process::Command;
use std::str::FromStr;
use std::{
    path::{Path, PathBuf},
    sync::LazyLock,
};

use serde::{Deserialize, Serialize};

use super::command::run;
use super::error::{LabError, Result};
use super::schema::Schema;

/// Names a lab's versions if its [`super::Builder`] does not.
pub const VERSION_VARIABLE: &str = "NEIGHSTEER_LAB_OVN";
/// The folder of trees, if it is not `trees` in the target directory.
const TREES: &str = "NEIGHSTEER_TREES";
/// The folder of a tree that has a script for each program; `.cargo/run` knows it too.
const WRAPPERS: &str = "wrappers";
/// The trees of Debian's suites whose packages change; the first has the newest pair of the tests.
const ROLLING_SUITES: [&str; 2] = ["sid", "experimental"];

/// A release of OVN, with the Open vSwitch that Debian has beside it. Older releases sort first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct OvnVersion {
    year: u8,
    month: u8,
}

impl OvnVersion {
    /// OVN 23.03 and Open vSwitch 3.1, Debian 12's.
    pub const V23_03: Self = Self { year: 23, month: 3 };
    /// OVN 25.03 and Open vSwitch 3.5, Debian 13's.
    pub const V25_03: Self = Self { year: 25, month: 3 };
    /// OVN 26.03 and Open vSwitch 4.0, while Debian's sid has them. Tests take [`Self::newest`].
    pub const V26_03: Self = Self { year: 26, month: 3 };
    /// OVN 26.09, while Debian's sid or experimental has it.
    pub const V26_09: Self = Self { year: 26, month: 9 };
    /// The versions in Debian's stable releases, which are always available. The older one is
    /// first.
    pub const STABLE: [Self; 2] = [Self::V23_03, Self::V25_03];

    /// Returns the release that came from Debian's sid.
    ///
    /// # Panics
    /// If that tree is not there.
    #[must_use]
    pub fn newest() -> Self {
        "newest".parse().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Finds the programs and schemas of this version.
    ///
    /// # Errors
    /// If no tree has it.
    pub(crate) fn programs(self) -> Result<Programs> {
        match self {
            Self::V23_03 => return Programs::of("bookworm"),
            Self::V25_03 => return Programs::of("trixie"),
            _ => {}
        }
        let mut others = String::new();
        for suite in ROLLING_SUITES {
            let Ok(programs) = Programs::of(suite) else {
                continue;
            };
            match programs.release()? {
                release if release == self => return Ok(programs),
                release => others += &format!(", {release} (Debian's {suite})"),
            }
        }
        Err(LabError::Other(format!(
            "no OVN {self} for labs; there are 23.03, 25.03{others}. `cargo xtask lab` and `demo` fetch \
             what sid and experimental have today, unless it is in target/trees already"
        )))
    }

    /// Returns the version that the environment selects, or the default.
    pub(crate) fn of_environment() -> Result<Self> {
        std::env::var(VERSION_VARIABLE).map_or(Ok(Self::default()), |name| name.parse())
    }

    /// Parses a release name such as `26.03`.
    fn parse_release(name: &str) -> Option<Self> {
        let (year, month) = name.split_once('.')?;
        let version = Self {
            year: year.parse().ok()?,
            month: month.parse().ok()?,
        };
        if version.to_string() == name {
            Some(version)
        } else {
            None
        }
    }
}

impl Default for OvnVersion {
    fn default() -> Self {
        Self::V25_03
    }
}

impl std::fmt::Display for OvnVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&format!("{}.{:02}", self.year, self.month))
    }
}

impl FromStr for OvnVersion {
    type Err = LabError;

    fn from_str(name: &str) -> Result<Self> {
        if name == "newest" {
            return Programs::of(ROLLING_SUITES[0])?.release();
        }
        Self::parse_release(name).ok_or_else(|| {
            LabError::Other(format!(
                "no OVN {name} for labs; name a release such as 25.03, or `newest`"
            ))
        })
    }
}

impl TryFrom<String> for OvnVersion {
    type Error = LabError;

    fn try_from(name: String) -> Result<Self> {
        name.parse()
    }
}

impl From<OvnVersion> for String {
    fn from(version: OvnVersion) -> Self {
        version.to_string()
    }
}

/// The programs and schemas of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Programs {
    tree: PathBuf,
}

impl Programs {
    fn of(suite: &str) -> Result<Self> {
        find_tree(suite).map(|tree| Self { tree })
    }

    /// Reads the OVN release from version output such as `ovn-controller 26.03.1`.
    fn release(&self) -> Result<OvnVersion> {
        let text = run(Command::new(self.path("ovn-controller")).arg("--version"))?;
        let version = text.split_whitespace().nth(1);
        let release =
            version.and_then(|version| OvnVersion::parse_release(version.rsplit_once('.')?.0));
        release.ok_or(LabError::Unexpected {
            what: "ovn-controller's version",
            text,
        })
    }

    /// Returns the path of the wrapper script for an Open vSwitch or OVN program.
    pub(crate) fn path(&self, program: &str) -> PathBuf {
        self.folder().join(program)
    }

    /// Returns the folder to be first in `PATH`.
    pub(crate) fn folder(&self) -> PathBuf {
        self.tree.join(WRAPPERS)
    }

    /// Returns the file of a schema.
    pub(crate) fn schema(&self, schema: Schema) -> PathBuf {
        self.tree.join(schema.installed().trim_start_matches('/'))
    }
}

impl AsRef<Path> for Schema {
    /// # Panics
    /// If the programs are not there.
    fn as_ref(&self) -> &Path {
        static FILES: LazyLock<[PathBuf; 3]> = LazyLock::new(|| {
            let programs = OvnVersion::V23_03.programs();
            let programs = programs.unwrap_or_else(|error| panic!("{error}"));
            [Schema::OpenVswitch, Schema::Northbound, Schema::Southbound]
                .map(|schema| programs.schema(schema))
        });
        let [open_vswitch, northbound, southbound] = &*FILES;
        match self {
            Self::OpenVswitch => open_vswitch,
            Self::Northbound => northbound,
            Self::Southbound => southbound,
        }
    }
}

/// Returns the tree with a name: in the folder that the environment names, or beside this executable's build.
fn find_tree(name: &str) -> Result<PathBuf> {
    let mut candidates: Vec<PathBuf> = Vec::new();
    match std::env::var_os(TREES) {
        Some(folder) => candidates.push(PathBuf::from(folder)),
        None => {
            let executable =
                std::env::current_exe().map_err(LabError::io("find", "this executable"))?;
            candidates.extend(
                executable
                    .ancestors()
                    .map(|ancestor| ancestor.join("trees")),
            );
        }
    }
    candidates
        .into_iter()
        .map(|trees| trees.join(name))
        .find(|tree| tree.is_dir())
        .ok_or_else(|| LabError::NoTree {
            name: name.to_owned(),
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_is_read_as_it_is_written() {
        assert_eq!("26.03".parse::<OvnVersion>().unwrap(), OvnVersion::V26_03);
        assert_eq!(serde_json::json!(OvnVersion::V26_09), "26.09");
        for wrong in ["26.3", "26.03.1", "26", "sid", ""] {
            assert!(wrong.parse::<OvnVersion>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_error_for_an_unknown_release_lists_the_available_ones() {
        let version: OvnVersion = "24.09".parse().unwrap();
        let error = version.programs().unwrap_err().to_string();
        assert!(error.starts_with("no OVN 24.09 for labs; there are 23.03, 25.03"));
    }
}
