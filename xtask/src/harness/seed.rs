//! Chooses the RNG seed for randomised tests.

use std::{
    env,
    hash::{BuildHasher as _, RandomState},
};

use anyhow::Context as _;

/// The environment variable that proptest and `neighsteer_tests::seed` read the seed from.
pub(crate) const VARIABLE: &str = "PROPTEST_RNG_SEED";

/// Reads the seed from the environment. Unless the user sets one, cargo supplies the default from
/// `.cargo/config.toml`.
pub(crate) fn from_env() -> anyhow::Result<u64> {
    // Reject invalid values here. proptest would only warn and fall back to an unreproducible seed.
    env::var(VARIABLE)
        .ok()
        .and_then(|text| text.parse().ok())
        .with_context(|| format!("{VARIABLE} must be a number; `cargo xtask` sets it"))
}

/// Parses the `--seed` argument.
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
    fn parses_number_or_new() {
        assert_eq!(parse("7").unwrap(), 7);
        assert_ne!(parse("new").unwrap(), parse("new").unwrap());
        assert!(parse("-1").is_err());
    }
}
