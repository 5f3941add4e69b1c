//! How the crate reports a setting that it accepts although kubectl refuses it, or that it ignores.

/// Shows a warning to the user. The text is fixed, so it cannot quote a secret.
pub type Warn = fn(&'static str);
