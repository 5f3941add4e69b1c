//! Limits that bound the memory and time spent reading an input.

/// Maximum total size of the files in a bundle.
pub const MAX_UNPACKED_BYTES: u64 = 128 << 20;
/// Maximum number of files and directories in a bundle.
pub const MAX_ENTRIES: usize = 4_096;
/// Maximum amount of raw archive data to buffer in memory. Applies to piped input and to zip files
/// nested in another archive.
pub(crate) const MAX_PACKED_BYTES: u64 = 64 << 20;
/// Maximum number of bundles per input, set to twice the Kubernetes node limit.
pub(crate) const MAX_BUNDLES: usize = 10_000;
/// Maximum nesting depth for tar, gzip and zip. A `.tar.gz` is two layers.
pub(crate) const MAX_LAYERS: usize = 8;
/// Maximum path length for an archive or directory entry.
pub(crate) const MAX_PATH_BYTES: usize = 1_024;
/// Maximum compression ratio. The archives in one input may exceed it by a combined
/// [`MAX_UNPACKED_BYTES`]. For comparison, must-gather logs compress about 20:1 and zeros about
/// 1,000:1.
pub(crate) const MAX_RATIO: u64 = 200;
/// A file is allowed one gzip member or zip entry per this many bytes, since even empty ones take
/// time to process.
pub(crate) const BYTES_PER_STREAM: u64 = 128;
/// Extra gzip members and zip entries allowed on top of the size-based limit, shared across the
/// whole input.
pub(crate) const SHARED_STREAMS: u64 = 2 * MAX_ENTRIES as u64;
/// Maximum number of consecutive compressed bytes that may produce no output.
pub(crate) const MAX_BYTES_WITHOUT_OUTPUT: usize = 32 << 10;
/// Memory limit for the xz decoder, in KiB. `xz -9` needs 65 MiB.
pub(crate) const MAX_XZ_KIB: u32 = 80 << 10;
