//! The neighbour tables of the host's kernel, and what fills them: `kernel-table-full`.

use std::fmt;

use super::{Cause, Diagnosis, Figures, Finding, finding::counted};

/// Usage of `gc_thresh3` from which `kernel-table-full` is reported, in percent.
const FULL_PERCENT: u64 = 90;

/// A neighbour table of the host's kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KernelTable {
    /// `IPv4` or `IPv6`.
    pub family: &'static str,
    /// The number of entries.
    pub entries: u64,
    /// The maximum number of entries (`gc_thresh3`).
    pub most: u64,
}

/// A kernel neighbour table, which all network namespaces share, with a breakdown of its entries.
#[derive(Clone, Debug)]
pub struct KernelTableUse {
    /// The table's size and limit.
    pub table: KernelTable,
    /// The entries of the host's network namespace; `None` if they were not listed.
    pub host: Option<HostEntries>,
    /// How often the table was too full for a new entry (`table_fulls`). It is read as a total since boot: reduce it to
    /// the increase since the last reading, because `finding` reports any value above 0.
    pub overflows: u64,
}

/// The entries in the host's network namespace.
#[derive(Clone, Debug, Default)]
pub struct HostEntries {
    /// The number of entries that count against `gc_thresh3`.
    pub counted: u64,
    /// The number of permanent and externally learnt entries, which do not count. OVN-Kubernetes adds some for each
    /// network.
    pub exempt: u64,
    /// The interface with the most counted entries; `None` if no entry counts.
    pub busiest: Option<BusiestInterface>,
}

/// The interface with the most entries that count against `gc_thresh3`.
#[derive(Clone, Debug)]
pub struct BusiestInterface {
    /// The interface's name.
    pub name: String,
    /// The number of counted entries on the interface.
    pub entries: u64,
    /// The number of these entries that are incomplete or failed.
    pub unresolved: u64,
}

impl KernelTableUse {
    /// The entries that count against the limit. Exempt ones of other namespaces cannot be seen, and count too.
    fn entries(&self) -> u64 {
        let exempt = self.host.as_ref().map_or(0, |host| host.exempt);
        self.table.entries.saturating_sub(exempt)
    }

    fn in_other_namespaces(&self) -> u64 {
        let host = self.host.as_ref();
        host.map_or(0, |host| self.entries().saturating_sub(host.counted))
    }

    /// A `kernel-table-full` finding, if the table is at least 90 % full or `overflows` is above 0. After a burst, the
    /// garbage collector may have made room again.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        let family = self.table.family;
        let entries = self.entries();
        let limit = self.table.most;
        let has_overflowed = self.overflows > 0;
        if !has_overflowed && entries * 100 < limit * FULL_PERCENT {
            return None;
        }
        let condition = if has_overflowed || entries >= limit {
            ""
        } else {
            "once it is full, "
        };
        let (sysctl, option) = match family {
            "IPv4" => ("net.ipv4.neigh.default", "-4"),
            _ => ("net.ipv6.neigh.default", "-6"),
        };
        let busiest = self.host.as_ref().and_then(|host| host.busiest.as_ref());
        let search = match busiest {
            _ if self.in_other_namespaces() * 2 > entries => {
                format!(
                    "; `ip {option} neigh` lists the entries of pods only in their own network \
                     namespaces"
                )
            }
            Some(interface) if interface.unresolved * 2 > entries => {
                format!(
                    ", or stop what sends to absent addresses: `ip {option} neigh show dev {}` \
                     lists them",
                    interface.name
                )
            }
            _ => String::new(),
        };
        let diagnosis = Diagnosis {
            cause: Cause::KernelTableFull,
            bridge: None,
            subject: family.into(),
            what: format!("the host's {family} neighbour table has {self}"),
            effect: format!(
                "{condition}neither this node nor its pods can reach new neighbours: all network \
                 namespaces share this table"
            ),
            advice: format!("raise {sysctl}.gc_thresh3, and gc_thresh2 with it{search}"),
        };
        Some(diagnosis.with(Figures::of_table(entries, limit)))
    }
}

impl fmt::Display for KernelTableUse {
    /// The entries, the limit, and what fills the table.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} entries (gc_thresh3)",
            self.entries(),
            self.table.most
        )?;
        if self.overflows > 0 {
            write!(
                f,
                ", and has just overflowed {}",
                counted(self.overflows, "time")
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
            write!(f, "; the interface with most is {name}: {entries}")?;
            if *unresolved > 0 {
                write!(f, ", {unresolved} of them unresolved")?;
            }
        }
        if let others @ 1.. = self.in_other_namespaces() {
            write!(f, "; in other network namespaces, such as pods': {others}")?;
        }
        if host.exempt > 0 {
            write!(
                f,
                "; permanent or externally learnt, and not counted: {}",
                host.exempt
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table with the default limit, in which only br-ex has entries of the host.
    fn table(
        family: &'static str,
        all: u64,
        [counted, unresolved, exempt]: [u64; 3],
    ) -> KernelTableUse {
        let busiest = BusiestInterface {
            name: "br-ex".to_owned(),
            entries: counted,
            unresolved,
        };
        KernelTableUse {
            table: KernelTable {
                family,
                entries: all,
                most: 1_024,
            },
            host: Some(HostEntries {
                counted,
                exempt,
                busiest: Some(busiest),
            }),
            overflows: 0,
        }
    }

    #[test]
    fn the_permanent_entries_of_500_networks_fill_no_table() {
        assert_eq!(table("IPv4", 1_100, [30, 0, 1_000]).finding(), None);
    }

    #[test]
    fn a_table_that_pods_fill_is_not_blamed_on_the_host() {
        let found = table("IPv4", 1_020, [200, 0, 0])
            .finding()
            .unwrap()
            .diagnosis;
        assert_eq!(
            found.what,
            "the host's IPv4 neighbour table has 1020 of 1024 entries (gc_thresh3); the \
             interface with most is br-ex: 200; in other network namespaces, such as pods': 820"
        );
        assert!(found.effect.starts_with("once it is full"), "{found:?}");
        assert!(found.advice.contains("entries of pods"), "{found:?}");
    }

    #[test]
    fn unresolved_entries_are_named_with_commands_for_their_family() {
        let found = table("IPv6", 1_024, [1_000, 990, 0])
            .finding()
            .unwrap()
            .diagnosis;
        assert!(found.what.contains("br-ex: 1000, 990 of them unresolved"));
        for words in [
            "net.ipv6.neigh.default.gc_thresh3",
            "`ip -6 neigh show dev br-ex`",
        ] {
            assert!(found.advice.contains(words), "{found:?}");
        }
    }

    #[test]
    fn a_burst_that_overflows_the_table_between_two_readings_is_found() {
        let mut table = table("IPv4", 600, [600, 0, 0]);
        assert_eq!(table.finding(), None);
        table.overflows = 40;
        let found = table.finding().unwrap().diagnosis;
        assert!(
            found.what.contains("has just overflowed 40 times"),
            "{found:?}"
        );
    }
}
