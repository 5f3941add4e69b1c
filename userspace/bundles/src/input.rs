//! The file, folder or pipe that the user has named.

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use crate::{error::Error, limits::MAX_PACKED_BYTES};

/// The file, folder or pipe that the user has named.
#[derive(Debug)]
pub struct Input {
    /// The path of the file, folder or pipe; `-` for standard input.
    pub(crate) root: PathBuf,
    /// The content of a pipe, which can be read only once.
    pub(crate) bytes: Option<Vec<u8>>,
    /// The rest of the user's path, if that continues inside an archive.
    pub(crate) within: String,
}

impl Input {
    /// Opens a folder, an archive, a pipe, `-` for standard input, or a path that continues inside one of these.
    ///
    /// # Errors
    /// If there is no such file, or a pipe has too many bytes.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let stdin = Path::new("-");
        let root = if path.starts_with(stdin) {
            stdin
        } else if let Err(error) = path.metadata() {
            let archive = path
                .ancestors()
                .find(|ancestor| ancestor.exists() && !ancestor.is_dir());
            archive.ok_or(Error::Io(error))?
        } else {
            path
        };

        let inner_path = path.strip_prefix(root).unwrap_or(path);
        let names: Vec<_> = inner_path
            .iter()
            .map(|name| name.to_string_lossy())
            .collect();
        let within = names.join("/");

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
            within,
        })
    }

    /// An input whose archive is in memory, as if standard input had been read.
    #[must_use]
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self {
            root: PathBuf::from("-"),
            bytes: Some(bytes),
            within: String::new(),
        }
    }

    /// The archive, if it came through a pipe. Another process cannot read it by its path.
    #[must_use]
    pub fn piped_bytes(&self) -> Option<&[u8]> {
        self.bytes.as_deref()
    }

    /// The input's path joined with `place`, a path inside the input. Any pipe, even `<(…)`, is written as `-`.
    pub(crate) fn path(&self, place: &str) -> PathBuf {
        let mut path = if self.bytes.is_some() {
            PathBuf::from("-")
        } else {
            self.root.clone()
        };
        path.extend(place.split('/').filter(|name| !name.is_empty()));
        path
    }
}

fn read_pipe(pipe: impl Read) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let mut pipe = pipe.take(MAX_PACKED_BYTES + 1);
    pipe.read_to_end(&mut bytes).map_err(Error::Io)?;
    if pipe.limit() == 0 {
        return Err(Error::LongInput);
    }
    Ok(bytes)
}
