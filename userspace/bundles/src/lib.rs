//! Finds support bundles in folders and nested archives, and reads them into memory. It writes nothing.
//!
//! A bundle is a folder with our `manifest.json`. An archive counts as a folder, so each bundle has a path, such as
//! `case.zip/worker-1.tar.gz/neighsteer-worker-1-20260101T000000Z`.
//!
//! This crate is for `neighsteer` and `kubectl neighsteer` only, and promises no stable interface.
#![doc(hidden)]

mod end_marker;
mod error;
mod format;
mod input;
mod limits;
mod place;
mod plain_files;
mod read;
mod search;
mod streams;
#[cfg(test)]
mod tests;
mod walk;

pub use self::{
    error::Error,
    format::{FORMAT, MANIFEST},
    input::Input,
    limits::{MAX_ENTRIES, MAX_UNPACKED_BYTES},
    plain_files::PlainFiles,
    read::Files,
    search::{Found, Search},
};
