//! What Open vSwitch and ovn-controller say of their tables and limits. Only looks.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use crate::{
    agent::{config::OVN_RUN_DIRECTORIES, errors::chain},
    audit::PortNames,
    incidents::{FdbKey, FdbSnapshot, MeterDrops},
    openflow::{
        Switch,
        unixctl::{FdbEntry, UnixCtl},
    },
    rows::Rows,
};

/// Tables with more entries are not listed.
const MAX_LISTED: u64 = 20_000;

/// The answers.
#[derive(Debug, Default)]
pub struct SwitchStats {
    /// The forwarding tables by bridge, and their entries where they were listed.
    pub(super) tables: BTreeMap<Arc<str>, (FdbSnapshot, Option<Vec<FdbEntry>>)>,
    /// What each limit has dropped since it was made.
    pub(super) dropped: BTreeMap<u32, u64>,
    /// What was dropped since the last look.
    pub(super) drops: Vec<MeterDrops>,
}

/// The bridge that ovn-controller writes flows to.
pub(super) fn integration_bridge(rows: &Rows) -> Arc<str> {
    let mut roots = rows.open_vswitch.values();
    let named = roots.find_map(|row| row.external_ids.get("ovn-bridge"));
    named.cloned().unwrap_or_else(|| "br-int".into())
}

/// Looks at the forwarding tables of `bridges`, and at the limits on the integration bridge, which had `dropped`
/// so much at the last look. What does not answer is left out.
pub(super) async fn read(
    run_directory: &Path,
    bridges: &[Arc<str>],
    integration_bridge: &str,
    dropped: &BTreeMap<u32, u64>,
) -> SwitchStats {
    let mut found = SwitchStats::default();
    if let Err(error) = tables(run_directory, bridges, &mut found).await {
        tracing::debug!(error = %chain(&*error), "forwarding tables not read");
    }
    if let Err(error) = meters(run_directory, integration_bridge, dropped, &mut found).await {
        tracing::debug!(error = %chain(&*error), "limits of ovn-controller not read");
    }
    found
}

async fn tables(
    directory: &Path,
    bridges: &[Arc<str>],
    found: &mut SwitchStats,
) -> anyhow::Result<()> {
    let mut control = UnixCtl::of_vswitchd(directory)?.connect().await?;
    for bridge in bridges {
        let Some(look) = size(&control.call("fdb/stats-show", &[bridge]).await?) else {
            continue;
        };
        let entries = match look.entries <= MAX_LISTED {
            true => Some(control.fdb_show(bridge).await?),
            false => None,
        };
        found.tables.insert(Arc::clone(bridge), (look, entries));
    }
    Ok(())
}

/// The port of each address, by name.
pub(super) fn named(entries: Vec<FdbEntry>, names: &PortNames) -> BTreeMap<FdbKey, Arc<str>> {
    let ports = entries.into_iter().filter_map(|entry| {
        let name = names.name(entry.port?);
        Some(((entry.vlan, entry.mac), name))
    });
    ports.collect()
}

/// Reads the output of `fdb/stats-show`.
fn size(text: &str) -> Option<FdbSnapshot> {
    let value = |title: &str| {
        let mut lines = text.lines().filter(|line| line.contains(title));
        Some(lines.next()?.rsplit_once(':')?.1.trim())
    };
    let (entries, most) = value("Current/maximum MAC entries")?.split_once('/')?;
    Some(FdbSnapshot {
        entries: entries.parse().ok()?,
        most: most.parse().ok()?,
        ports: None,
    })
}

async fn meters(
    run_directory: &Path,
    bridge: &str,
    dropped: &BTreeMap<u32, u64>,
    found: &mut SwitchStats,
) -> anyhow::Result<()> {
    let mut drops = Vec::new();
    for meter in Switch::new(run_directory).meters(bridge).await? {
        found.dropped.insert(meter.number, meter.dropped);
        let before = dropped.get(&meter.number);
        let new = before.map_or(0, |before| meter.dropped.saturating_sub(*before));
        if new > 0 {
            drops.push((meter.number, new));
        }
    }
    if drops.is_empty() {
        return Ok(());
    }
    let names = names(run_directory).await?;
    let named = drops.into_iter().filter_map(|(number, packets)| {
        let meter = names.get(&number)?.clone();
        Some(MeterDrops { meter, packets })
    });
    found.drops = named.collect();
    Ok(())
}

/// The names that ovn-controller has for its limits.
async fn names(run_directory: &Path) -> anyhow::Result<BTreeMap<u32, String>> {
    let elsewhere = OVN_RUN_DIRECTORIES.map(Path::new);
    let mut places = [run_directory].into_iter().chain(elsewhere);
    let control = places.find_map(|place| UnixCtl::of_daemon(place, "ovn-controller").ok());
    let control = control.ok_or_else(|| anyhow::anyhow!("ovn-controller has no control socket"))?;
    let text = control.call("meter-table-list", &[]).await?;
    Ok(meter_names(&text))
}

/// Reads lines such as `arp-rate-limiter: 3`. A limit of which each flow has its own has more behind its name.
fn meter_names(text: &str) -> BTreeMap<u32, String> {
    let names = text.lines().filter_map(|line| {
        let (name, number) = line.rsplit_once(':')?;
        let name = name.split("__").next()?.trim();
        Some((number.trim().parse().ok()?, name.to_owned()))
    });
    names.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn the_size_of_a_table_is_read_whatever_the_bridge_is_called(
            bridge in "\\PC{1,15}",
            entries in 0..1_000_000_u32,
            max in 10..1_000_000_u32,
            end in proptest::prelude::any::<proptest::sample::Index>(),
        ) {
            let line = format!("  Current/maximum MAC entries in the table: {entries}/");
            let start = format!("Statistics for bridge \"{bridge}\":\n{line}");
            let table = size(&format!("{start}{max}\n  Total number of learned MAC entries: 7\n")).unwrap();
            proptest::prop_assert_eq!(format!("{}/{}", table.entries, table.most), format!("{entries}/{max}"));
            let cut = start.floor_char_boundary(end.index(start.len()));
            proptest::prop_assert_eq!(size(&start[..cut]), None);
        }
    }

    #[test]
    fn the_size_of_a_table_and_the_names_of_limits_are_read() {
        let text = "Statistics for bridge \"br-ex\":\n  Current/maximum MAC entries in the table: 3/8192\n  \
                    Current static MAC entries in the table : 1\n";
        let look = size(text).unwrap();
        assert_eq!((look.entries, look.most), (3, 8192));
        assert_eq!(size("no such bridge"), None);
        let names = meter_names("arp-rate-limiter: 2\nacl-logging__6f4b: 3\n");
        assert_eq!(
            names,
            [
                (2, "arp-rate-limiter".to_owned()),
                (3, "acl-logging".to_owned())
            ]
            .into()
        );
    }
}
