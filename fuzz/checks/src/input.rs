//! Splits the input of a fuzz target.

/// Returns the lines of an input.
pub(crate) fn lines(data: &[u8]) -> impl Iterator<Item = &[u8]> {
    data.split(|byte| *byte == b'\n')
}
