//! Detects `kernel-table-full`, and works out what is filling the kernel's neighbour table.

use std::fmt;

use neighsteer_contract::words;

use super::{Cause, Diagnosis, Figures, Finding};

/// The `kernel-table-full` threshold, as a percentage of `gc_thresh3`.
const FULL_PERCENT: u64 = 90;

/// The size and capacity of a kernel neighbour table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KernelTable {
    /// `IPv4` or `IPv6`.
    pub family: &'static str,
    /// The number of entries.
    pub entries: u64,
    /// The maximum number of entries (`gc_thresh3`).
    pub capacity: u64,
}

impl KernelTable {
    /// Describes a table whose `gc_thresh3` is `capacity`.
    #[must_use]
    pub const fn new(family: &'static str, entries: u64, capacity: u64) -> Self {
        Self {
            family,
            entries,
            capacity,
        }
    }
}

/// A usage breakdown for a kernel neighbour table, which is shared by all network namespaces.
#[derive(Clone, Debug)]
pub struct KernelTableUse {
    /// The table's size and limit.
    pub table: KernelTable,
    /// The entries in the host's network namespace, or `None` if they were not listed.
    pub host: Option<HostEntries>,
    /// How many times the table was too full for a new entry (`table_fulls`). The kernel reports a
    /// total since boot. Callers must convert it to a per-reading delta, because `finding` reports
    /// any non-zero value.
    pub overflows: u64,
}

/// The entries in the host's network namespace.
#[derive(Clone, Debug, Default)]
pub struct HostEntries {
    /// The number of entries that count against `gc_thresh3`.
    pub counted: u64,
    /// The number of permanent and externally learnt entries, which are exempt from the limit.
    /// OVN-Kubernetes adds some for each network.
    pub exempt: u64,
    /// The interface with the most non-exempt entries, if there are any.
    pub busiest: Option<BusiestInterface>,
}

/// The interface with the most entries that count against `gc_thresh3`.
#[derive(Clone, Debug)]
pub struct BusiestInterface {
    /// The interface's name.
    pub name: String,
    /// The number of non-exempt entries on the interface.
    pub entries: u64,
    /// The number of these entries that are incomplete or failed.
    pub unresolved: u64,
}

impl KernelTableUse {
    /// The number of entries that count against the limit. This includes exempt entries in other
    /// namespaces, which we cannot identify.
    fn entries(&self) -> u64 {
        let exempt = self.host.as_ref().map_or(0, |host| host.exempt);
        self.table.entries.saturating_sub(exempt)
    }

    fn in_other_namespaces(&self) -> u64 {
        let host = self.host.as_ref();
        host.map_or(0, |host| self.entries().saturating_sub(host.counted))
    }

    /// Returns a `kernel-table-full` finding if the table is at least 90% full or has overflowed.
    /// Overflows are checked separately because the garbage collector may already have freed space
    /// after a burst.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        let family = self.table.family;
        let entries = self.entries();
        let limit = self.table.capacity;
        let has_overflowed = self.overflows > 0;
        if !has_overflowed && entries * 100 < limit * FULL_PERCENT {
            return None;
        }
        let effect_prefix = if has_overflowed || entries >= limit {
            ""
        } else {
            "once it is full, "
        };
        let (sysctl, family_flag) = match family {
            "IPv4" => ("net.ipv4.neigh.default", "-4"),
            _ => ("net.ipv6.neigh.default", "-6"),
        };
        let busiest = self.host.as_ref().and_then(|host| host.busiest.as_ref());
        // Add a hint if one source accounts for more than half of the entries.
        let hint = if self.in_other_namespaces() * 2 > entries {
            format!(
                "; `ip {family_flag} neigh` lists the entries of pods only in their own \
                 network namespaces"
            )
        } else if let Some(interface) = busiest
            && interface.unresolved * 2 > entries
        {
            format!(
                ", or stop whatever is sending to unused addresses: `ip {family_flag} neigh \
                 show dev {}` lists them",
                interface.name
            )
        } else {
            String::new()
        };
        let diagnosis = Diagnosis {
            cause: Cause::KernelTableFull,
            bridge: None,
            subject: family.into(),
            what: format!("the host's {family} neighbour table has {self}"),
            effect: format!(
                "{effect_prefix}neither this node nor its pods can reach new neighbours: all \
                 network namespaces share this table"
            ),
            advice: format!("raise {sysctl}.gc_thresh3, and gc_thresh2 with it{hint}"),
        };
        Some(diagnosis.with_figures(Figures::for_table(entries, limit)))
    }
}

