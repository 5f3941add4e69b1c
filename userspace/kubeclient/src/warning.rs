//! The callback used to warn about settings that have no effect, or a surprising one.

/// Shows a warning to the user. Messages are static strings, so they cannot leak secrets.
pub(crate) type Warn = fn(&'static str);
