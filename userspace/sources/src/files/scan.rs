//! Finds manifest files, rereads the changed ones, and publishes their objects.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use neighsteer_common::plain_file;
use neighsteer_ovn::model::nodes::{
    Inventory,
    manifest::{Kind, Manifest},
};

use super::parse::parse;
use crate::{error::with_causes, feed::Publisher};

/// The kinds of objects that manifests can hold.
pub(super) const KINDS: [Kind; 2] = [Kind::Node, Kind::UplinkState];

/// The maximum file size in bytes.
const MAX_FILE_SIZE: u64 = 256 << 20;

/// File metadata that changes whenever the file is written or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fingerprint {
    device: u64,
    inode: u64,
    size: u64,
    ctime: i64,
    ctime_nsec: i64,
}

/// The manifest files under a path, as of the last scan.
#[derive(Debug)]
pub(super) struct Scanner {
    path: PathBuf,
    fingerprints: BTreeMap<PathBuf, Fingerprint>,
    /// Directory entries that are not manifests.
    skipped: BTreeSet<PathBuf>,
    files: BTreeMap<PathBuf, FileState>,
}

#[derive(Debug, Default)]
struct FileState {
    /// The file's fingerprint when it was last read.
    fingerprint: Option<Fingerprint>,
    /// The file's objects from the last successful parse.
    manifest: Option<Manifest>,
    /// Why the last read failed, if it did.
    error: Option<String>,
}

/// The objects from all files, and a message for everything that was skipped.
struct MergedFiles {
    inventory: Inventory,
    /// The kind and error message of each invalid or duplicate object.
    bad_objects: Vec<(Kind, String)>,
    /// Warnings about files that are not manifests, and about objects of other kinds.
    skip_warnings: Vec<String>,
}