impl fmt::Display for KernelTableUse {
    /// Writes the entry count, the limit and a usage breakdown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} entries (gc_thresh3)",
            self.entries(),
            self.table.capacity
        )?;
        if self.overflows > 0 {
            write!(
                f,
                ", and has just overflowed {}",
                words::count(self.overflows, "time")
            )?;
        }
        let Some(host) = &self.host else {
            return Ok(());
        };
        if let Some(BusiestInterface {
            name,
            entries,
            unresolved,
        }) = &host.busiest
        {
            write!(
                f,
                "; the interface with the most entries is {name}, which has {entries}"
            )?;
            if *unresolved > 0 {
                write!(f, " ({unresolved} unresolved)")?;
            }
        }
        let others = self.in_other_namespaces();
        if others > 0 {
            write!(
                f,
                "; other network namespaces, such as those of pods, account for {others}"
            )?;
        }
        if host.exempt > 0 {
            write!(
                f,
                "; permanent and externally learnt entries ({}) are not counted",
                host.exempt
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entry counts in the host's network namespace.
    #[derive(Clone, Copy)]
    struct HostCounts {
        counted: u64,
        unresolved: u64,
        exempt: u64,
    }

    /// Builds a table with the default limit and all host entries on br-ex.
    fn table(family: &'static str, total_entries: u64, host: HostCounts) -> KernelTableUse {
        let busiest = BusiestInterface {
            name: "br-ex".to_owned(),
            entries: host.counted,
            unresolved: host.unresolved,
        };
        KernelTableUse {
            table: KernelTable::new(family, total_entries, 1_024),
            host: Some(HostEntries {
                counted: host.counted,
                exempt: host.exempt,
                busiest: Some(busiest),
            }),
            overflows: 0,
        }
    }

    #[test]
    fn permanent_entries_are_exempt_from_limit() {
        let total_entries = 1_100;
        let host = HostCounts {
            counted: 30,
            unresolved: 0,
            exempt: 1_000,
        };
        assert_eq!(table("IPv4", total_entries, host).finding(), None);
    }

    #[test]
    fn pod_entries_are_not_attributed_to_host() {
        let total_entries = 1_020;
        let host = HostCounts {
            counted: 200,
            unresolved: 0,
            exempt: 0,
        };
        let diagnosis = table("IPv4", total_entries, host)
            .finding()
            .unwrap()
            .diagnosis;
        assert_eq!(
            diagnosis.what,
            "the host's IPv4 neighbour table has 1020 of 1024 entries (gc_thresh3); the \
             interface with the most entries is br-ex, which has 200; other network namespaces, \
             such as those of pods, account for 820"
        );
        assert!(
            diagnosis.effect.starts_with("once it is full"),
            "{diagnosis:?}"
        );
        assert!(
            diagnosis.advice.contains("entries of pods"),
            "{diagnosis:?}"
        );
    }

    #[test]
    fn unresolved_entries_are_reported_with_family_specific_advice() {
        let total_entries = 1_024;
        let host = HostCounts {
            counted: 1_000,
            unresolved: 990,
            exempt: 0,
        };
        let diagnosis = table("IPv6", total_entries, host)
            .finding()
            .unwrap()
            .diagnosis;
        assert!(
            diagnosis
                .what
                .contains("br-ex, which has 1000 (990 unresolved)")
        );
        for expected in [
            "net.ipv6.neigh.default.gc_thresh3",
            "`ip -6 neigh show dev br-ex`",
        ] {
            assert!(diagnosis.advice.contains(expected), "{diagnosis:?}");
        }
    }

    #[test]
    fn overflow_between_readings_is_detected() {
        let total_entries = 600;
        let host = HostCounts {
            counted: 600,
            unresolved: 0,
            exempt: 0,
        };
        let mut table = table("IPv4", total_entries, host);
        assert_eq!(table.finding(), None);
        table.overflows = 40;
        let diagnosis = table.finding().unwrap().diagnosis;
        assert!(
            diagnosis.what.contains("has just overflowed 40 times"),
            "{diagnosis:?}"
        );
    }
}
