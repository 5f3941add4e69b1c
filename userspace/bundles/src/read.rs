//! Loads the contents of the bundles returned by a search, enforcing the size and entry limits.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    ops::Bound,
};

use crate::{
    error::Error,
    input::Input,
    limits::{MAX_ENTRIES, MAX_UNPACKED_BYTES},
    place::{ancestors, below, is_below, join},
    search::{Found, fingerprint},
    walk::{Kind, Step, Visitor, walk},
};

/// File contents, keyed by path relative to the bundle root.
pub type Files = BTreeMap<String, Vec<u8>>;

impl Input {
    /// Reads every file in a bundle. It is not an error for a file listed in the manifest to be
    /// missing.
    ///
    /// # Errors
    /// If the bundle is damaged, exceeds a limit, or contains anything other than regular files and
    /// directories.
    pub fn read(&self, bundle: &Found) -> Result<Files, Error> {
        let mut reader = BundleReader {
            tally: Tally::new(bundle),
            files: Files::new(),
        };
        walk(self, &mut reader);
        match reader.tally.refusal {
            Some(error) => Err(error),
            None => Ok(reader.files),
        }
    }

    /// Reads the file `name` from each bundle in turn and passes it to `on_part`.
    ///
    /// The callback receives an error if a bundle exceeds the limits that [`read`](Self::read)
    /// enforces or is missing a file listed in its manifest. Otherwise, bundles that don't contain
    /// `name` are skipped.
    pub fn read_part<'a>(
        &self,
        bundles: impl IntoIterator<Item = &'a Found>,
        name: &str,
        mut on_part: impl FnMut(&Found, Result<Vec<u8>, Error>),
    ) {
        // Check the limits in a separate pass, since the offending entry may come after the file we
        // want.
        let tallies = bundles
            .into_iter()
            .map(|found| (found.place.clone(), Tally::new(found)));
        let mut check = LimitCheck(tallies.collect());
        walk(self, &mut check);

        let mut wanted = BTreeMap::new();
        for tally in check.0.into_values() {
            let found = tally.bundle;
            if let Some(error) = tally.refusal {
                on_part(found, Err(error));
            } else if !found.parts.iter().all(|part| tally.names.contains(part)) {
                on_part(found, Err(Error::Incomplete));
            } else if tally.names.contains(&fingerprint(name)) {
                wanted.insert(join(&found.place, name), found);
            }
        }

        let mut part = PartReader { wanted, on_part };
        walk(self, &mut part);
        for found in part.wanted.into_values() {
            (part.on_part)(found, Err(Error::Damaged));
        }
    }
}

/// Reads a file and checks that its length matches the declared size.
fn read_exactly(size: u64, content: &mut dyn Read) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    content
        .take(size.min(MAX_UNPACKED_BYTES) + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 == size {
        Ok(bytes)
    } else {
        Err(Error::Damaged)
    }
}

/// Whether `places` has a key at or below `place`.
fn has_key_at_or_below<T>(place: &str, places: &BTreeMap<String, T>) -> bool {
    let directory = format!("{place}/");
    let mut later = places.range::<str, _>((Bound::Included(&*directory), Bound::Unbounded));
    places.contains_key(place)
        || later
            .next()
            .is_some_and(|(next, _)| next.starts_with(&directory))
}

/// Counts the entries of one bundle against the limits.
struct Tally<'a> {
    bundle: &'a Found,
    entries: usize,
    bytes: u64,
    /// Hashes of the file names seen so far.
    names: BTreeSet<u64>,
    /// The first error that disqualified the bundle.
    refusal: Option<Error>,
}

impl<'a> Tally<'a> {
    const fn new(bundle: &'a Found) -> Self {
        Self {
            bundle,
            entries: 0,
            bytes: 0,
            names: BTreeSet::new(),
            refusal: None,
        }
    }

