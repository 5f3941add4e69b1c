//! Former names that keep code written against earlier releases compiling.

pub use crate::search::BundleInfo as Found;
