//! Recursively walks a directory or archive, including nested archives, and passes each entry to a
//! [`Visitor`]. Archives are streamed.

use std::{
    fs::{self, File},
    io::{BufReader, Cursor, Read, Seek},
    path::{Path, PathBuf},
};

use rawzip::{CompressionMethod, ZipArchive};
use tar::{Archive, EntryType, Header};

use crate::{
    end_marker::EndMarker,
    error::Error,
    input::Input,
    limits::{MAX_LAYERS, MAX_PACKED_BYTES, MAX_PATH_BYTES},
    place::join,
    streams::{Allowance, Budget, GZIP_MAGIC, XZ_MAGIC},
};

/// Limit on the headers and padding between two tar entries. Needed because `tar` buffers long
/// names in memory.
const MAX_HEADER_BYTES: u64 = 4 << 20;
/// The tar block size in bytes.
const BLOCK: usize = 512;
/// Archivers on Windows write backslashes.
const SEPARATORS: [char; 2] = ['/', '\\'];
const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
const UNSUPPORTED: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"BZh", "bzip2"),
    (b"7z\xbc\xaf\x27\x1c", "7z"),
    (b"Rar!\x1a\x07", "RAR"),
];

/// The type of a directory or archive entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A regular file and its declared size in bytes.
    File(u64),
    Folder,
    /// An on-disk symlink that points outside the input.
    LinkOut,
    /// A dangling on-disk symlink.
    BrokenLink,
    /// Any other link, a device or the like.
    Other,
    /// An entry whose path is too long. The visitor sees a truncated path.
    LongPath,
}

/// What a visitor wants done with an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Skip,
    /// Descend into the entry if it is a directory or archive.
    Enter,
    /// Hand the content to [`Visitor::read`], if the entry is a file.
    Read,
}

pub(crate) trait Visitor {
    /// Called for each entry to decide how to handle it.
    fn visit(&mut self, place: &str, kind: Kind) -> Step;

    /// Called with the contents of a file and its declared `size`.
    fn read(&mut self, place: &str, size: u64, content: &mut dyn Read) -> Result<(), Error>;

    /// Called with the decompressed contents when an entered file turns out not to be an archive.
    fn read_plain(&mut self, _place: &str, _content: &mut dyn Read) -> Result<(), Error> {
        Err(Error::NoArchive)
    }

    /// Called when the entry at `place` cannot be read completely. The walk continues with the next
    /// entry.
    fn on_error(&mut self, place: &str, error: Error);

    /// Whether the walk can end early.
    fn is_done(&self) -> bool;
}

pub(crate) fn walk(input: &Input, visitor: &mut dyn Visitor) {
    let mut walk = Walk {
        visitor,
        budget: &Budget::new(),
        root: input
            .root
            .canonicalize()
            .unwrap_or_else(|_| input.root.clone()),
    };
    let result = match &input.bytes {
        Some(bytes) => walk.visit_seekable("", bytes.len() as u64, Cursor::new(bytes)),
        None if input.root.is_dir() => walk.visit_directory("", &input.root),
        None => walk.visit_disk_archive("", &input.root),
    };
    walk.report_if_failed("", result);
}

struct Walk<'a> {
    visitor: &'a mut dyn Visitor,
    budget: &'a Budget,
    /// The canonical path of the input.
    root: PathBuf,
}

/// How many more layers of nesting, and how much memory, the archives inside the current archive
/// may use.
#[derive(Clone, Copy)]
struct NestingLimits {
    layers: usize,
    /// Bytes of memory for zip files, which cannot be read as a stream.
    memory: u64,
}

impl NestingLimits {
    fn descend(self) -> Result<Self, Error> {
        let layers = self.layers.checked_sub(1).ok_or(Error::Nested)?;
        Ok(Self { layers, ..self })
    }
}

