//! Aliases for renamed items, kept for compatibility with earlier releases.

#[doc(hidden)]
pub use crate::run_with_commit as run_of;
