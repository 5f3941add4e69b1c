//! Notices that must-gather-clean has replaced the addresses in a file, which breaks its lengths and checksums.

use std::io::{self, Read};

use memchr::memmem;

pub(super) const REASON: &str =
    "it is obfuscated, as by must-gather-clean; run this command on the original";
/// The starts of that tool's consistent and static replacements.
const MARKS: [&str; 5] = [
    "x-ipv4-",
    "x-ipv6-",
    "x-mac-",
    "xxx.xxx.xxx.xxx",
    "xx:xx:xx:xx:xx:xx",
];
/// Every node has addresses in its first rows.
const SEARCHED_BYTES: u64 = 1 << 20;

/// The start of a file, which is kept to explain an error.
pub(super) fn read_start(file: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    file.take(SEARCHED_BYTES).read_to_end(&mut start)?;
    Ok(start)
}

pub(super) fn is_in(start: &[u8]) -> bool {
    MARKS
        .iter()
        .any(|mark| memmem::find(start, mark.as_bytes()).is_some())
}
