//! Adds a part to a bundle, or the reason why the part is missing.

use crate::{
    agent::{chain, clock::Clock},
    cli::bundle::Bundle,
};

/// The bytes of a bundle's part, or why they could not be read.
pub(super) type Content = Result<Vec<u8>, String>;

/// Formats an error with its causes, as the manifest's reason for a missing part.
pub(super) fn reason(error: impl Into<anyhow::Error>) -> String {
    chain(&*error.into())
}

/// Adds a part that was read just now, or lists it as missing.
pub(super) fn add(bundle: &mut Bundle, name: &str, content: Content) {
    bundle.add(name, Clock::start().now().wall_ms, content);
}
