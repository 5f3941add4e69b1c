//! The seed of tests that draw their input at random.

use std::env;

/// The seed that proptest uses too: that of `.cargo/config.toml`, or of `cargo xtask test --seed`. It is printed, so that
/// the output of a failed test has it.
#[must_use]
pub fn seed() -> u64 {
    let seed = given().unwrap_or_else(|| fastrand::u64(..));
    println!("seed {seed}");
    seed
}

/// The seed in the environment.
pub(crate) fn given() -> Option<u64> {
    env::var("PROPTEST_RNG_SEED").ok()?.parse().ok()
}