impl Walk<'_> {
    fn report_if_failed(&mut self, place: &str, result: Result<(), Error>) {
        if let Err(error) = result {
            self.visitor.on_error(place, error);
        }
    }

    /// Walks an on-disk directory without following symlinks.
    fn visit_directory(&mut self, directory: &str, path: &Path) -> Result<(), Error> {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let place = join(directory, &entry.file_name().to_string_lossy());
            let result = self.visit_disk_entry(&place, &entry);
            self.report_if_failed(&place, result);
            if self.visitor.is_done() {
                break;
            }
        }
        Ok(())
    }

    fn visit_disk_entry(&mut self, place: &str, entry: &fs::DirEntry) -> Result<(), Error> {
        let path = entry.path();
        let metadata = entry.metadata()?;
        let is_outside = |target: PathBuf| {
            !target.starts_with(&self.root) && (target.is_file() || target.is_dir())
        };
        let kind = if place.len() > MAX_PATH_BYTES {
            Kind::LongPath
        } else if metadata.is_dir() {
            Kind::Folder
        } else if metadata.is_file() {
            Kind::File(metadata.len())
        } else if path.canonicalize().is_ok_and(is_outside) {
            Kind::LinkOut
        } else if !path.exists() {
            Kind::BrokenLink
        } else {
            Kind::Other
        };
        match (self.visitor.visit(place, kind), kind) {
            (Step::Enter, Kind::Folder) => self.visit_directory(place, &path),
            (Step::Enter, Kind::File(_)) => self.visit_disk_archive(place, &path),
            (Step::Read, Kind::File(size)) => {
                self.visitor.read(place, size, &mut File::open(path)?)
            }
            _ => Ok(()),
        }
    }

    fn visit_disk_archive(&mut self, place: &str, path: &Path) -> Result<(), Error> {
        let file = File::open(path)?;
        self.visit_seekable(place, file.metadata()?.len(), file)
    }

    /// Walks a top-level archive of `size` bytes.
    fn visit_seekable(
        &mut self,
        place: &str,
        size: u64,
        mut file: impl Read + Seek,
    ) -> Result<(), Error> {
        let limits = NestingLimits {
            layers: MAX_LAYERS,
            memory: MAX_PACKED_BYTES,
        };
        let is_zip = read_head(&mut file)?.starts_with(ZIP_MAGIC);
        file.rewind()?;
        self.budget.with_file_budget(size, || {
            if is_zip {
                self.visit_zip(place, file, limits.descend()?)
            } else {
                self.visit_stream(place, &mut BufReader::new(file), limits)
            }
        })
    }

    /// Walks an archive of any format. The format is detected from the contents, since mail clients
    /// and browsers rename files.
    fn visit_stream(
        &mut self,
        place: &str,
        stream: &mut dyn Read,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        let head = read_head(stream)?;
        let mut stream = head.as_slice().chain(stream);
        if is_tar(&head) {
            self.visit_tar(place, &mut stream, limits.descend()?)
        } else if head.starts_with(GZIP_MAGIC) {
            let limits = limits.descend()?;
            self.visit_stream(place, &mut self.budget.gunzip(stream)?, limits)
        } else if head.starts_with(XZ_MAGIC) {
            let limits = limits.descend()?;
            self.visit_stream(place, &mut self.budget.unxz(&mut stream)?, limits)
        } else if head.starts_with(ZIP_MAGIC) {
            let mut limits = limits.descend()?;
            let mut bytes = Vec::new();
            let length = stream.take(limits.memory + 1).read_to_end(&mut bytes)?;
            limits.memory = limits
                .memory
                .checked_sub(length as u64)
                .ok_or(Error::LargeZip)?;
            self.visit_zip(place, Cursor::new(bytes), limits)
        } else {
            match UNSUPPORTED
                .iter()
                .find(|(magic, _)| head.starts_with(magic))
            {
                Some((_, name)) => Err(Error::Unsupported(name)),
                None => self.visitor.read_plain(place, &mut stream),
            }
        }
    }

    fn visit_tar(
        &mut self,
        directory: &str,
        stream: &mut dyn Read,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        let entry_allowance = Allowance::new(MAX_HEADER_BYTES);
        let mut stream = entry_allowance.limit(stream);
        let mut end = 0;
        let mut marker_reader = EndMarker::new(&mut stream);
        let result = self.visit_tar_entries(
            directory,
            &mut marker_reader,
            &entry_allowance,
            &mut end,
            limits,
        );
        match result {
            Err(Error::Damaged) if marker_reader.has_only_text_after(end) => Ok(()),
            Err(Error::Damaged) if stream.is_at_end() => Err(Error::CutOff),
            Ok(()) if stream.position <= end && !self.visitor.is_done() => Err(Error::NoEndMarker),
            result => result,
        }
    }

    /// Visits the entries of a tar file, and sets `end` to the position at which the last one ends.
    fn visit_tar_entries(
        &mut self,
        directory: &str,
        stream: &mut dyn Read,
        entry_allowance: &Allowance,
        end: &mut u64,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        let mut archive = Archive::new(stream);
        // Read past the end marker to support concatenated archives and to reach the gzip checksum.
        archive.set_ignore_zeros(true);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let (kind, stored_size) = match entry.header().entry_type() {
                EntryType::Regular | EntryType::Continuous => {
                    (Some(Kind::File(entry.size())), entry.size())
                }
                EntryType::Directory => (Some(Kind::Folder), entry.size()),
                EntryType::GNUSparse => {
                    // Holes take time to read, but do not count against the budget.
                    let stored_size = entry.header().entry_size()?;
                    let is_dense = entry.size() / 4 <= stored_size;
                    let kind = if is_dense {
                        Kind::File(entry.size())
                    } else {
                        Kind::Other
                    };
                    (Some(kind), stored_size)
                }
                EntryType::XGlobalHeader => (None, entry.size()),
                _ => (Some(Kind::Other), entry.size()),
            };

            entry_allowance.set(stored_size.saturating_add(MAX_HEADER_BYTES));
            let data_end = entry.raw_file_position().saturating_add(stored_size);
            *end = data_end
                .checked_next_multiple_of(BLOCK as u64)
                .unwrap_or(data_end);

            let Some(kind) = kind else { continue };
            let (place, kind) = locate_entry(
                directory,
                &String::from_utf8_lossy(&entry.path_bytes()),
                kind,
            );
            self.visit_archive_entry(&place, kind, limits, || Ok(&mut entry))?;
            if self.visitor.is_done() {
                break;
            }
        }
        Ok(())
    }

    fn visit_zip(
        &mut self,
        directory: &str,
        file: impl Read + Seek,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        const FILE_TYPE_MASK: u32 = 0o170_000;
        const REGULAR: u32 = 0o100_000;
        // `zip` uses this file type for data that it read from a pipe.
        const FIFO: u32 = 0o010_000;

        let budget = self.budget;
        budget.streams.spend(1)?;
        let mut buffer = vec![0; rawzip::MAX_CENTRAL_DIRECTORY_RECORD_SIZE];
        let archive = ZipArchive::from_seekable(file, &mut buffer)?;
        let mut records = archive.entries(&mut buffer);
        while let Some(record) = records.next_entry()? {
            let name = String::from_utf8_lossy(record.file_path().as_bytes()).into_owned();
            let kind = if name.ends_with(SEPARATORS) {
                Kind::Folder
            } else if [0, REGULAR, FIFO].contains(&(record.mode().value() & FILE_TYPE_MASK)) {
                Kind::File(record.uncompressed_size_hint())
            } else {
                Kind::Other
            };
            let (place, kind) = locate_entry(directory, &name, kind);
            self.visit_archive_entry(&place, kind, limits, || {
                if record.flags().is_encrypted() {
                    return Err(Error::Unsupported("a password"));
                }
                let entry = archive.get_entry(record.wayfinder())?;
                // Charge for compressed bytes too, since many entries can point at the same data.
                let packed = budget.bytes.limit(entry.reader());
                let content: Box<dyn Read> = match record.compression_method() {
                    CompressionMethod::STORE => Box::new(packed),
                    CompressionMethod::DEFLATE => Box::new(budget.inflate(packed)?),
                    _ => {
                        return Err(Error::Unsupported(
                            "another method of zip compression (not deflate)",
                        ));
                    }
                };
                Ok(entry.verifying_reader(content))
            })?;
            if self.visitor.is_done() {
                break;
            }
        }
        Ok(())
    }

    /// Visits an entry of an archive. An entry that cannot be read fails the archive only if it has
    /// used up the budget.
    fn visit_archive_entry<R: Read>(
        &mut self,
        place: &str,
        kind: Kind,
        limits: NestingLimits,
        open: impl FnOnce() -> Result<R, Error>,
    ) -> Result<(), Error> {
        let result = match (self.visitor.visit(place, kind), kind) {
            (Step::Enter, Kind::File(_)) => {
                open().and_then(|mut content| self.visit_stream(place, &mut content, limits))
            }
            (Step::Read, Kind::File(size)) => {
                open().and_then(|mut content| self.visitor.read(place, size, &mut content))
            }
            _ => Ok(()),
        };
        self.budget.check()?;
        self.report_if_failed(place, result);
        Ok(())
    }
}

