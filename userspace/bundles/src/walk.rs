//! Recursively walks a directory or archive, including nested archives, and passes each entry to a
//! [`Visitor`]. Archives are streamed.
//!
//! An `entry_path` is relative to the input, with archives treated as directories.

use std::{
    fs::{self, File},
    io::{BufReader, Cursor, Read, Seek},
    path::{Path, PathBuf},
};

use rawzip::{CompressionMethod, ZipArchive};
use tar::{Archive, EntryType, Header};

use crate::{
    end_marker::EndMarkerReader,
    error::Error,
    input::Input,
    limits::{MAX_LAYERS, MAX_PACKED_BYTES, MAX_PATH_BYTES},
    place::join,
    streams::{Budget, GZIP_MAGIC, Quota, XZ_MAGIC},
};

/// Limit on the headers and padding between two tar entries. Needed because `tar` buffers long
/// names in memory.
const MAX_HEADER_BYTES: u64 = 4 << 20;
/// The tar block size in bytes.
const BLOCK: usize = 512;
/// Archivers on Windows write backslashes.
const SEPARATORS: [char; 2] = ['/', '\\'];
const ZIP_MAGIC: &[u8] = b"PK\x03\x04";
/// The magic bytes and names of formats that are recognised but cannot be unpacked.
const UNSUPPORTED: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"BZh", "bzip2"),
    (b"7z\xbc\xaf\x27\x1c", "7z"),
    (b"Rar!\x1a\x07", "RAR"),
];

/// The type of a directory or archive entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// A regular file and its declared size in bytes.
    File(u64),
    Directory,
    /// An on-disk symlink that points outside the input.
    ExternalLink,
    /// A dangling on-disk symlink.
    BrokenLink,
    /// Any other link, a device or the like.
    Other,
    /// An entry whose path is too long. The visitor sees a truncated path.
    LongPath,
}

/// What a visitor wants done with an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VisitAction {
    Skip,
    /// Descend into the entry if it is a directory or archive.
    Enter,
    /// Hand the content to [`Visitor::read`], if the entry is a file.
    Read,
}

pub(crate) trait Visitor {
    /// Called for each entry to decide how to handle it.
    fn visit(&mut self, entry_path: &str, kind: EntryKind) -> VisitAction;

    /// Called with the contents of a file and its declared `size`.
    fn read(&mut self, entry_path: &str, size: u64, content: &mut dyn Read) -> Result<(), Error>;

    /// Called with the decompressed contents when an entered file turns out not to be an archive.
    fn read_plain(&mut self, _entry_path: &str, _content: &mut dyn Read) -> Result<(), Error> {
        Err(Error::NoArchive)
    }

    /// Called when an entry cannot be read completely. The walk continues with the next entry.
    fn on_error(&mut self, entry_path: &str, error: Error);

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

/// The nesting depth and memory that remain available to inner archives.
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
    fn report_if_failed(&mut self, entry_path: &str, result: Result<(), Error>) {
        if let Err(error) = result {
            self.visitor.on_error(entry_path, error);
        }
    }

