//! Helpers for adding a part to a bundle, or recording why it is missing.

use crate::{
    agent::{clock::Clock, errors::format_error_chain},
    cli::bundle::Bundle,
};

/// The contents of a bundle part, or the reason it could not be read.
pub(super) type Content = Result<Vec<u8>, String>;

/// Formats an error chain for the manifest's list of missing parts.
pub(super) fn describe_error(error: impl Into<anyhow::Error>) -> String {
    format_error_chain(&*error.into())
}

/// Adds a part that was read just now, or lists it as missing.
pub(super) fn add_part(bundle: &mut Bundle, name: &str, content: Content) {
    bundle.add(name, Clock::start().now().wall_ms, content);
}
