//! The host's addresses, and how full the kernel's neighbour tables are.

use std::{collections::BTreeMap, fs, net::IpAddr};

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

/// The host's addresses by interface.
pub(crate) fn addresses() -> BTreeMap<String, Vec<IpAddr>> {
    let all = nix::ifaddrs::getifaddrs()
        .inspect_err(|error| tracing::debug!(%error, "the host's addresses are not read"));
    let mut addresses = BTreeMap::<String, Vec<IpAddr>>::new();
    for entry in all.into_iter().flatten() {
        let Some(address) = entry.address else {
            continue;
        };
        let ipv4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        let ipv6 = address.as_sockaddr_in6().map(|it| IpAddr::from(it.ip()));
        // An IPv4 address may have a label, such as `br-ex:vip`.
        let interface = entry.interface_name.split(':').next().unwrap_or_default();
        addresses
            .entry(interface.to_owned())
            .or_default()
            .extend(ipv4.or(ipv6));
    }
    addresses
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
