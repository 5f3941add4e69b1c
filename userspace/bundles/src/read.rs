//! Reads the files of bundles that were found.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    ops::Bound,
};

use crate::{
    error::Error,
    input::Input,
    limits::{MAX_ENTRIES, MAX_UNPACKED_BYTES},
    place::{below, folders, is_below, join},
    search::{Found, fingerprint},
    walk::{Kind, Step, Visitor, walk},
};

/// A bundle's files, by their path below its folder.
pub type Files = BTreeMap<String, Vec<u8>>;

impl Input {
    /// Reads all files of a bundle. A file that the manifest lists but the bundle lacks is no error.
    ///
    /// # Errors
    /// If the bundle is damaged, exceeds a limit, or has anything but files and folders.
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

    /// Calls `on_part` with each bundle's file `name`, one at a time, or an error if the bundle exceeds the limits of
    /// [`read`](Self::read) or lacks a file in its manifest. Skips other bundles without `name`.
    pub fn read_part<'a>(
        &self,
        bundles: impl IntoIterator<Item = &'a Found>,
        name: &str,
        mut on_part: impl FnMut(&Found, Result<Vec<u8>, Error>),
    ) {
        // The entry that breaks a limit may follow the wanted file, so the check has a pass of its own.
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

/// Reads a file, which must have the size that it claims.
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
fn leads_to<T>(place: &str, places: &BTreeMap<String, T>) -> bool {
    let folder = format!("{place}/");
    let mut later = places.range::<str, _>((Bound::Included(&*folder), Bound::Unbounded));
    places.contains_key(place)
        || later
            .next()
            .is_some_and(|(next, _)| next.starts_with(&folder))
}

/// Counts the entries of one bundle against the limits.
struct Tally<'a> {
    bundle: &'a Found,
    entries: usize,
    bytes: u64,
    /// The fingerprints of the files' names.
    names: BTreeSet<u64>,
    /// The first reason to refuse the bundle.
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

    /// Counts a file or folder, unless `refusal` is set. Sets it for an exceeded limit, a repeated file name, or any
    /// other kind of entry.
    fn count(&mut self, place: &str, kind: Kind) {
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

/// Reads all files of one bundle.
struct BundleReader<'a> {
    tally: Tally<'a>,
    files: Files,
}

impl Visitor for BundleReader<'_> {
    fn visit(&mut self, place: &str, kind: Kind) -> Step {
        let folder = &self.tally.bundle.place;
        if is_below(folder, place) {
            return Step::Enter;
        }
        if !is_below(place, folder) {
            return Step::Skip;
        }
        self.tally.count(place, kind);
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

    fn failed(&mut self, place: &str, error: Error) {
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

/// Counts the entries of many bundles, by the bundle's place, and reads no file.
struct LimitCheck<'a>(BTreeMap<String, Tally<'a>>);

impl<'a> LimitCheck<'a> {
    fn innermost(&mut self, place: &str) -> Option<&mut Tally<'a>> {
        let folder = folders(place).find(|folder| self.0.contains_key(*folder))?;
        self.0.get_mut(folder)
    }
}

impl Visitor for LimitCheck<'_> {
    fn visit(&mut self, place: &str, kind: Kind) -> Step {
        let is_in_valid_bundle = self.innermost(place).is_some_and(|tally| {
            tally.count(place, kind);
            tally.refusal.is_none()
        });
        if (is_in_valid_bundle && kind == Kind::Folder) || leads_to(place, &self.0) {
            Step::Enter
        } else {
            Step::Skip
        }
    }

    fn read(&mut self, _: &str, _: u64, _: &mut dyn Read) -> Result<(), Error> {
        Ok(())
    }

    /// Ignores the error: the search has reported it, and a bundle that loses a file by it is refused as incomplete.
    fn failed(&mut self, _: &str, _: Error) {}

    fn is_done(&self) -> bool {
        false
    }
}

/// Reads one file of each of many bundles.
struct PartReader<'a, F> {
    /// The bundles whose file is not read yet, by the place of that file.
    wanted: BTreeMap<String, &'a Found>,
    on_part: F,
}

impl<F: FnMut(&Found, Result<Vec<u8>, Error>)> Visitor for PartReader<'_, F> {
    fn visit(&mut self, place: &str, _: Kind) -> Step {
        if self.wanted.contains_key(place) {
            Step::Read
        } else if leads_to(place, &self.wanted) {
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

    fn failed(&mut self, place: &str, error: Error) {
        if let Some(found) = self.wanted.remove(place) {
            (self.on_part)(found, Err(error));
        }
    }

    fn is_done(&self) -> bool {
        self.wanted.is_empty()
    }
}
