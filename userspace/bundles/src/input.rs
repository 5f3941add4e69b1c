//! Opens the path supplied by the user, which may be a file, a directory, a pipe or a location
//! inside an archive.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use crate::{error::Error, limits::MAX_PACKED_BYTES};

/// A file, directory or pipe to read bundles from.
#[derive(Debug)]
pub struct Input {
    /// The path on disk, or `-` for standard input.
    pub(crate) root: PathBuf,
    /// Buffered contents if the input is a pipe, since it can only be read once.
    pub(crate) bytes: Option<Vec<u8>>,
    /// The remainder of the path if it points inside an archive.
    pub(crate) inner_path: String,
}

impl Input {
    /// Opens a directory, archive or pipe, or a path inside one. `-` means standard input.
    ///
    /// # Errors
    /// If the path does not exist or piped input exceeds the size limit.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let stdin = Path::new("-");
        let root = if path.starts_with(stdin) {
            stdin
        } else if let Err(error) = path.metadata() {
            // The path may point inside an archive, so look for an ancestor that is a file.
            path.ancestors()
                .find(|ancestor| ancestor.exists() && !ancestor.is_dir())
                .ok_or(Error::Io(error))?
        } else {
            path
        };

        let remainder = path.strip_prefix(root).unwrap_or(path);
        let components: Vec<_> = remainder
            .iter()
            .map(|name| name.to_string_lossy())
            .collect();
        let inner_path = components.join("/");

        let bytes = if root == stdin {
            Some(read_pipe(io::stdin())?)
        } else if root.is_dir() || root.is_file() {
            None
        } else {
            Some(read_pipe(File::open(root).map_err(Error::Io)?)?)
        };
        Ok(Self {
            root: root.to_owned(),
            bytes,
            inner_path,
        })
    }

    /// Wraps an in-memory archive as if it had been read from standard input.
    #[must_use]
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self {
            root: PathBuf::from("-"),
            bytes: Some(bytes),
            inner_path: String::new(),
        }
    }

    /// Returns the buffered archive if the input was a pipe, which other processes cannot reopen by
    /// path.
    #[must_use]
    pub fn piped_bytes(&self) -> Option<&[u8]> {
        self.bytes.as_deref()
    }

    /// The input's path joined with `entry_path`, which is relative to it. Any pipe, even `<(…)`,
    /// is written as `-`.
    pub(crate) fn path(&self, entry_path: &str) -> PathBuf {
        let mut path = if self.bytes.is_some() {
            PathBuf::from("-")
        } else {
            self.root.clone()
        };
        path.extend(entry_path.split('/').filter(|name| !name.is_empty()));
        path
    }
}

fn read_pipe(pipe: impl Read) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    // Allow one extra byte, so that only oversized input uses up the limit.
    let mut pipe = pipe.take(MAX_PACKED_BYTES + 1);
    pipe.read_to_end(&mut bytes).map_err(Error::Io)?;
    if pipe.limit() == 0 {
        return Err(Error::LongInput);
    }
    Ok(bytes)
}
