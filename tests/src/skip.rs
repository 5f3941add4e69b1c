//! Lets a test skip itself at runtime when the machine cannot run it.

use std::{env, fmt::Display};

/// Reports the running test as skipped to `cargo xtask test`.
///
/// # Panics
/// Panics under any other test runner, since the test would otherwise be reported as passing.
pub fn skip(reason: impl Display) {
    let runner_supports_skips = env::var_os("XTASK_COUNTS_SKIPS").is_some();
    assert!(runner_supports_skips, "this test cannot run here: {reason}");
    println!("SKIPPED: {reason}");
}
