//! The limits on the memory and the time that an input takes.

/// The maximum number of bytes of one bundle's files together.
pub const MAX_UNPACKED_BYTES: u64 = 128 << 20;
/// The maximum number of files and folders of one bundle.
pub const MAX_ENTRIES: usize = 4_096;
/// The maximum number of bytes that are kept in memory while they are packed: a pipe's, and those of the zip files inside another archive.
pub(crate) const MAX_PACKED_BYTES: u64 = 64 << 20;
/// The maximum number of bundles of one input: twice the nodes that Kubernetes supports.
pub(crate) const MAX_BUNDLES: usize = 10_000;
/// The maximum number of layers of tar, gzip and zip around a file. A `.tar.gz` is two layers.
pub(crate) const MAX_LAYERS: usize = 8;
/// The longest path of an entry in an archive or below a folder.
pub(crate) const MAX_PATH_BYTES: usize = 1_024;
/// The highest ratio of an archive's unpacked to packed size. An input's archives may together exceed it by
/// [`MAX_UNPACKED_BYTES`]. A must-gather's logs have a ratio of about 20, and zeros of 1,000.
pub(crate) const MAX_RATIO: u64 = 200;
/// A file may have one gzip member or zip entry for this many bytes of its size: each takes time, even an empty one.
pub(crate) const BYTES_PER_STREAM: u64 = 128;
/// How many gzip members and zip entries an input's archives may together have beyond what their sizes allow.
pub(crate) const SHARED_STREAMS: u64 = 2 * MAX_ENTRIES as u64;
/// The maximum number of compressed bytes in a row that may unpack to nothing.
pub(crate) const MAX_BYTES_WITHOUT_OUTPUT: usize = 32 << 10;
/// The maximum memory of an xz decoder, in KiB. `xz -9` needs 65 MiB.
pub(crate) const MAX_XZ_KIB: u32 = 80 << 10;
