//! Reads the host's addresses and measures how full the kernel's neighbour tables are.

use std::{collections::BTreeMap, fs, net::IpAddr};

use neighsteer_datapath::netlink::{neighbour_tables, neighbours};
use neighsteer_diagnosis::{
    evidence::HostLinks,
    incidents::{BusiestInterface, HostEntries, KernelTable, KernelTableUse},
};
use neighsteer_ovn::model::topology::BridgeGroup;
use nix::{net::if_::if_indextoname, sys::socket::AddressFamily};

use super::host_interfaces::Host;

/// How the kernel identifies one IP family's neighbour table.
struct Family {
    address_family: AddressFamily,
    name: &'static str,
    /// The file in `/proc/net/stat`.
    stat_file: &'static str,
    /// The directory in `/proc/sys/net`.
    sysctl_directory: &'static str,
}

const FAMILIES: [Family; 2] = [
    Family {
        address_family: AddressFamily::Inet,
        name: "IPv4",
        stat_file: "arp_cache",
        sysctl_directory: "ipv4",
    },
    Family {
        address_family: AddressFamily::Inet6,
        name: "IPv6",
        stat_file: "ndisc_cache",
        sysctl_directory: "ipv6",
    },
];

/// The interface by which the host uses the group's bridge.
pub(crate) fn host_interface(group: &BridgeGroup) -> String {
    let host = Host::read();
    let name = host.interface_with(group.addresses_off_bridge());
    name.unwrap_or(&group.bridge).to_owned()
}

/// Returns IPv4 and IPv6 neighbour table usage, including overflows since boot. The result is empty
/// outside the host network namespace.
///
/// This reads `/proc`, which is cheap enough to do on every poll. Individual entries are only
/// listed once a table is half full.
pub(super) fn tables() -> Vec<KernelTableUse> {
    FAMILIES
        .into_iter()
        .filter_map(|family| {
            let stat_path = format!("/proc/thread-self/net/stat/{}", family.stat_file);
            let text = fs::read_to_string(stat_path).ok()?;
            let limit_path = format!(
                "/proc/sys/net/{}/neigh/default/gc_thresh3",
                family.sysctl_directory
            );
            let limit = fs::read_to_string(limit_path).ok()?.trim().parse().ok()?;
            // Each CPU's line repeats the number of entries.
            let entries = column(&text, "entries").next()?;
            let is_half_full = entries * 2 >= limit;
            Some(KernelTableUse {
                table: KernelTable::new(family.name, entries, limit),
                host: if is_half_full {
                    host_entries(family.address_family)
                } else {
                    None
                },
                overflows: column(&text, "table_fulls").sum(),
            })
        })
        .collect()
}

/// The IPv4 and IPv6 neighbour tables with a breakdown of their entries; `overflows` is always 0.
/// This uses netlink, and works in any network namespace.
pub(crate) fn tables_from_netlink() -> Vec<KernelTableUse> {
    FAMILIES
        .into_iter()
        .filter_map(|family| {
            let (entries, limit) = neighbour_tables::size(family.address_family).ok()?;
            Some(KernelTableUse {
                table: KernelTable::new(family.name, entries, limit),
                host: host_entries(family.address_family),
                overflows: 0,
            })
        })
        .collect()
}

/// Breaks down the host's entries into those that count towards the table's limit and those that
/// are exempt, and finds the interface with the most counted entries.
fn host_entries(family: AddressFamily) -> Option<HostEntries> {
    let interfaces = neighbour_tables::by_interface(family)
        .inspect_err(|error| tracing::debug!(%error, "cannot count the host's neighbours"))
        .ok()?;
    let busiest = interfaces
        .iter()
        .filter(|(_, entries)| entries.counted > 0)
        .max_by_key(|(_, entries)| entries.counted)
        .and_then(|(index, entries)| {
            Some(BusiestInterface {
                name: if_indextoname(*index).ok()?.to_string_lossy().into_owned(),
                entries: entries.counted,
                unresolved: entries.unresolved,
            })
        });
    Some(HostEntries {
        counted: interfaces.values().map(|entries| entries.counted).sum(),
        exempt: interfaces.values().map(|entries| entries.exempt).sum(),
        busiest,
    })
}

/// The last seen overflow count (since boot) for each IP family's neighbour table.
#[derive(Debug, Default)]
pub(super) struct Overflows(BTreeMap<&'static str, u64>);

impl Overflows {
    /// Replaces `usage.overflows` with the increase since the last call for that IP family. The
    /// first call yields 0, because earlier overflows could have happened at any time.
    pub(super) fn with_new_overflows_only(&mut self, mut usage: KernelTableUse) -> KernelTableUse {
        let before = self.0.insert(usage.table.family, usage.overflows);
        usage.overflows = before.map_or(0, |before| usage.overflows.saturating_sub(before));
        usage
    }
}

/// The state of the host's interfaces, with its masquerade neighbours on the bridges of `groups`.
pub(crate) fn host_links<'a>(groups: impl IntoIterator<Item = &'a BridgeGroup>) -> HostLinks {
    let mut links = Host::read().links();
    for group in groups {
        if let Some(interface) = links.host_interface(group).map(str::to_owned)
            && let Ok(entries) = neighbours(&interface)
        {
            let is_masquerade = |ip: &IpAddr| group.on_link.is_masquerade(*ip);
            let neighbours = links.neighbours.entry(interface).or_default();
            neighbours.extend(entries.into_keys().filter(is_masquerade));
        }
    }
    links
}

/// Parses the column `header` of a file in `/proc/net/stat`, which has one hex value for each CPU.
fn column(text: &str, header: &str) -> impl Iterator<Item = u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    let position = lines
        .next()
        .and_then(|mut headers| headers.position(|other| other == header));
    lines.filter_map(move |mut values| {
        let hex = values.nth(position?)?;
        u64::from_str_radix(hex, 16).ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_hex_column_by_header() {
        let text = "entries  allocs table_fulls\n0000001f  0000038c 0000000a\n0000001f 0 2\n";
        let values = |text, header| column(text, header).collect::<Vec<_>>();
        assert_eq!(values(text, "entries"), [31, 31]);
        assert_eq!(values(text, "table_fulls"), [10, 2]);
        assert!(values(text, "hits").is_empty() && values("entries\n", "entries").is_empty());
    }

    #[test]
    fn only_new_overflows_are_reported() {
        let mut tracker = Overflows::default();
        let totals_since_boot = [7, 7, 9, 9];
        let increases = totals_since_boot.map(|overflows| {
            let table = KernelTable::new("IPv4", 1, 1_024);
            tracker
                .with_new_overflows_only(KernelTableUse {
                    table,
                    host: None,
                    overflows,
                })
                .overflows
        });
        assert_eq!(increases, [0, 0, 2, 0]);
    }
}
