//! Detects files obfuscated by must-gather-clean. The tool rewrites addresses, which invalidates
//! the lengths and checksums in the file.

use std::io::{self, Read};

use memchr::memmem;

pub(super) const REASON: &str =
    "it is obfuscated, e.g. by must-gather-clean; run this command on the original";
/// Prefixes of the placeholders that must-gather-clean writes in its consistent and static modes.
const PLACEHOLDERS: [&str; 5] = [
    "x-ipv4-",
    "x-ipv6-",
    "x-mac-",
    "xxx.xxx.xxx.xxx",
    "xx:xx:xx:xx:xx:xx",
];
/// How much of a file to scan. The start is enough, because addresses always appear in a node's
/// first rows.
const SCAN_BYTES: u64 = 1 << 20;

/// Reads the start of a file so that it can be checked for obfuscation if parsing fails.
pub(super) fn read_start(file: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    file.take(SCAN_BYTES).read_to_end(&mut start)?;
    Ok(start)
}

pub(super) fn has_placeholders(start: &[u8]) -> bool {
    PLACEHOLDERS
        .iter()
        .any(|placeholder| memmem::find(start, placeholder.as_bytes()).is_some())
}
