//! Errors that can occur while searching for or reading support bundles.

use std::{io, path::PathBuf};

use crate::{
    format::MANIFEST,
    limits::{
        MAX_BUNDLES, MAX_ENTRIES, MAX_LAYERS, MAX_PACKED_BYTES, MAX_PATH_BYTES, MAX_RATIO,
        MAX_UNPACKED_BYTES,
    },
};

const MAX_PACKED_MIB: u64 = MAX_PACKED_BYTES >> 20;
const MAX_UNPACKED_MIB: u64 = MAX_UNPACKED_BYTES >> 20;

/// Points the user to the subcommand for files that are not bundles.
const CHECK_HINT: &str =
    "`kubectl neighsteer check --from` analyses a must-gather, a sosreport or OVN's database files";

/// An error finding or reading a support bundle. Messages are meant to be printed after the file
/// name.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum Error {
    #[error(transparent)]
    Io(io::Error),
    #[error(
        "it is not a folder or a tar or zip archive; pass the file that `neighsteer bundle` \
         wrote. {CHECK_HINT}"
    )]
    NoArchive,
    #[error("it is packed with {0}; unpack it and pass the folder")]
    Unsupported(&'static str),
    #[error("it is damaged or cut off; copy it again")]
    Damaged,
    /// A tar archive or its enclosing gzip stream is truncated in the middle of an entry or header.
    #[error("it is damaged or cut off; copy it again")]
    CutOff,
    #[error("it has no tar end marker, so it may be cut off; copy it again")]
    NoEndMarker,
    #[error("it looks like a bundle, but its {MANIFEST} is missing or damaged")]
    NoManifest,
    #[error("it is missing a file that its manifest lists; copy it again")]
    Incomplete,
    #[error("it is a link or a special file; pass the actual file or folder instead")]
    Link,
    #[error(
        "it has no {MANIFEST} that describes a bundle, so it was not written by \
         `neighsteer bundle`. {CHECK_HINT}"
    )]
    NoBundle,
    #[error("the archive has no entry {0}")]
    NoEntry(String),
    #[error(
        "it has no bundle: {} is damaged or belongs to another program. {CHECK_HINT}",
        .0.display()
    )]
    OtherManifest(PathBuf),
    #[error("the piped input is larger than {MAX_PACKED_MIB} MiB; pass it as a file")]
    LongInput,
    #[error(
        "it is a zip file larger than {MAX_PACKED_MIB} MiB inside another archive; unpack the \
         outer archive and pass the folder"
    )]
    LargeZip,
    #[error("it is larger than {MAX_UNPACKED_MIB} MiB when unpacked")]
    LargeBundle,
    #[error(
        "it expands to more than {MAX_UNPACKED_MIB} MiB and more than {MAX_RATIO} times its size"
    )]
    Expands,
    #[error("it has too many empty or nearly empty gzip members, zip entries or compressed blocks")]
    EmptyStreams,
    #[error("it has more than {MAX_ENTRIES} entries")]
    ManyEntries,
    #[error("it has more than {MAX_BUNDLES} bundles")]
    ManyBundles,
    #[error("it has two bundles with the same path; put each one in a separate folder")]
    SamePlace,
    #[error("it is nested in more than {MAX_LAYERS} layers of tar, gzip and zip")]
    Nested,
    #[error("it has a path longer than {MAX_PATH_BYTES} bytes")]
    LongPath,
    #[error("its entry {0} is not a regular file")]
    NoFile(String),
    #[error("it has a second entry named {0}; pass a single node's bundle")]
    Twice(String),
    /// An error in a nested file or directory, with the path where it occurred.
    #[error("{}: {}", .0.display(), .1)]
    Inside(PathBuf, Box<Self>),
}

impl Error {
    /// Returns `true` if the input is corrupt rather than merely unsupported.
    pub(crate) const fn is_corruption(&self) -> bool {
        matches!(
            self,
            Self::NoArchive
                | Self::Damaged
                | Self::CutOff
                | Self::NoEndMarker
                | Self::NoManifest
                | Self::SamePlace
        )
    }

    /// Returns `true` if the archive is only truncated, so the entries read so far can be trusted.
    pub(crate) const fn is_truncation(&self) -> bool {
        matches!(self, Self::CutOff | Self::NoEndMarker)
    }
}

impl From<io::Error> for Error {
    /// Preserves OS errors and maps everything else to `Damaged`. The message is discarded because
    /// `tar` includes the raw bytes it failed to parse.
    fn from(error: io::Error) -> Self {
        if error.raw_os_error().is_some() {
            Self::Io(error)
        } else {
            Self::Damaged
        }
    }
}

impl From<rawzip::Error> for Error {
    fn from(_: rawzip::Error) -> Self {
        Self::Damaged
    }
}
