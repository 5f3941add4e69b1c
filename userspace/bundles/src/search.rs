//! Scans an input for bundles, and reports anything that looks like a bundle but cannot be read.
//!
//! An entry's path is relative to the input, with archives treated as directories. A "part" is one
//! file of a bundle.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, Hash, RandomState},
    io::Read,
    path::PathBuf,
    sync::LazyLock,
};

use neighsteer_contract::manifest::Recording;
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    checksum::{Checksum, Checksums},
    error::Error,
    format::{MANIFEST, guess_bundle_directory, is_macos_metadata, is_named_like_bundle},
    input::Input,
    limits::{MAX_BUNDLES, MAX_ENTRIES},
    place::{ancestors, file_name, is_within, split_file_name},
    walk::{EntryKind, VisitAction, Visitor, walk},
};

const MAX_MANIFEST_BYTES: u64 = 8 << 20;
/// The maximum number of failures that a search reports.
const MAX_FAILURES: usize = 100;
/// Maximum length of a Kubernetes node name.
const MAX_NODE_NAME_CHARS: usize = 253;

/// A bundle found by a search, with metadata from its manifest.
#[derive(Debug)]
pub struct BundleInfo {
    /// The path that the user can pass to select this bundle.
    pub path: PathBuf,
    /// The bundle's format, which may be newer than [`FORMAT`](crate::format::FORMAT).
    pub format: u64,
    /// The name of the node that was recorded.
    pub node: String,
    /// When the recording began, ms since the epoch.
    pub at_ms: i64,
    /// Whether an enclosing archive is corrupt, or truncated partway through this bundle.
    pub is_damaged: bool,
    /// The path of the bundle's root, relative to the input.
    pub(crate) root_entry: String,
    /// The hashes of the file paths that the manifest lists, to detect missing files.
    pub(crate) part_hashes: Vec<u64>,
    /// The checksums that the manifest lists, by the hash of the file's path.
    pub(crate) checksums: BTreeMap<u64, Checksum>,
    /// A hash of the manifest. This identifies the recording, since the manifest includes a
    /// timestamp for each part.
    manifest_hash: u64,
}

/// The result of searching an input for bundles.
#[derive(Debug)]
pub struct Search {
    /// The bundles found, deduplicated and sorted by node and time. Never empty.
    pub bundles: Vec<BundleInfo>,
    /// Errors for unreadable files and directories that might contain more bundles. Capped at
    /// about 100.
    pub failures: Vec<Error>,
    /// The path and reason for each failure that probably made a whole bundle unreadable.
    pub lost: Vec<(PathBuf, String)>,
}

/// The fields that distinguish our manifest from unrelated ones. Their types may change in newer
/// formats.
#[derive(Deserialize)]
struct Signature {
    format: u64,
    node: Option<IgnoredAny>,
    parts: Option<IgnoredAny>,
}

/// The names of the parts that a manifest lists.
#[derive(Default, Deserialize)]
struct PartList {
    parts: BTreeMap<String, IgnoredAny>,
}

/// Hashes a file name or manifest, so that it can be compared later without being kept in memory.
pub(crate) fn fingerprint(value: impl Hash) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(value)
}

/// An entry that could not be read.
struct Failure {
    /// Empty if the input itself failed.
    entry_path: String,
    error: Error,
}

impl Failure {
    /// Whether the entry is corrupt and was probably a bundle.
    fn is_corrupt_bundle(&self) -> bool {
        let is_bundle = self.entry_path.is_empty()
            || is_named_like_bundle(&self.entry_path)
            || matches!(self.error, Error::NoManifest | Error::SamePlace);
        is_bundle && self.error.is_corruption()
    }
}

/// A visitor that finds bundles by their manifests.
struct Searcher<'a> {
    input: &'a Input,
    bundles: Vec<BundleInfo>,
    /// Failures in traversal order.
    failures: Vec<Failure>,
    /// Directories whose name or contents suggest a bundle, whether or not they have a manifest.
    candidates: BTreeSet<String>,
    /// The path of the most recently visited entry.
    last_visited: String,
    /// Whether the path that the user requested exists in the input.
    inner_path_exists: bool,
    /// A `manifest.json` that is not ours.
    foreign_manifest: Option<PathBuf>,
    /// An error that affects the entire input.
    fatal_error: Option<Error>,
}

