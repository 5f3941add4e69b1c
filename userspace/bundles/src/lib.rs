//! Finds support bundles in directories and nested archives and reads them into memory, without
//! writing to disk.
//!
//! A bundle is a directory containing a neighsteer `manifest.json`. Archives are treated as
//! directories, so every bundle has a path such as
//! `case.zip/worker-1.tar.gz/neighsteer-worker-1-20260101T000000Z`.
//!
//! This crate is internal to `neighsteer` and `kubectl neighsteer`, and its API is not stable.

mod checksum;
mod end_marker;
mod error;
mod format;
mod input;
mod integrity;
mod limits;
mod place;
mod plain_files;
mod read;
mod row_file;
mod search;
mod streams;
#[cfg(test)]
mod tests;
mod walk;

pub use self::{
    checksum::Checksums,
    error::Error,
    format::{FORMAT, MANIFEST},
    input::Input,
    integrity::{DAMAGE_ADVICE, Damage, Integrity, NO_CHECKSUMS},
    limits::{MAX_ENTRIES, MAX_UNPACKED_BYTES},
    plain_files::PlainFiles,
    read::Files,
    search::{BundleInfo, Search},
};
