//! Builds the `bundle` report and validates the archives downloaded from agents.

use std::{
    collections::BTreeMap,
    io::{self, Read},
};

use flate2::read::MultiGzDecoder;
use neighsteer_bundles::limits::{MAX_ENTRIES, MAX_UNPACKED_BYTES};
use neighsteer_contract::{text::Text, words::count};
use serde::Serialize;

use super::{Coverage, Report};

/// Maximum size of a GNU long-name entry in bytes, since it is read entirely into memory.
const MAX_LONG_NAME_BYTES: u64 = 4_096;

#[derive(Debug, Serialize)]
pub(crate) struct BundleReport {
    pub(crate) folder: Text,
    pub(crate) nodes: BTreeMap<Text, SavedBundle>,
}

/// The archive of one node.
#[derive(Debug, Serialize)]
pub(crate) struct SavedBundle {
    /// Path to the archive, relative to the report's `folder`.
    pub(crate) path: String,
    pub(crate) bytes: u64,
}

impl Report for BundleReport {
    fn lines(&self, _: &Coverage, _: bool) -> Vec<String> {
        let megabytes = self.nodes.values().map(|saved| saved.bytes).sum::<u64>() as f64 / 1e6;
        let nodes = count(self.nodes.len(), "node");
        let folder = &self.folder;
        vec![format!("saved {nodes} in {folder} ({megabytes:.1} MB)")]
    }

    fn has_findings(&self) -> bool {
        false
    }
}

/// Returns `true` for a regular file, or for a directory entry that carries no data.
fn is_file_or_dir(kind: tar::EntryType, size: u64) -> bool {
    kind.is_file() || (kind.is_dir() && size == 0)
}

/// Checks that `archive` is a complete .tar.gz that any `tar` can extract safely. It must be within
/// the size limits and contain only regular files and directories that stay inside the current
/// directory. Nothing is written to disk.
pub(crate) fn validate_archive(archive: impl Read) -> io::Result<()> {
    let reject = |reason: String| Err(io::Error::other(reason));
    let mut decoder = MultiGzDecoder::new(archive).take(MAX_UNPACKED_BYTES + 1);
    let too_large = format!(
        "it is larger than {} MiB when unpacked",
        MAX_UNPACKED_BYTES >> 20
    );
    let mut entries = 0;
    let mut bytes = 0_u64;
    let mut tar = tar::Archive::new(&mut decoder);
    // Some extractors keep reading past the end marker, so check that data too.
    tar.set_ignore_zeros(true);
    for entry in tar.entries()?.raw(true) {
        let mut entry = entry?;
        let kind = entry.header().entry_type();
        let mut path = entry.path_bytes().into_owned();
        if kind.is_gnu_longname() && entry.size() <= MAX_LONG_NAME_BYTES {
            path.clear();
            entry.read_to_end(&mut path)?;
        } else if !is_file_or_dir(kind, entry.size()) {
            let path = String::from_utf8_lossy(&path);
            return reject(format!("its entry {path} is neither a file nor a folder"));
        }
        let path = String::from_utf8_lossy(&path);
        let mut parts = path.split(['/', '\\', '\0']);
        // Reject absolute paths, Windows drive letters and parent directories.
        if path.starts_with(['/', '\\'])
            || path.get(1..2) == Some(":")
            || parts.any(|part| part == "..")
        {
            return reject(format!("its path {path} escapes its folder"));
        }

        entries += 1;
        bytes = bytes.saturating_add(entry.size());
        if entries > MAX_ENTRIES {
            return reject(format!("it has more than {MAX_ENTRIES} entries"));
        }
        if bytes > MAX_UNPACKED_BYTES {
            return reject(too_large);
        }
    }
    let remaining_byte_budget = decoder.limit();
    match (remaining_byte_budget, entries) {
        (0, _) => reject(too_large),
        (_, 0) => reject("it is empty".to_owned()),
        _ => Ok(()),
    }
}