impl Input {
    /// Finds all bundles in this input.
    ///
    /// # Errors
    /// If there is no bundle, or the input as a whole cannot be read.
    pub fn search(&self) -> Result<Search, Error> {
        let mut searcher = Searcher {
            input: self,
            bundles: Vec::new(),
            failures: Vec::new(),
            candidates: BTreeSet::new(),
            last_visited: String::new(),
            inner_path_exists: self.inner_path.is_empty(),
            foreign_manifest: None,
            fatal_error: None,
        };
        walk(self, &mut searcher);
        searcher.finish()
    }
}

impl Searcher<'_> {
    /// Returns `true` if `entry_path` is inside the requested path or is one of its ancestors.
    fn is_on_requested_path(&self, entry_path: &str) -> bool {
        is_within(entry_path, &self.input.inner_path)
            || is_within(&self.input.inner_path, entry_path)
    }

    fn add_failure(&mut self, entry_path: &str, error: Error) {
        if self.failures.len() < MAX_FAILURES {
            self.failures.push(Failure {
                entry_path: entry_path.to_owned(),
                error,
            });
        }
    }

    fn finish(mut self) -> Result<Search, Error> {
        if let Some(error) = self.fatal_error.take() {
            // A truncated input is still usable if it holds an intact bundle.
            let is_usable =
                error.is_truncation() && self.bundles.iter().any(|bundle| !bundle.is_damaged);
            if !is_usable {
                return Err(error);
            }
            self.failures.push(Failure {
                entry_path: String::new(),
                error,
            });
        }
        self.report_missing_manifests();

        // Sort intact copies first, so that deduplication keeps them.
        let sort_key = |bundle: &BundleInfo| {
            (
                bundle.node.clone(),
                bundle.at_ms,
                bundle.is_damaged,
                bundle.root_entry.clone(),
            )
        };
        self.bundles.sort_by_cached_key(sort_key);
        self.remove_path_conflicts();
        let mut seen_manifests = BTreeSet::new();
        self.bundles
            .retain(|bundle| seen_manifests.insert(bundle.manifest_hash));

        let unreadable_bundles = self.unreadable_bundles();
        let with_path = |Failure { entry_path, error }| {
            Error::Inside(self.input.path(&entry_path), error.into())
        };
        let mut failures = self.failures.into_iter().map(with_path);
        if self.bundles.is_empty() {
            if let Some(failure) = failures.next() {
                return Err(failure);
            }
            if let Some(path) = self.foreign_manifest {
                return Err(Error::OtherManifest(path));
            }
            if !self.inner_path_exists {
                return Err(Error::NoEntry(self.input.inner_path.clone()));
            }
            return Err(Error::NoBundle);
        }
        Ok(Search {
            failures: failures.collect(),
            lost: unreadable_bundles,
            bundles: self.bundles,
        })
    }

    /// Lists damaged archives and bundle directories that are not already reported as a damaged
    /// [`BundleInfo`].
    fn unreadable_bundles(&self) -> Vec<(PathBuf, String)> {
        self.failures
            .iter()
            .filter(|failure| failure.is_corrupt_bundle())
            .filter(|failure| !self.has_damaged_bundle_in(&failure.entry_path))
            .map(|Failure { entry_path, error }| (self.input.path(entry_path), error.to_string()))
            .collect()
    }

    fn has_damaged_bundle_in(&self, entry_path: &str) -> bool {
        self.bundles
            .iter()
            .any(|bundle| bundle.is_damaged && is_within(&bundle.root_entry, entry_path))
    }

    /// Records a failure for each candidate directory that yielded neither a bundle nor an error.
    fn report_missing_manifests(&mut self) {
        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.retain(|entry_path| {
            !self
                .failures
                .iter()
                .any(|failure| is_within(&failure.entry_path, entry_path))
        });
        // A bundle may have been extracted into a directory named after its archive.
        for bundle in &self.bundles {
            for entry_path in ancestors(&bundle.root_entry).chain([&*bundle.root_entry]) {
                candidates.remove(entry_path);
            }
        }
        for entry_path in candidates {
            self.add_failure(&entry_path, Error::NoManifest);
        }
    }

    /// Drops distinct bundles that have the same path, and records a failure for it. Files are
    /// looked up by path, so data from different nodes would otherwise be mixed up.
    fn remove_path_conflicts(&mut self) {
        let mut hash_by_path = BTreeMap::new();
        let mut conflicting = BTreeSet::new();
        for bundle in &self.bundles {
            let first_hash = *hash_by_path
                .entry(&bundle.root_entry)
                .or_insert(bundle.manifest_hash);
            if first_hash != bundle.manifest_hash {
                conflicting.insert(bundle.root_entry.clone());
            }
        }
        self.bundles
            .retain(|bundle| !conflicting.contains(&bundle.root_entry));
        for entry_path in conflicting {
            self.add_failure(&entry_path, Error::SamePlace);
        }
    }
}

