//! Defines where each interface's maps, program and links are pinned in bpffs, and provides helpers
//! to list and remove the pins.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use aya::programs::TcAttachType;
use neighsteer_common::abi::{
    self,
    frames::{FRAME_COUNT, FRAMES},
};

use super::error::{DatapathError, cannot};

/// Where bpffs is mounted by convention.
pub const DEFAULT_BPFFS: &str = "/sys/fs/bpf";

/// Prefix for directories that are temporarily moved aside during a rename. It cannot clash with an
/// interface name, because [`escape`] always follows `%` with two hex digits.
pub(crate) const TEMPORARY_PREFIX: &str = "%aside-";

/// Both tc hooks, ingress first.
pub(crate) const TC_HOOKS: [TcAttachType; 2] = [TcAttachType::Ingress, TcAttachType::Egress];

/// The pins of one interface under one ABI version.
#[derive(Clone, Debug)]
pub struct Pins {
    directory: PathBuf,
}

impl Pins {
    /// The pins of `interface` in the bpffs at `bpffs`.
    #[must_use]
    pub fn new(bpffs: &Path, interface: &str) -> Self {
        Self::for_version(bpffs, &current_version(), interface)
    }

    /// The pins of `interface` under the ABI version whose directory is named `version`, such as
    /// `v5`.
    pub(crate) fn for_version(bpffs: &Path, version: &str, interface: &str) -> Self {
        let directory = versions_directory(bpffs)
            .join(version)
            .join(escape(interface));
        Self { directory }
    }

    /// Returns the temporary location used to move these pins out of the way during a rename.
    pub(crate) fn temporary_for_rename(bpffs: &Path, version: &str, interface: &str) -> Self {
        let name = format!("{TEMPORARY_PREFIX}{}", escape(interface));
        let directory = versions_directory(bpffs).join(version).join(name);
        Self { directory }
    }

    /// The directory that holds the pins.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the pin path for a map. The file name is `name` in lower case, followed by `-large`
    /// if only that pin exists.
    #[must_use]
    pub fn map(&self, name: &str) -> PathBuf {
        let usual = self.directory.join(name.to_ascii_lowercase());
        // Both exist after a rollback, and the older release's program counts in the usual one.
        let enlarged = self.enlarged_map(name);
        if !usual.exists() && enlarged.exists() {
            enlarged
        } else {
            usual
        }
    }

    /// The pin path for a reusable map that was enlarged for the machine's CPUs. Releases up to
    /// 0.7.0 would refuse to attach if they found such a map under its usual name.
    pub(crate) fn enlarged_map(&self, name: &str) -> PathBuf {
        let name = name.to_ascii_lowercase();
        self.directory.join(format!("{name}-large"))
    }

    /// The names and pin paths of the maps that the next attachment reuses, except
    /// [`crate::mac_changes::MAPS`].
    pub(crate) fn maps(&self) -> [(&'static str, PathBuf); 11] {
        [
            abi::COUNTERS,
            abi::CHECKS,
            abi::NEIGHBOURS,
            abi::REQUESTS,
            abi::ATTEMPTS,
            abi::EXPECTED,
            abi::ANSWERED,
            abi::SILENT,
            abi::EVENTS,
            FRAMES,
            FRAME_COUNT,
        ]
        .map(|name| (name, self.map(name)))
    }

    /// Returns `true` for maps that eBPF object files from earlier releases may lack.
    pub(crate) fn is_optional(name: &str) -> bool {
        [
            abi::REQUESTS,
            abi::ATTEMPTS,
            abi::EXPECTED,
            abi::ANSWERED,
            abi::SILENT,
            FRAMES,
            FRAME_COUNT,
        ]
        .contains(&name)
    }

    /// The path of the attached program's pin.
    pub(crate) fn program(&self) -> PathBuf {
        self.directory.join("program")
    }

    /// Returns the temporary path that a program is pinned at before it is renamed to
    /// [`Self::program`]. A killed process may leave this behind.
    pub(crate) fn temporary_program(&self) -> PathBuf {
        self.directory.join("program-next")
    }

    /// The path of a link's pin: the TCX or XDP link at ingress, or the TCX link at egress.
    pub(crate) fn link(&self, attach_type: TcAttachType) -> PathBuf {
        self.directory.join(match attach_type {
            TcAttachType::Egress => "link-egress",
            _ => "link",
        })
    }

    /// The temporary pin of a link, before it is renamed to [`Self::link`].
    pub(crate) fn temporary_link(&self) -> PathBuf {
        self.directory.join("link-next")
    }

    /// Removes all pins, and returns whether there were any. Links are removed first, so that the
    /// program stops before its maps are removed. After a failure the other pins are still removed,
    /// and the first error is returned.
    pub(crate) fn remove_all(&self) -> Result<bool, DatapathError> {
        let directory = &self.directory;
        let mut errors = Vec::new();
        let names = list_entry_names(directory).unwrap_or_else(|error| {
            errors.push(cannot(format!("list {}", directory.display()))(error));
            Vec::new()
        });
        let listed_pins = names.iter().map(|name| directory.join(name));
        let links = TC_HOOKS
            .into_iter()
            .map(|attach_type| self.link(attach_type));
        let mut removed_any = false;
        for pin in links.chain([self.temporary_link()]).chain(listed_pins) {
            match remove(&pin).map_err(cannot(format!("remove the pin {}", pin.display()))) {
                Ok(existed) => removed_any |= existed,
                Err(error) => errors.push(error),
            }
        }
        self.remove_empty_directories();
        match errors.into_iter().next() {
            Some(first_error) => Err(first_error),
            None => Ok(removed_any),
        }
    }

    /// Removes the pin directory and its two parents if they are empty.
    pub(crate) fn remove_empty_directories(&self) {
        // Try `<interface>`, `v<ABI>` and `neighsteer`, stopping at the first that is still in use.
        for directory in self.directory.ancestors().take(3) {
            match fs::remove_dir(directory) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => break,
                _ => {}
            }
        }
    }
}

