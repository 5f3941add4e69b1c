//! The names under which earlier releases exported items that were renamed since.

pub use crate::Timeouts as Patience;
