//! The callback used to warn about settings that this crate ignores, or accepts even though kubectl
//! would reject them.

/// Shows a warning to the user. Messages are static strings, so they cannot leak secrets.
pub type Warn = fn(&'static str);