/// Removes a pin. Returns whether the pin existed.
pub(crate) fn remove(pin: &Path) -> io::Result<bool> {
    match fs::remove_file(pin) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// The directory that holds one subdirectory for each ABI version.
pub(crate) fn versions_directory(bpffs: &Path) -> PathBuf {
    bpffs.join("neighsteer")
}

/// Lists the ABI version directories by name.
pub(crate) fn version_names(bpffs: &Path) -> io::Result<Vec<String>> {
    let versions = versions_directory(bpffs);
    let mut names = list_entry_names(&versions)?;
    names.retain(|name| name.starts_with('v') && versions.join(name).is_dir());
    Ok(names)
}

/// Returns the directory name for the current ABI version.
pub(crate) fn current_version() -> String {
    format!("v{}", abi::VERSION)
}

/// The file names in a directory; empty if the directory is missing.
pub(crate) fn list_entry_names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    entries
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

/// Percent-encodes every byte except letters, digits, `_` and `-`. This is needed because bpffs
/// rejects names containing dots, such as `eth0.5`.
fn escape(interface: &str) -> String {
    interface
        .bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'-' => char::from(byte).to_string(),
            _ => format!("%{byte:02x}"),
        })
        .collect()
}

/// The inverse of [`escape`]; `None` for a malformed name.
pub(crate) fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{
        other_versions::{interfaces_of_every_version, other_version},
        owners,
        renamed::rename,
    };

    /// Lists the interfaces pinned under the current ABI version, ignoring directories that were
    /// moved aside.
    fn interfaces(bpffs: &Path) -> io::Result<Vec<String>> {
        let permanent = owners::list_directories(bpffs, &current_version())?
            .into_iter()
            .filter(|entry| !entry.is_temporary);
        Ok(permanent.map(|entry| entry.name).collect())
    }

    #[test]
    fn interface_name_escaping_round_trips() {
        for (name, escaped) in [
            ("eth0", "eth0"),
            ("eth0.5", "eth0%2e5"),
            ("br-ex", "br-ex"),
            ("a%b", "a%25b"),
            ("%2e", "%252e"),
            ("ü", "%c3%bc"),
        ] {
            assert_eq!(escape(name), escaped);
            assert_eq!(unescape(escaped).as_deref(), Some(name));
        }
        assert_eq!(unescape("%2"), None);
        assert_eq!(unescape("%zz"), None);
    }

    #[test]
    fn other_version_lookup_ignores_current_version() {
        let bpffs = tempfile::tempdir().unwrap();
        let ours = current_version();
        let directory_of = |version: &str| {
            bpffs
                .path()
                .join("neighsteer")
                .join(version)
                .join("eth0%2e5")
        };
        for version in [&ours, "v7"] {
            fs::create_dir_all(directory_of(version)).unwrap();
        }
        fs::write(directory_of(&ours).join("program"), "").unwrap();
        let found = || other_version(bpffs.path(), "eth0.5").unwrap();
        assert_eq!(found(), None);
        fs::write(directory_of("v7").join("program"), "").unwrap();
        assert_eq!(found(), Some(directory_of("v7")));
        assert_eq!(interfaces(bpffs.path()).unwrap(), ["eth0.5"]);
    }

    #[test]
    fn pins_are_removed_across_all_versions() {
        let bpffs = tempfile::tempdir().unwrap();
        let ours = current_version();
        for version in [&ours, "v2"] {
            for interface in ["eth0.5", "eth1"] {
                let pins = Pins::for_version(bpffs.path(), version, interface);
                fs::create_dir_all(pins.directory()).unwrap();
                fs::write(pins.link(TcAttachType::Ingress), "").unwrap();
                fs::write(pins.directory().join("unknown-pin"), "").unwrap();
            }
        }
        let pinned_interfaces = || interfaces_of_every_version(bpffs.path()).unwrap();
        assert_eq!(
            pinned_interfaces(),
            BTreeSet::from(["eth0.5".into(), "eth1".into()])
        );
        let pins = owners::pins_of_interface(bpffs.path(), "eth0.5", |_any_version| true).unwrap();
        assert_eq!(pins.len(), 2);
        for pins in &pins {
            assert!(pins.remove_all().unwrap());
            assert!(!pins.remove_all().unwrap(), "should be a no-op");
        }
        assert_eq!(pinned_interfaces(), BTreeSet::from(["eth1".into()]));
    }

    #[test]
    fn rename_moves_pins() {
        let bpffs = tempfile::tempdir().unwrap();
        let old = Pins::new(bpffs.path(), "pf0hpf");
        fs::create_dir_all(old.directory()).unwrap();
        fs::write(old.program(), "").unwrap();
        assert!(rename(bpffs.path(), "pf0hpf", "host0").unwrap());
        assert_eq!(interfaces(bpffs.path()).unwrap(), ["host0"]);
        assert!(!rename(bpffs.path(), "pf0hpf", "host0").unwrap());
        fs::create_dir_all(old.directory()).unwrap();
        fs::write(old.program(), "").unwrap();
        // The pins under the new name have no attached link, so they are replaced.
        assert!(rename(bpffs.path(), "pf0hpf", "host0").unwrap());
        fs::create_dir_all(old.directory()).unwrap();
        let new = Pins::new(bpffs.path(), "host0");
        // A subdirectory cannot be removed like a pin, so replacing these pins fails.
        fs::create_dir(new.directory().join("unmovable")).unwrap();
        let error = rename(bpffs.path(), "pf0hpf", "host0").unwrap_err();
        assert!(error.to_string().contains("unmovable"), "{error}");
    }

    #[test]
    fn removal_continues_after_failure() {
        let bpffs = tempfile::tempdir().unwrap();
        let pins = Pins::new(bpffs.path(), "eth0");
        // A subdirectory cannot be removed like a pin.
        let subdirectory = pins.directory().join("a");
        fs::create_dir_all(&subdirectory).unwrap();
        fs::write(pins.program(), "").unwrap();
        let error = pins.remove_all().unwrap_err().to_string();
        assert!(error.contains(subdirectory.to_str().unwrap()), "{error}");
        assert!(!pins.program().exists());
    }

    #[test]
    fn pins_moved_aside_are_found_by_interface_name() {
        let bpffs = tempfile::tempdir().unwrap();
        let ours = current_version();
        let temporary = Pins::temporary_for_rename(bpffs.path(), &ours, "eth0.5");
        fs::create_dir_all(temporary.directory()).unwrap();
        assert!(interfaces(bpffs.path()).unwrap().is_empty());
        let all = interfaces_of_every_version(bpffs.path()).unwrap();
        assert_eq!(all, BTreeSet::from(["eth0.5".into()]));
        let pins = owners::pins_of_interface(bpffs.path(), "eth0.5", |_any_version| true).unwrap();
        assert_eq!(pins[0].directory(), temporary.directory());
    }

    #[test]
    fn only_empty_directories_are_removed() {
        let bpffs = tempfile::tempdir().unwrap();
        let one = Pins::new(bpffs.path(), "one");
        let two = Pins::new(bpffs.path(), "two");
        fs::create_dir_all(one.directory()).unwrap();
        fs::create_dir_all(two.directory()).unwrap();
        one.remove_empty_directories();
        assert!(!one.directory().exists());
        assert!(two.directory().exists());
        two.remove_empty_directories();
        assert!(!bpffs.path().join("neighsteer").exists());
        assert!(bpffs.path().exists());
    }
}
