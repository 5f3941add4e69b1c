//! Formats counts with a correctly pluralised noun.

use std::fmt::Display;

/// Formats a number with its noun: `1 flow`, `2 flows`, `0 entries`.
pub(crate) fn count<N: Copy + Display + PartialEq + From<u8>>(number: N, noun: &str) -> String {
    match noun.strip_suffix("ry") {
        _ if number == N::from(1) => format!("{number} {noun}"),
        Some(stem) => format!("{number} {stem}ries"),
        None => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!(count(0, "flow"), "0 flows");
        assert_eq!(count(1, "static FDB entry"), "1 static FDB entry");
        assert_eq!(count(2, "static FDB entry"), "2 static FDB entries");
    }
}
