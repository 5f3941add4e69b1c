//! Helpers for splitting up fuzzer input.

/// Splits `data` on newlines.
pub(crate) fn lines(data: &[u8]) -> impl Iterator<Item = &[u8]> {
    data.split(|byte| *byte == b'\n')
}
