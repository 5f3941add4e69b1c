//! Locates the Open vSwitch and OVN binaries for a lab. Each version lives in a "tree", a directory
//! of Debian packages unpacked by `cargo xtask`.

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

/// The environment variable that selects the OVN version, unless [`super::Builder`] sets one.
pub const VERSION_VARIABLE: &str = "NEIGHSTEER_LAB_OVN";
/// The environment variable that overrides where trees are stored. The default is `trees` in the
/// target directory.
const TREES_VARIABLE: &str = "NEIGHSTEER_TREES";
/// The subdirectory of a tree that holds a wrapper script for each program. Keep in sync with
/// `.cargo/run`.
const WRAPPERS: &str = "wrappers";
/// Debian suites whose package versions change over time. The first provides the newest OVN and
/// Open vSwitch used by the tests.
const ROLLING_SUITES: [&str; 2] = ["experimental", "sid"];

/// An OVN release, paired with the Open vSwitch version that Debian ships alongside it. Ordered
/// oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct OvnVersion {
    year: u8,
    month: u8,
}

impl OvnVersion {
    /// OVN 23.03 and Open vSwitch 3.1, from Debian 12.
    pub const V23_03: Self = Self { year: 23, month: 3 };
    /// OVN 25.03 and Open vSwitch 3.5, from Debian 13.
    pub const V25_03: Self = Self { year: 25, month: 3 };
    /// OVN 26.03 and Open vSwitch 4.0. Only available while Debian sid ships them, so tests use
    /// [`Self::newest`] instead.
    pub const V26_03: Self = Self { year: 26, month: 3 };
    /// The versions in stable Debian releases, oldest first. These are always available.
    pub const STABLE: [Self; 2] = [Self::V23_03, Self::V25_03];

    /// Returns the release fetched from Debian experimental, which falls back to sid.
    ///
    /// # Panics
    /// If that tree is not installed.
    #[must_use]
    pub fn newest() -> Self {
        "newest".parse().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Finds the programs and schemas of this version.
    ///
    /// # Errors
    /// If this version is not installed.
    pub(crate) fn programs(self) -> Result<Programs> {
        match self {
            Self::V23_03 => return Programs::for_suite("bookworm"),
            Self::V25_03 => return Programs::for_suite("trixie"),
            _ => {}
        }
        // Collect the releases that do not match, to list them in the error.
        let mut rolling_releases = String::new();
        for suite in ROLLING_SUITES {
            let Ok(programs) = Programs::for_suite(suite) else {
                continue;
            };
            let release = programs.release()?;
            if release == self {
                return Ok(programs);
            }
            rolling_releases += &format!(", {release} (Debian {suite})");
        }
        Err(LabError::Other(format!(
            "OVN {self} is not available; choose from 23.03, 25.03{rolling_releases}. \
             `cargo xtask lab` and `cargo xtask demo` fetch the current packages from Debian sid \
             and experimental, unless target/trees already has a copy"
        )))
    }

    /// Returns the version that the environment selects, or the default.
    pub(crate) fn from_env() -> Result<Self> {
        match std::env::var(VERSION_VARIABLE) {
            Ok(name) => name.parse(),
            Err(_) => Ok(Self::default()),
        }
    }

    /// Parses a release name such as `26.03`.
    fn parse_release(name: &str) -> Option<Self> {
        let (year, month) = name.split_once('.')?;
        let version = Self {
            year: year.parse().ok()?,
            month: month.parse().ok()?,
        };
        // Reject other spellings, such as `26.3`.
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
            return Programs::for_suite(ROLLING_SUITES[0])?.release();
        }
        Self::parse_release(name).ok_or_else(|| {
            LabError::Other(format!(
                "invalid OVN version {name}; use a release such as 25.03, or `newest`"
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
    fn for_suite(suite: &str) -> Result<Self> {
        find_tree(suite).map(|tree| Self { tree })
    }

    /// Reads the OVN release from version output such as `ovn-controller 26.03.1`.
    fn release(&self) -> Result<OvnVersion> {
        let text = run(Command::new(self.path("ovn-controller")).arg("--version"))?;
        let version = text.split_whitespace().nth(1);
        version
            .and_then(|version| {
                let (release, _patch) = version.rsplit_once('.')?;
                OvnVersion::parse_release(release)
            })
            .ok_or(LabError::Unexpected {
                what: "ovn-controller's version",
                text,
            })
    }

    /// Returns the path of the wrapper script for an Open vSwitch or OVN program.
    pub(crate) fn path(&self, program: &str) -> PathBuf {
        self.bin_dir().join(program)
    }

    /// Returns the directory to prepend to `PATH`.
    pub(crate) fn bin_dir(&self) -> PathBuf {
        self.tree.join(WRAPPERS)
    }

    /// Returns the path to a schema file.
    pub(crate) fn schema(&self, schema: Schema) -> PathBuf {
        self.tree
            .join(schema.install_path().trim_start_matches('/'))
    }
}

impl AsRef<Path> for Schema {
    /// Returns the schema's file in the oldest stable version.
    ///
    /// # Panics
    /// If OVN 23.03 is not installed.
    fn as_ref(&self) -> &Path {
        static FILES: LazyLock<[PathBuf; 3]> = LazyLock::new(|| {
            let programs = OvnVersion::V23_03
                .programs()
                .unwrap_or_else(|error| panic!("{error}"));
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

/// Finds a tree by name. Looks in `NEIGHSTEER_TREES` if set, and otherwise searches upwards from
/// the current executable.
fn find_tree(name: &str) -> Result<PathBuf> {
    let mut candidates: Vec<PathBuf> = Vec::new();
    match std::env::var_os(TREES_VARIABLE) {
        Some(dir) => candidates.push(PathBuf::from(dir)),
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
    fn version_uses_canonical_format() {
        assert_eq!("26.03".parse::<OvnVersion>().unwrap(), OvnVersion::V26_03);
        assert_eq!(
            serde_json::json!(OvnVersion { year: 26, month: 9 }),
            "26.09"
        );
        for invalid in ["26.3", "26.03.1", "26", "sid", ""] {
            assert!(invalid.parse::<OvnVersion>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn unknown_release_error_lists_available_releases() {
        let version: OvnVersion = "24.09".parse().unwrap();
        let error = version.programs().unwrap_err().to_string();
        assert!(error.starts_with("OVN 24.09 is not available; choose from 23.03, 25.03"));
    }
}
