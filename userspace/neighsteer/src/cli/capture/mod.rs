//! Reads and writes packet captures.

pub(crate) mod read;
pub(crate) mod write;
