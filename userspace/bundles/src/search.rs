//! Scans an input for bundles, and reports anything that looks like a bundle but cannot be read.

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
    error::Error,
    format::{MANIFEST, is_macos_metadata, is_named_like_bundle, presumed_bundle},
    input::Input,
    limits::{MAX_BUNDLES, MAX_ENTRIES},
    place::{ancestors, file_name, is_below, split},
    walk::{Kind, Step, Visitor, walk},
};

const MAX_MANIFEST_BYTES: u64 = 8 << 20;
/// The maximum number of failures that a search reports.
const MAX_FAILURES: usize = 100;
/// Maximum length of a Kubernetes node name.
const MAX_NODE_NAME_CHARS: usize = 253;

/// A bundle found by a search, with metadata from its manifest.
#[derive(Debug)]
pub struct Found {
    /// The path that the user can pass to select this bundle.
    pub path: PathBuf,
    /// The bundle's format, which may be newer than [`FORMAT`](crate::FORMAT).
    pub format: u64,
    /// The name of the node that was recorded.
    pub node: String,
    /// When the recording began, ms since the epoch.
    pub at_ms: i64,
    /// Whether an enclosing archive is corrupt, or truncated partway through this bundle.
    pub is_damaged: bool,
    pub(crate) place: String,
    /// The hashes of the file paths that the manifest lists, to detect missing files.
    pub(crate) parts: Vec<u64>,
    /// A hash of the manifest. This identifies the recording, since the manifest includes a
    /// timestamp for each part.
    manifest_hash: u64,
}

/// The result of searching an input for bundles.
#[derive(Debug)]
pub struct Search {
    /// The bundles found, deduplicated and sorted by node and time. Never empty.
    pub bundles: Vec<Found>,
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
struct Listing {
    parts: BTreeMap<String, IgnoredAny>,
}

/// A hash that stands in for a name or a manifest, which may be too large to keep for each bundle.
pub(crate) fn fingerprint(value: impl Hash) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    HASHER.hash_one(value)
}

struct Searcher<'a> {
    input: &'a Input,
    bundles: Vec<Found>,
    /// Failures and their paths, in traversal order.
    failures: Vec<(String, Error)>,
    /// Directories whose name or contents suggest a bundle, whether or not they have a manifest.
    candidates: BTreeSet<String>,
    /// The path of the most recently visited entry.
    last_visited: String,
    /// Whether the path that the user requested exists in the input.
    has_entry: bool,
    /// A `manifest.json` that is not ours.
    other_manifest: Option<PathBuf>,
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
            has_entry: self.within.is_empty(),
            other_manifest: None,
            fatal_error: None,
        };
        walk(self, &mut searcher);
        searcher.finish()
    }
}

impl Searcher<'_> {
    /// Returns `true` if `place` is inside the requested path or is one of its ancestors.
    fn is_wanted(&self, place: &str) -> bool {
        is_below(place, &self.input.within) || is_below(&self.input.within, place)
    }

    fn add_failure(&mut self, place: &str, error: Error) {
        if self.failures.len() < MAX_FAILURES {
            self.failures.push((place.to_owned(), error));
        }
    }

    fn finish(mut self) -> Result<Search, Error> {
        if let Some(error) = self.fatal_error.take() {
            if !error.spares_earlier_entries() || self.bundles.iter().all(|found| found.is_damaged)
            {
                return Err(error);
            }
            self.failures.push((String::new(), error));
        }
        self.report_missing_manifests();

        let sort_key = |found: &Found| {
            let Found { node, place, .. } = found;
            (node.clone(), found.at_ms, found.is_damaged, place.clone())
        };
        self.bundles.sort_by_cached_key(sort_key);
        self.remove_path_conflicts();
        let mut recordings = BTreeSet::new();
        self.bundles
            .retain(|found| recordings.insert(found.manifest_hash));

        let lost = self.lost_bundles();
        let locate =
            |(place, error): (String, Error)| Error::Inside(self.input.path(&place), error.into());
        let mut failures = self.failures.into_iter().map(locate);
        if self.bundles.is_empty() {
            if let Some(failure) = failures.next() {
                return Err(failure);
            }
            if let Some(path) = self.other_manifest {
                return Err(Error::OtherManifest(path));
            }
            if !self.has_entry {
                return Err(Error::NoEntry(self.input.within.clone()));
            }
            return Err(Error::NoBundle);
        }
        Ok(Search {
            failures: failures.collect(),
            lost,
            bundles: self.bundles,
        })
    }

    /// Lists damaged archives and bundle directories that are not already reported as a damaged
    /// [`Found`].
    fn lost_bundles(&self) -> Vec<(PathBuf, String)> {
        let is_lost = |(place, error): &&(String, Error)| {
            let is_bundle = place.is_empty()
                || is_named_like_bundle(place)
                || matches!(error, Error::NoManifest | Error::SamePlace);
            let mut damaged = self.bundles.iter().filter(|found| found.is_damaged);
            is_bundle && error.is_damage() && !damaged.any(|found| is_below(&found.place, place))
        };
        self.failures
            .iter()
            .filter(is_lost)
            .map(|(place, error)| (self.input.path(place), error.to_string()))
            .collect()
    }

    fn report_missing_manifests(&mut self) {
        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.retain(|place| {
            !self
                .failures
                .iter()
                .any(|(failed, _)| is_below(failed, place))
        });
        // A bundle may have been extracted into a directory named after its archive.
        for found in &self.bundles {
            for place in ancestors(&found.place).chain([&*found.place]) {
                candidates.remove(place);
            }
        }
        for place in candidates {
            self.add_failure(&place, Error::NoManifest);
        }
    }

    /// Drops distinct bundles that have the same path, and records a failure for it. Files are
    /// looked up by path, so data from different nodes would otherwise be mixed up.
    fn remove_path_conflicts(&mut self) {
        let mut recordings = BTreeMap::new();
        let mut shared = BTreeSet::new();
        for found in &self.bundles {
            if *recordings
                .entry(&found.place)
                .or_insert(found.manifest_hash)
                != found.manifest_hash
            {
                shared.insert(found.place.clone());
            }
        }
        self.bundles.retain(|found| !shared.contains(&found.place));
        for place in shared {
            self.add_failure(&place, Error::SamePlace);
        }
    }
}

