//! Provides a reproducible seed for randomised tests.

use std::env;

/// Returns the same seed that proptest uses, as set in `.cargo/config.toml` or by
/// `cargo xtask test --seed`. The seed is printed so that it appears in the output of a failing
/// test.
#[must_use]
pub fn seed() -> u64 {
    let seed = from_env().unwrap_or_else(|| fastrand::u64(..));
    println!("seed {seed}");
    seed
}

/// Reads the seed from the environment, if set.
pub(crate) fn from_env() -> Option<u64> {
    env::var("PROPTEST_RNG_SEED").ok()?.parse().ok()
}
