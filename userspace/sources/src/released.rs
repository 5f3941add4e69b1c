//! Aliases for renamed items, kept for compatibility with earlier releases.

pub use crate::Timeouts as Patience;