impl Visitor for Searcher<'_> {
    fn visit(&mut self, place: &str, kind: Kind) -> Step {
        place.clone_into(&mut self.last_visited);
        self.has_entry |= is_below(place, &self.input.within);
        if !self.is_wanted(place) || is_macos_metadata(place) {
            return Step::Skip;
        }

        if let Some(directory) = presumed_bundle(place)
            && is_below(directory, &self.input.within)
            && self.candidates.len() < MAX_BUNDLES
        {
            self.candidates.insert(directory.to_owned());
        }

        match kind {
            Kind::File(_) if file_name(place) == MANIFEST => return Step::Read,
            Kind::File(_) | Kind::Folder => return Step::Enter,
            Kind::LongPath => self.add_failure(place, Error::LongPath),
            Kind::BrokenLink | Kind::Other if !is_named_like_bundle(place) => {}
            Kind::LinkOut | Kind::BrokenLink | Kind::Other => self.add_failure(place, Error::Link),
        }
        Step::Skip
    }

    fn read(&mut self, place: &str, _: u64, content: &mut dyn Read) -> Result<(), Error> {
        let mut bytes = Vec::new();
        let mut content = content.take(MAX_MANIFEST_BYTES);
        content.read_to_end(&mut bytes)?;
        let signature = match serde_json::from_slice::<Signature>(&bytes) {
            Ok(signature) if signature.node.or(signature.parts).is_some() => signature,
            Err(error) if error.is_eof() && content.limit() > 0 => return Err(Error::Damaged),
            _ => {
                self.other_manifest = Some(self.input.path(place));
                return Ok(());
            }
        };
        if self.bundles.len() == MAX_BUNDLES {
            self.fatal_error = Some(Error::ManyBundles);
            return Ok(());
        }

        let recording: Recording = serde_json::from_slice(&bytes).unwrap_or_default();
        let (directory, _) = split(place);
        let listing: Listing = serde_json::from_slice(&bytes).unwrap_or_default();
        let parts = listing.parts.keys().take(MAX_ENTRIES);
        self.bundles.push(Found {
            path: self.input.path(directory),
            format: signature.format,
            node: recording.node.chars().take(MAX_NODE_NAME_CHARS).collect(),
            at_ms: recording.at_ms,
            is_damaged: false,
            place: directory.to_owned(),
            parts: parts.map(fingerprint).collect(),
            manifest_hash: fingerprint(&bytes),
        });
        Ok(())
    }

    fn on_error(&mut self, place: &str, error: Error) {
        let bundles = self.bundles.iter_mut().rev();
        for found in bundles.take_while(|found| is_below(&found.place, place)) {
            found.is_damaged |= match error {
                Error::NoArchive | Error::NoEndMarker => false,
                Error::CutOff => is_below(&self.last_visited, &found.place),
                _ => true,
            };
        }
        // Most files around a bundle are not archives. That is an error only if the name suggests
        // an archive.
        let is_expected = matches!(error, Error::NoArchive) && !is_named_like_bundle(place);
        if place.is_empty() {
            self.fatal_error.get_or_insert(error);
        } else if !is_expected && self.is_wanted(place) {
            self.add_failure(place, error);
        }
    }

    fn is_done(&self) -> bool {
        self.fatal_error.is_some()
    }
}
