//! Tests that cannot run on this machine.

use std::{env, fmt::Display};

/// Reports the running test as skipped to `cargo xtask test`.
///
/// # Panics
/// Under any other runner, which would count the test as passed.
pub fn skip(reason: impl Display) {
    let is_counted = env::var_os("XTASK_COUNTS_SKIPS").is_some();
    assert!(is_counted, "this test cannot run here: {reason}");
    println!("SKIPPED: {reason}");
}