fn read_head(stream: &mut dyn Read) -> Result<Vec<u8>, Error> {
    let mut head = Vec::with_capacity(BLOCK);
    stream.take(BLOCK as u64).read_to_end(&mut head)?;
    Ok(head)
}

/// Detects a tar header by its checksum, since the oldest tar format lacks a magic number.
fn is_tar(head: &[u8]) -> bool {
    if head.len() != BLOCK {
        return false;
    }
    let mut header = Header::from_byte_slice(head).clone();
    let stored_checksum = header.cksum().ok();
    header.set_cksum();
    stored_checksum.is_some() && stored_checksum == header.cksum().ok()
}

/// Normalises the path of an archive entry, and changes its kind if the path is too long. Nothing
/// is extracted to disk, so a leading `/` and any `..` components are simply dropped.
fn locate_entry(archive: &str, path: &str, kind: Kind) -> (String, Kind) {
    let (start, rest) = path.split_at(path.floor_char_boundary(MAX_PATH_BYTES));
    let names: Vec<_> = start
        .split(SEPARATORS)
        .filter(|name| !["", ".", ".."].contains(name))
        .collect();
    let kind = if rest.is_empty() {
        kind
    } else {
        Kind::LongPath
    };
    (join(archive, &names.join("/")), kind)
}