    /// Walks an on-disk directory without following symlinks.
    fn visit_directory(&mut self, directory: &str, path: &Path) -> Result<(), Error> {
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let entry_path = join(directory, &entry.file_name().to_string_lossy());
            let result = self.visit_disk_entry(&entry_path, &entry);
            self.report_if_failed(&entry_path, result);
            if self.visitor.is_done() {
                break;
            }
        }
        Ok(())
    }

    fn visit_disk_entry(&mut self, entry_path: &str, entry: &fs::DirEntry) -> Result<(), Error> {
        let path = entry.path();
        let metadata = entry.metadata()?;
        let is_outside = |target: PathBuf| {
            !target.starts_with(&self.root) && (target.is_file() || target.is_dir())
        };
        let kind = if entry_path.len() > MAX_PATH_BYTES {
            EntryKind::LongPath
        } else if metadata.is_dir() {
            EntryKind::Directory
        } else if metadata.is_file() {
            EntryKind::File(metadata.len())
        } else if path.canonicalize().is_ok_and(is_outside) {
            EntryKind::ExternalLink
        } else if !path.exists() {
            EntryKind::BrokenLink
        } else {
            EntryKind::Other
        };
        match (self.visitor.visit(entry_path, kind), kind) {
            (VisitAction::Enter, EntryKind::Directory) => self.visit_directory(entry_path, &path),
            (VisitAction::Enter, EntryKind::File(_)) => self.visit_disk_archive(entry_path, &path),
            (VisitAction::Read, EntryKind::File(size)) => {
                self.visitor.read(entry_path, size, &mut File::open(path)?)
            }
            _ => Ok(()),
        }
    }

    fn visit_disk_archive(&mut self, entry_path: &str, path: &Path) -> Result<(), Error> {
        let file = File::open(path)?;
        self.visit_seekable(entry_path, file.metadata()?.len(), file)
    }

    /// Walks a top-level archive of `size` bytes.
    fn visit_seekable(
        &mut self,
        entry_path: &str,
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
                self.visit_zip(entry_path, file, limits.descend()?)
            } else {
                self.visit_stream(entry_path, &mut BufReader::new(file), limits)
            }
        })
    }

    /// Walks an archive of any format. The format is detected from the contents, since mail clients
    /// and browsers rename files.
    fn visit_stream(
        &mut self,
        entry_path: &str,
        stream: &mut dyn Read,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        let head = read_head(stream)?;
        let mut stream = head.as_slice().chain(stream);
        if is_tar(&head) {
            self.visit_tar(entry_path, &mut stream, limits.descend()?)
        } else if head.starts_with(GZIP_MAGIC) {
            let limits = limits.descend()?;
            self.visit_stream(entry_path, &mut self.budget.gunzip(stream)?, limits)
        } else if head.starts_with(XZ_MAGIC) {
            let limits = limits.descend()?;
            self.visit_stream(entry_path, &mut self.budget.unxz(&mut stream)?, limits)
        } else if head.starts_with(ZIP_MAGIC) {
            let mut limits = limits.descend()?;
            let mut bytes = Vec::new();
            let length = stream.take(limits.memory + 1).read_to_end(&mut bytes)?;
            limits.memory = limits
                .memory
                .checked_sub(length as u64)
                .ok_or(Error::LargeZip)?;
            self.visit_zip(entry_path, Cursor::new(bytes), limits)
        } else {
            match UNSUPPORTED
                .iter()
                .find(|(magic, _)| head.starts_with(magic))
            {
                Some((_, name)) => Err(Error::Unsupported(name)),
                None => self.visitor.read_plain(entry_path, &mut stream),
            }
        }
    }

    fn visit_tar(
        &mut self,
        directory: &str,
        stream: &mut dyn Read,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        // Limits the bytes read for one entry. `visit_tar_entries` resets it at each header.
        let entry_quota = Quota::new(MAX_HEADER_BYTES);
        let mut stream = entry_quota.limit(stream);
        let mut entries_end = 0;
        let mut marker_reader = EndMarkerReader::new(&mut stream);
        let result = self.visit_tar_entries(
            directory,
            &mut marker_reader,
            &entry_quota,
            &mut entries_end,
            limits,
        );
        match result {
            // Tolerate text after the archive, such as a message from `oc debug`.
            Err(Error::Damaged) if marker_reader.has_only_text_after(entries_end) => Ok(()),
            Err(Error::Damaged) if stream.is_at_end() => Err(Error::CutOff),
            // The whole archive was read, and no end marker followed the last entry.
            Ok(()) if stream.position <= entries_end && !self.visitor.is_done() => {
                Err(Error::NoEndMarker)
            }
            result => result,
        }
    }

    /// Visits the entries of a tar file, and sets `entries_end` to the offset after the last one.
    fn visit_tar_entries(
        &mut self,
        directory: &str,
        stream: &mut dyn Read,
        entry_quota: &Quota,
        entries_end: &mut u64,
        limits: NestingLimits,
    ) -> Result<(), Error> {
        let mut archive = Archive::new(stream);
        // Read past the end marker to support concatenated archives and to reach the gzip checksum.
        archive.set_ignore_zeros(true);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let (kind, stored_size) = match entry.header().entry_type() {
                EntryType::Regular | EntryType::Continuous => {
                    (Some(EntryKind::File(entry.size())), entry.size())
                }
                EntryType::Directory => (Some(EntryKind::Directory), entry.size()),
                EntryType::GNUSparse => {
                    // Holes take time to read, but do not count against the budget, so require
                    // at least a quarter of the file to be stored data.
                    let stored_size = entry.header().entry_size()?;
                    let is_dense = entry.size() / 4 <= stored_size;
                    let kind = if is_dense {
                        EntryKind::File(entry.size())
                    } else {
                        EntryKind::Other
                    };
                    (Some(kind), stored_size)
                }
                // Archive-wide metadata, which the visitor does not see.
                EntryType::XGlobalHeader => (None, entry.size()),
                _ => (Some(EntryKind::Other), entry.size()),
            };

            entry_quota.set(stored_size.saturating_add(MAX_HEADER_BYTES));
            let data_end = entry.raw_file_position().saturating_add(stored_size);
            *entries_end = data_end
                .checked_next_multiple_of(BLOCK as u64)
                .unwrap_or(data_end);

            let Some(kind) = kind else { continue };
            let (entry_path, kind) = normalise_entry(
                directory,
                &String::from_utf8_lossy(&entry.path_bytes()),
                kind,
            );
            self.visit_archive_entry(&entry_path, kind, limits, || Ok(&mut entry))?;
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
        let budget = self.budget;
        budget.streams.spend(1)?;
        let mut buffer = vec![0; rawzip::MAX_CENTRAL_DIRECTORY_RECORD_SIZE];
        let archive = ZipArchive::from_seekable(file, &mut buffer)?;
        let mut records = archive.entries(&mut buffer);
        while let Some(record) = records.next_entry()? {
            let name = String::from_utf8_lossy(record.file_path().as_bytes()).into_owned();
            let kind = if name.ends_with(SEPARATORS) {
                EntryKind::Directory
            } else if is_zip_file_mode(record.mode().value()) {
                EntryKind::File(record.uncompressed_size_hint())
            } else {
                EntryKind::Other
            };
            let (entry_path, kind) = normalise_entry(directory, &name, kind);
            self.visit_archive_entry(&entry_path, kind, limits, || {
                if record.flags().is_encrypted() {
                    return Err(Error::Unsupported("a password"));
                }
                let entry = archive.get_entry(record.wayfinder())?;
                // Charge for compressed bytes too, since many entries can point at the same data.
                let compressed = budget.bytes.limit(entry.reader());
                let content: Box<dyn Read> = match record.compression_method() {
                    CompressionMethod::STORE => Box::new(compressed),
                    CompressionMethod::DEFLATE => Box::new(budget.inflate(compressed)?),
                    _ => {
                        return Err(Error::Unsupported(
                            "a zip compression method other than deflate",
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
        entry_path: &str,
        kind: EntryKind,
        limits: NestingLimits,
        open: impl FnOnce() -> Result<R, Error>,
    ) -> Result<(), Error> {
        let result = match (self.visitor.visit(entry_path, kind), kind) {
            (VisitAction::Enter, EntryKind::File(_)) => {
                open().and_then(|mut content| self.visit_stream(entry_path, &mut content, limits))
            }
            (VisitAction::Read, EntryKind::File(size)) => {
                open().and_then(|mut content| self.visitor.read(entry_path, size, &mut content))
            }
            _ => Ok(()),
        };
        self.budget.check()?;
        self.report_if_failed(entry_path, result);
        Ok(())
    }
}

/// Whether a zip entry with this Unix `mode` can be read as a regular file.
fn is_zip_file_mode(mode: u32) -> bool {
    const FILE_TYPE_MASK: u32 = 0o170_000;
    const UNSPECIFIED: u32 = 0;
    const REGULAR: u32 = 0o100_000;
    // `zip` uses this file type for data that it read from a pipe.
    const FIFO: u32 = 0o010_000;

    [UNSPECIFIED, REGULAR, FIFO].contains(&(mode & FILE_TYPE_MASK))
}

/// Reads up to one tar block, which is enough to detect the format.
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
fn normalise_entry(archive: &str, path: &str, kind: EntryKind) -> (String, EntryKind) {
    let (start, rest) = path.split_at(path.floor_char_boundary(MAX_PATH_BYTES));
    let names: Vec<_> = start
        .split(SEPARATORS)
        .filter(|name| !["", ".", ".."].contains(name))
        .collect();
    let kind = if rest.is_empty() {
        kind
    } else {
        EntryKind::LongPath
    };
    (join(archive, &names.join("/")), kind)
}
