//! The exit codes of `neighsteer` and `kubectl neighsteer`.

/// The command succeeded and found nothing wrong.
pub const EXIT_OK: i32 = 0;
/// The command found a fault or a difference.
pub const EXIT_FAULT: i32 = 1;
/// The command itself failed.
pub const EXIT_ERROR: i32 = 2;
/// `why` could not reach a verdict.
pub const EXIT_UNKNOWN: i32 = EXIT_ERROR;
