//! Reads and writes packet captures.

pub mod read;
pub(crate) mod write;