    /// Adds an entry to the tally, unless the bundle has already been rejected. Sets `refusal` if a
    /// limit is exceeded, a file name is duplicated, or the entry is not a file or directory.
    fn count_entry(&mut self, place: &str, kind: Kind) {
        if self.refusal.is_some() {
            return;
        }
        let name = below(place, &self.bundle.place).unwrap_or(place);
        self.entries += 1;
        self.refusal = match kind {
            _ if self.entries > MAX_ENTRIES => Some(Error::ManyEntries),
            Kind::Folder => None,
            Kind::LongPath => Some(Error::LongPath),
            Kind::LinkOut | Kind::BrokenLink | Kind::Other => Some(Error::NoFile(name.to_owned())),
            Kind::File(size) => {
                self.bytes = self.bytes.saturating_add(size);
                if !self.names.insert(fingerprint(name)) {
                    Some(Error::Twice(name.to_owned()))
                } else if self.bytes > MAX_UNPACKED_BYTES {
                    Some(Error::LargeBundle)
                } else {
                    None
                }
            }
        };
    }
}

/// A visitor that reads every file in one bundle.
struct BundleReader<'a> {
    tally: Tally<'a>,
    files: Files,
}

impl Visitor for BundleReader<'_> {
    fn visit(&mut self, place: &str, kind: Kind) -> Step {
        let directory = &self.tally.bundle.place;
        if is_below(directory, place) {
            return Step::Enter;
        }
        if !is_below(place, directory) {
            return Step::Skip;
        }
        self.tally.count_entry(place, kind);
        match kind {
            _ if self.is_done() => Step::Skip,
            Kind::Folder => Step::Enter,
            _ => Step::Read,
        }
    }

    fn read(&mut self, place: &str, size: u64, content: &mut dyn Read) -> Result<(), Error> {
        let name = below(place, &self.tally.bundle.place).unwrap_or(place);
        self.files
            .insert(name.to_owned(), read_exactly(size, content)?);
        Ok(())
    }

    fn on_error(&mut self, place: &str, error: Error) {
        let bundle = self.tally.bundle;
        let concerns_bundle = if is_below(&bundle.place, place) {
            bundle.is_damaged || !error.spares_earlier_entries()
        } else {
            is_below(place, &bundle.place)
        };
        if concerns_bundle {
            self.tally.refusal.get_or_insert(error);
        }
    }

    fn is_done(&self) -> bool {
        self.tally.refusal.is_some()
    }
}

/// A visitor that checks several bundles against the limits without reading any files. Keyed by
/// bundle path.
struct LimitCheck<'a>(BTreeMap<String, Tally<'a>>);

impl<'a> LimitCheck<'a> {
    fn enclosing_tally(&mut self, place: &str) -> Option<&mut Tally<'a>> {
        let directory = ancestors(place).find(|directory| self.0.contains_key(*directory))?;
        self.0.get_mut(directory)
    }
}

impl Visitor for LimitCheck<'_> {
    fn visit(&mut self, place: &str, kind: Kind) -> Step {
        let is_in_valid_bundle = self.enclosing_tally(place).is_some_and(|tally| {
            tally.count_entry(place, kind);
            tally.refusal.is_none()
        });
        if (is_in_valid_bundle && kind == Kind::Folder) || has_key_at_or_below(place, &self.0) {
            Step::Enter
        } else {
            Step::Skip
        }
    }

    fn read(&mut self, _: &str, _: u64, _: &mut dyn Read) -> Result<(), Error> {
        Ok(())
    }

    /// The search has already reported this error. If a file is missing as a result, the bundle is
    /// rejected as incomplete.
    fn on_error(&mut self, _: &str, _: Error) {}

    fn is_done(&self) -> bool {
        false
    }
}

/// A visitor that reads the same file from several bundles.
struct PartReader<'a, F> {
    /// The files still to be read, mapped to their bundles.
    wanted: BTreeMap<String, &'a Found>,
    on_part: F,
}

impl<F: FnMut(&Found, Result<Vec<u8>, Error>)> Visitor for PartReader<'_, F> {
    fn visit(&mut self, place: &str, _: Kind) -> Step {
        if self.wanted.contains_key(place) {
            Step::Read
        } else if has_key_at_or_below(place, &self.wanted) {
            Step::Enter
        } else {
            Step::Skip
        }
    }

    fn read(&mut self, place: &str, size: u64, content: &mut dyn Read) -> Result<(), Error> {
        let bytes = read_exactly(size, content)?;
        if let Some(found) = self.wanted.remove(place) {
            (self.on_part)(found, Ok(bytes));
        }
        Ok(())
    }

    fn on_error(&mut self, place: &str, error: Error) {
        if let Some(found) = self.wanted.remove(place) {
            (self.on_part)(found, Err(error));
        }
    }

    fn is_done(&self) -> bool {
        self.wanted.is_empty()
    }
}
