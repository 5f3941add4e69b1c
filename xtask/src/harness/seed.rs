//! The seed of all tests that draw their input at random.

use std::{
    env,
    hash::{BuildHasher as _, RandomState},
};

use anyhow::Context as _;

/// The environment variable with the seed, for proptest and `neighsteer_tests::seed`.
pub(crate) const VARIABLE: &str = "PROPTEST_RNG_SEED";

/// Returns the seed that cargo has passed on: the user's, or the fixed one of `.cargo/config.toml`.
pub(crate) fn inherited() -> anyhow::Result<u64> {
    // proptest would only warn of a wrong value, and draw seeds that nobody can repeat.
    let seed = env::var(VARIABLE).ok().and_then(|text| text.parse().ok());
    seed.with_context(|| format!("{VARIABLE} must be a number; `cargo xtask` sets it"))
}

/// Reads the value of `--seed`.
pub(crate) fn parse(text: &str) -> anyhow::Result<u64> {
    match text {
        "new" => Ok(RandomState::new().hash_one(())),
        _ => text.parse().context("expected a number, or `new`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_number_or_random() {
        assert_eq!(parse("7").unwrap(), 7);
        assert_ne!(parse("new").unwrap(), parse("new").unwrap());
        assert!(parse("-1").is_err());
    }
}
