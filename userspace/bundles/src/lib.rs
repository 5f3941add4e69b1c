//! Finds support bundles in directories and nested archives and reads them into memory, without
//! writing to disk.
//!
//! A bundle is a directory containing a neighsteer `manifest.json`. Archives are treated as
//! directories, so every bundle has a path such as
//! `case.zip/worker-1.tar.gz/neighsteer-worker-1-20260101T000000Z`.
//!
//! This crate is internal to `neighsteer` and `kubectl neighsteer`, and its API is not stable.

pub mod checksum;
mod end_marker;
pub mod error;
pub mod format;
pub mod input;
pub mod integrity;
pub mod limits;
mod place;
pub mod plain_files;
pub mod read;
mod row_file;
pub mod search;
mod streams;
#[cfg(test)]
mod tests;
mod walk;
