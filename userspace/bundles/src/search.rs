//! Lists the bundles of an input.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, RandomState},
    io::Read as _,
    path::PathBuf,
};

use neighsteer_contract::manifest::Recording;
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    Error, Input, MANIFEST,
    walk::{Entry, Step, Visitor, below, walk},
};

/// Twice the nodes that Kubernetes supports.
pub(crate) const MAX_BUNDLES: usize = 10_000;
const MAX_MANIFEST_BYTES: u64 = 8 << 20;
/// So many failures are kept.
const MAX_FAILURES: usize = 100;
/// The longest name of a node in Kubernetes.
const MAX_NAME: usize = 253;

/// A bundle, as its manifest describes it.
#[derive(Debug)]
pub struct Found {
    /// The path by which the user can name it.
    pub path: PathBuf,
    /// Its format, which may be newer than ours.
    pub format: u64,
    /// The node that was recorded.
    pub node: String,
    /// When, ms since the epoch.
    pub at_ms: i64,
    /// Whether it is in an archive that could not be read to its end.
    pub is_damaged: bool,
    pub(crate) place: String,
    /// Of the manifest, which has the time of each part.
    hash: u64,
}

/// What an input holds.
#[derive(Debug)]
pub struct Search {
    /// At least one, by node and time. Copies of one recording count once.
    pub bundles: Vec<Found>,
    /// What could not be searched, and may hold further bundles.
    pub failures: Vec<Error>,
}

/// The fields that distinguish our manifest from that of another program. A newer format may give them other types.
#[derive(Deserialize)]
struct Signature {
    format: u64,
    node: Option<IgnoredAny>,
    parts: Option<IgnoredAny>,
}

struct Searcher<'a> {
    input: &'a Input,
    search: Search,
    hasher: RandomState,
    other_manifest: Option<PathBuf>,
}

impl Input {
    /// Lists the bundles.
    ///
    /// # Errors
    /// If there is none, or the input itself cannot be read.
    pub fn search(&self) -> Result<Search, Error> {
        let mut searcher = Searcher {
            input: self,
            search: Search {
                bundles: Vec::new(),
                failures: Vec::new(),
            },
            hasher: RandomState::new(),
            other_manifest: None,
        };
        walk(self, &mut searcher)?;
        let mut search = searcher.search;
        if search.bundles.is_empty() {
            let failure = search.failures.into_iter().next();
            let other = searcher.other_manifest.map(Error::OtherManifest);
            return Err(failure.or(other).unwrap_or(Error::NoBundle));
        }
        let order = |found: &Found| {
            let Found { node, place, .. } = found;
            (node.clone(), found.at_ms, found.is_damaged, place.clone())
        };
        search.bundles.sort_by_cached_key(order);
        let mut seen = BTreeSet::new();
        search.bundles.retain(|found| seen.insert(found.hash));
        // Files are found by their path, so one node would get the other's.
        let mut places = BTreeSet::new();
        if !search
            .bundles
            .iter()
            .all(|found| places.insert(&found.place))
        {
            return Err(Error::SamePlace);
        }
        Ok(search)
    }
}

impl Visitor for Searcher<'_> {
    fn step(&self, place: &str) -> Step {
        let within = &self.input.within;
        if below(place, within).or(below(within, place)).is_none() {
            Step::Skip
        } else if place.rsplit('/').next() == Some(MANIFEST) {
            Step::Visit
        } else {
            Step::Enter
        }
    }

    fn visit(&mut self, place: &str, entry: Entry<'_>) -> Result<(), Error> {
        let Entry::File(_, content) = entry else {
            return Ok(());
        };
        let mut bytes = Vec::new();
        content.take(MAX_MANIFEST_BYTES).read_to_end(&mut bytes)?;
        let signature = serde_json::from_slice::<Signature>(&bytes).ok();
        let Some(signature) = signature.filter(|ours| ours.node.or(ours.parts).is_some()) else {
            self.other_manifest = Some(self.input.path(place));
            return Ok(());
        };
        if self.search.bundles.len() == MAX_BUNDLES {
            return Err(Error::ManyBundles);
        }
        let recording: Recording = serde_json::from_slice(&bytes).unwrap_or_default();
        let folder = place.rsplit_once('/').map_or("", |(folder, _)| folder);
        self.search.bundles.push(Found {
            path: self.input.path(folder),
            format: signature.format,
            node: recording.node.chars().take(MAX_NAME).collect(),
            at_ms: recording.at_ms,
            is_damaged: false,
            place: folder.to_owned(),
            hash: self.hasher.hash_one(&bytes),
        });
        Ok(())
    }

    fn failed(&mut self, place: &str, error: Error) -> Result<(), Error> {
        if matches!(error, Error::ManyBundles) {
            return Err(error);
        }
        let bundles = self.search.bundles.iter_mut().rev();
        for found in bundles.take_while(|found| below(&found.place, place).is_some()) {
            found.is_damaged = true;
        }
        if self.search.failures.len() < MAX_FAILURES {
            let failure = Error::Inside(self.input.path(place), error.into());
            self.search.failures.push(failure);
        }
        Ok(())
    }
}