impl Scanner {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self {
            path,
            fingerprints: BTreeMap::new(),
            skipped: BTreeSet::new(),
            files: BTreeMap::new(),
        }
    }

    /// Rereads each changed file once two scans in a row find the same fingerprint. Returns whether
    /// any file changed or was reread, in which case related files may be about to change too.
    /// Blocks on file I/O.
    ///
    /// # Errors
    /// Fails if the path or its directory listing cannot be read. The scanner is then unchanged.
    pub(super) fn scan(&mut self) -> io::Result<bool> {
        let (fingerprints, skipped) = list_manifests(&self.path)?;
        let previous = std::mem::replace(&mut self.fingerprints, fingerprints);
        let mut has_changed = previous != self.fingerprints || skipped != self.skipped;
        self.skipped = skipped;
        // Keep a missing file for one more scan: it may be in the middle of being replaced.
        let was_seen_recently =
            |path: &PathBuf| self.fingerprints.contains_key(path) || previous.contains_key(path);
        self.files.retain(|path, _| was_seen_recently(path));
        for (path, current_fingerprint) in &self.fingerprints {
            let file = self.files.entry(path.clone()).or_default();
            let has_settled = previous.get(path) == Some(current_fingerprint);
            if has_settled && file.fingerprint != Some(*current_fingerprint) {
                file.reread(path, *current_fingerprint);
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Publishes the objects from all files. The first inventory is withheld until every file has
    /// parsed successfully. If two objects share a kind and name, the one whose path sorts first
    /// wins.
    pub(super) fn publish(&self, publisher: &Publisher) {
        // For files, the `lists` counter counts reloads.
        for kind in KINDS {
            publisher.update_status(kind, |status| status.lists += 1);
        }

        let MergedFiles {
            inventory,
            bad_objects,
            skip_warnings,
        } = self.merge_files();

        // If we end up with no Nodes, the first warning probably explains why.
        let no_nodes_hint = bad_objects
            .first()
            .map(|(_, error)| error)
            .or(skip_warnings.first())
            .map(|warning| format!(" ({warning})"))
            .unwrap_or_default();
        for (kind, error) in &bad_objects {
            publisher.report_bad_object(*kind, error.clone());
        }
        publisher.set_warnings(
            skip_warnings,
            bad_objects.into_iter().map(|(_, error)| error).collect(),
        );

        // Publish the inventory, then report any errors in the status.
        let mut errors: Vec<String> = self
            .files
            .values()
            .filter_map(|file| file.error.clone())
            .collect();
        let all_files_parsed = self.files.values().all(|file| file.manifest.is_some());
        let may_publish = all_files_parsed || publisher.is_synced();
        if may_publish && let Err(error) = publisher.replace_inventory(inventory) {
            errors.push(format!("{}: {error}{no_nodes_hint}", self.path.display()));
        }
        match errors.as_slice() {
            [] => {
                for kind in KINDS {
                    let unavailable_reason = None;
                    publisher.mark_current(kind, unavailable_reason);
                }
            }
            [error] => publisher.report_failure(&KINDS, error.clone()),
            [error, more @ ..] => {
                publisher.report_failure(&KINDS, format!("{error} (and {} more)", more.len()));
            }
        }
    }

    /// Merges the files' objects in path order.
    fn merge_files(&self) -> MergedFiles {
        let mut inventory = Inventory::default();
        let mut defining_files = BTreeMap::new();
        let mut bad_objects = Vec::new();
        let mut skip_warnings: Vec<_> = self
            .skipped
            .iter()
            .map(|path| {
                let path = path.display();
                format!(
                    "{path} is skipped: only regular files named *.yaml, *.yml or *.json are read"
                )
            })
            .collect();

        for (path, file) in &self.files {
            let path = path.display();
            // Returns `false`, and records an error, if the name has already been defined.
            let mut register_name = |kind, name| match defining_files.entry((kind, name)) {
                Entry::Vacant(slot) => {
                    slot.insert(path.to_string());
                    true
                }
                Entry::Occupied(first) => {
                    let first = first.get();
                    let error =
                        format!("{path}: {kind} {name} was skipped: {first} already defines it");
                    bad_objects.push((kind, error));
                    false
                }
            };
            let Some(manifest) = &file.manifest else {
                continue;
            };
            for (name, node) in &manifest.nodes {
                if register_name(Kind::Node, name) {
                    inventory.nodes.insert(Arc::clone(name), node.clone());
                }
            }
            for (name, uplink) in &manifest.uplinks {
                if register_name(Kind::UplinkState, name) {
                    inventory.uplinks.insert(Arc::clone(name), uplink.clone());
                }
            }

            for (kind, error) in &manifest.bad {
                bad_objects.push((*kind, format!("{path}: one {kind} was skipped: {error}")));
            }
            let other_kind_count = manifest.others;
            let subject = match other_kind_count {
                0 => continue,
                1 => "1 object was skipped because it is".to_owned(),
                count => format!("{count} objects were skipped because they are"),
            };
            skip_warnings.push(format!("{path}: {subject} neither Node nor UplinkState"));
        }

        MergedFiles {
            inventory,
            bad_objects,
            skip_warnings,
        }
    }
}

impl FileState {
    /// Reads and parses the file, keeping its previous objects on failure.
    fn reread(&mut self, path: &Path, current_fingerprint: Fingerprint) {
        let parsed = plain_file::read(path, MAX_FILE_SIZE)
            .map_err(|error| with_causes(&error))
            .and_then(|bytes| parse(&bytes));
        if fs::metadata(path).is_ok_and(|after| fingerprint(&after) != current_fingerprint) {
            // The file changed while we were reading it. A later scan will retry.
            return;
        }
        self.fingerprint = Some(current_fingerprint);
        match parsed {
            Ok(manifest) => {
                self.manifest = Some(manifest);
                self.error = None;
            }
            Err(error) => {
                let kept = match self.manifest {
                    Some(_) => " (its previous objects are kept)",
                    None => "",
                };
                self.error = Some(format!("{}: {error}{kept}", path.display()));
            }
        }
    }
}

fn fingerprint(metadata: &Metadata) -> Fingerprint {
    Fingerprint {
        device: metadata.dev(),
        inode: metadata.ino(),
        size: metadata.size(),
        ctime: metadata.ctime(),
        ctime_nsec: metadata.ctime_nsec(),
    }
}

/// Returns the manifest files at `path` and the entries that were skipped. Hidden entries are
/// ignored and symlinks are followed. If `path` itself is a file, it is treated as a manifest
/// regardless of its name.
fn list_manifests(path: &Path) -> io::Result<(BTreeMap<PathBuf, Fingerprint>, BTreeSet<PathBuf>)> {
    let mut files = BTreeMap::new();
    let mut skipped = BTreeSet::new();
    let metadata = fs::metadata(path)?;
    if metadata.is_file() {
        files.insert(path.to_owned(), fingerprint(&metadata));
        return Ok((files, skipped));
    }
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        // Editors and kubelet use hidden files for their own bookkeeping.
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = entry.path();
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() && is_manifest(&path) => {
                files.insert(path, fingerprint(&metadata));
            }
            _ => {
                skipped.insert(path);
            }
        }
    }
    Ok((files, skipped))
}

/// Checks for a manifest file extension. This excludes backups such as `nodes.yaml.bak`, which
/// would resurrect old nodes.
fn is_manifest(path: &Path) -> bool {
    let extension = path.extension().unwrap_or_default();
    let manifest_extensions = ["yaml", "yml", "json"];
    manifest_extensions
        .iter()
        .any(|suffix| extension.eq_ignore_ascii_case(suffix))
}