impl Visitor for Searcher<'_> {
    fn visit(&mut self, entry_path: &str, kind: EntryKind) -> VisitAction {
        entry_path.clone_into(&mut self.last_visited);
        self.inner_path_exists |= is_within(entry_path, &self.input.inner_path);
        if !self.is_on_requested_path(entry_path) || is_macos_metadata(entry_path) {
            return VisitAction::Skip;
        }

        if let Some(directory) = guess_bundle_directory(entry_path)
            && is_within(directory, &self.input.inner_path)
            && self.candidates.len() < MAX_BUNDLES
        {
            self.candidates.insert(directory.to_owned());
        }

        match kind {
            EntryKind::File(_) if file_name(entry_path) == MANIFEST => return VisitAction::Read,
            // Any other file may be an archive.
            EntryKind::File(_) | EntryKind::Directory => return VisitAction::Enter,
            EntryKind::LongPath => self.add_failure(entry_path, Error::LongPath),
            EntryKind::BrokenLink | EntryKind::Other if !is_named_like_bundle(entry_path) => {}
            EntryKind::ExternalLink | EntryKind::BrokenLink | EntryKind::Other => {
                self.add_failure(entry_path, Error::Link)
            }
        }
        VisitAction::Skip
    }

    /// Parses a manifest, and records its directory as a bundle if the manifest is ours.
    fn read(&mut self, entry_path: &str, _: u64, content: &mut dyn Read) -> Result<(), Error> {
        let mut bytes = Vec::new();
        let mut content = content.take(MAX_MANIFEST_BYTES);
        content.read_to_end(&mut bytes)?;
        let signature = match serde_json::from_slice::<Signature>(&bytes) {
            Ok(signature) if signature.node.is_some() || signature.parts.is_some() => signature,
            // The JSON ends early, and not because of our size limit.
            Err(error) if error.is_eof() && content.limit() > 0 => return Err(Error::Damaged),
            _ => {
                self.foreign_manifest = Some(self.input.path(entry_path));
                return Ok(());
            }
        };
        if self.bundles.len() == MAX_BUNDLES {
            self.fatal_error = Some(Error::ManyBundles);
            return Ok(());
        }

        let recording: Recording = serde_json::from_slice(&bytes).unwrap_or_default();
        let (directory, _) = split_file_name(entry_path);
        let listing: PartList = serde_json::from_slice(&bytes).unwrap_or_default();
        let parts = listing.parts.keys().take(MAX_ENTRIES);
        let checksums: Checksums = serde_json::from_slice(&bytes).unwrap_or_default();
        let checksums = checksums.by_name.into_iter().take(MAX_ENTRIES);
        let path = self.input.path(directory);
        // Up to 0.7.0, an empty `node-name` left the agent and its bundle without a name.
        let node = if recording.node.is_empty() {
            path.to_string_lossy().into_owned()
        } else {
            recording.node.chars().take(MAX_NODE_NAME_CHARS).collect()
        };
        self.bundles.push(BundleInfo {
            path,
            format: signature.format,
            node,
            at_ms: recording.at_ms,
            is_damaged: false,
            root_entry: directory.to_owned(),
            part_hashes: parts.map(fingerprint).collect(),
            checksums: checksums
                .map(|(name, checksum)| (fingerprint(name), checksum))
                .collect(),
            manifest_hash: fingerprint(&bytes),
        });
        Ok(())
    }

    fn on_error(&mut self, entry_path: &str, error: Error) {
        // The bundles inside the failed entry are the ones that were found last.
        let bundles = self.bundles.iter_mut().rev();
        for bundle in bundles.take_while(|bundle| is_within(&bundle.root_entry, entry_path)) {
            bundle.is_damaged |= match error {
                Error::NoArchive | Error::NoEndMarker => false,
                // Truncation only damages the bundle that was being read.
                Error::CutOff => is_within(&self.last_visited, &bundle.root_entry),
                _ => true,
            };
        }
        // Most files around a bundle are not archives. That is an error only if the name suggests
        // an archive.
        let is_ordinary_file =
            matches!(error, Error::NoArchive) && !is_named_like_bundle(entry_path);
        if entry_path.is_empty() {
            self.fatal_error.get_or_insert(error);
        } else if !is_ordinary_file && self.is_on_requested_path(entry_path) {
            self.add_failure(entry_path, error);
        }
    }

    fn is_done(&self) -> bool {
        self.fatal_error.is_some()
    }
}
