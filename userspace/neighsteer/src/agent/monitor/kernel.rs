//! How full the kernel's neighbour tables are.

use std::fs;

use crate::incidents::KernelTable;

/// The tables of this network namespace, as far as they can be read.
pub(super) fn tables() -> Vec<KernelTable> {
    let families = [
        ("IPv4", "arp_cache", "ipv4"),
        ("IPv6", "ndisc_cache", "ipv6"),
    ];
    let tables = families.into_iter().filter_map(|(family, cache, sysctl)| {
        let text = fs::read_to_string(format!("/proc/thread-self/net/stat/{cache}")).ok()?;
        let most = format!("/proc/sys/net/{sysctl}/neigh/default/gc_thresh3");
        let most = fs::read_to_string(most).ok()?.trim().parse().ok()?;
        let entries = entries(&text)?;
        Some(KernelTable {
            family,
            entries,
            most,
        })
    });
    tables.collect()
}

/// The first column of any line but the first: the entries, in hex.
fn entries(text: &str) -> Option<u64> {
    let first = text.lines().nth(1)?.split_whitespace().next()?;
    u64::from_str_radix(first, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_in_hex_behind_the_titles() {
        assert_eq!(
            entries("entries  allocs\n0000001f  0000038c\n0000001f 0\n"),
            Some(31)
        );
        assert_eq!(entries("entries\n"), None);
    }
}
