//! Polls Open vSwitch for each bridge's forwarding database (FDB) and for drops on ovn-controller's
//! meters.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use neighsteer_diagnosis::{
    audit::PortNames,
    evidence::{FdbKey, FdbSnapshot},
    incidents::MeterDrops,
    node_checks::{Cost, Read},
};
use neighsteer_openflow::{
    meter_reader::MeterReader,
    switch::Switch,
    unixctl::{FdbEntry, UnixCtl, UnixCtlSession},
};
use neighsteer_ovn::model::{constants::DEFAULT_INTEGRATION_BRIDGE, rows::Rows};

use crate::agent::{
    config::{OPENSHIFT_RUN_DIRECTORY, OVN_RUN_DIRECTORIES},
    errors::format_error_chain,
};

/// FDBs with more entries than this are not dumped with `fdb/show`; only their size is read.
const MAX_DUMPED_ENTRIES: u64 = 20_000;

/// Cumulative drop counts for ovn-controller's meters, keyed by OpenFlow meter ID.
pub(super) type DropTotals = BTreeMap<u32, u64>;

/// A snapshot of the bridge FDBs and ovn-controller's meters.
#[derive(Debug, Default)]
pub(crate) struct SwitchStats {
    /// The FDB of each bridge that could be read.
    pub(super) fdbs: BTreeMap<Arc<str>, BridgeFdb>,
    /// Cumulative drops per meter, or `None` if the meters were not read.
    pub(super) drop_totals: Option<DropTotals>,
    /// Rate limits in packets per second, keyed by meter name. Only includes meters that dropped
    /// packets since the last read.
    pub(super) rates: BTreeMap<String, u32>,
    /// The meters' drops since the last read; empty at the first read.
    pub(super) new_drops: Vec<MeterDrops>,
    /// External and load-balancer IPs for Kubernetes services, keyed by bridge. Bridges whose flows
    /// were not read are omitted.
    pub(super) services: super::services::Addresses,
    /// The error that caused any FDBs to be missing from `fdbs`.
    pub(super) fdb_error: Option<String>,
    /// The error from reading the meters or looking up their names, if any.
    pub(super) meter_error: Option<String>,
    /// The cost of each read performed.
    pub(super) costs: BTreeMap<Read, Cost>,
}

/// The result of reading one bridge's FDB.
#[derive(Debug)]
pub(super) struct BridgeFdb {
    /// The current and maximum number of entries.
    pub(super) size: FdbSnapshot,
    /// `None` if there is no up-to-date listing.
    pub(super) entries: Option<Vec<FdbEntry>>,
}

/// Reads FDBs, reusing the connection and cached listings between reads.
#[derive(Debug, Default)]
pub(super) struct FdbReader {
    /// Kept open, because each connect and close makes ovs-vswitchd run its whole main loop.
    session: Option<UnixCtlSession>,
    /// Each bridge's last listing.
    listings: BTreeMap<Arc<str>, FdbListing>,
}

#[derive(Debug)]
struct FdbListing {
    /// The `fdb/stats-show` output taken just before `entries`. The stats count learned, expired
    /// and moved entries, so the listing is valid until they change.
    stats: String,
    entries: Vec<FdbEntry>,
}

/// The bridge that ovn-controller writes flows to.
pub(crate) fn integration_bridge(rows: &Rows) -> Arc<str> {
    rows.open_vswitch
        .values()
        .find_map(|row| row.external_ids.get("ovn-bridge"))
        .cloned()
        .unwrap_or_else(|| DEFAULT_INTEGRATION_BRIDGE.into())
}

impl FdbReader {
    /// Reads the size of each FDB, which doubles as a liveness check for ovs-vswitchd. If
    /// `may_dump_fdb` is set, also dumps any FDBs that have changed. Unreadable bridges are omitted.
    pub(super) async fn read(
        &mut self,
        directory: &Path,
        bridges: &[Arc<str>],
        may_dump_fdb: bool,
    ) -> SwitchStats {
        let mut snapshot = SwitchStats::default();
        if let Err(error) = self
            .read_fdbs(directory, bridges, may_dump_fdb, &mut snapshot)
            .await
        {
            tracing::debug!(error = %format_error_chain(&*error), "cannot read the forwarding tables");
            snapshot.fdb_error = Some(format_error_chain(&*error));
        }
        snapshot
    }

    async fn read_fdbs(
        &mut self,
        directory: &Path,
        bridges: &[Arc<str>],
        may_dump_fdb: bool,
        snapshot: &mut SwitchStats,
    ) -> anyhow::Result<()> {
        let mut previous = std::mem::take(&mut self.listings);
        let mut control = match self.session.take() {
            Some(session) => session,
            None => UnixCtl::for_vswitchd(directory)?.connect().await?,
        };
        for bridge in bridges {
            let stats = control.call("fdb/stats-show", &[bridge]).await?;
            let Some(size) = fdb_size(&stats) else {
                continue;
            };
            let entries = match previous.remove(bridge) {
                Some(listing) if listing.stats == stats => Some(listing.entries),
                _ if may_dump_fdb && size.entries <= MAX_DUMPED_ENTRIES => {
                    let entries = control.fdb_show(bridge).await?;
                    let cost = snapshot.costs.entry(Read::Fdb).or_default();
                    cost.add_loop_iterations(1);
                    cost.entries += entries.len();
                    Some(entries)
                }
                _ => None,
            };
            if let Some(entries) = &entries {
                self.listings.insert(
                    Arc::clone(bridge),
                    FdbListing {
                        stats,
                        entries: entries.clone(),
                    },
                );
            }
            snapshot
                .fdbs
                .insert(Arc::clone(bridge), BridgeFdb { size, entries });
        }
        self.session = Some(control);
        Ok(())
    }
}

/// Adds the integration bridge's meter statistics to `snapshot`. `previous_drops` holds the
/// previous totals.
pub(super) async fn read_meters(
    reader: &mut MeterReader,
    run_directory: &Path,
    bridge: &str,
    previous_drops: Option<&DropTotals>,
    snapshot: &mut SwitchStats,
) {
    if let Err(error) =
        try_read_meters(reader, run_directory, bridge, previous_drops, snapshot).await
    {
        tracing::debug!(error = %format_error_chain(&*error), "cannot read ovn-controller's meters");
        snapshot.meter_error = Some(format_error_chain(&*error));
    }
}

/// Maps FDB entries to the names of their ports.
pub(super) fn port_names_by_key(
    entries: Vec<FdbEntry>,
    names: &PortNames,
) -> BTreeMap<FdbKey, Arc<str>> {
    entries
        .into_iter()
        .filter_map(|entry| {
            let name = names.name(entry.port?);
            Some(((entry.vlan, entry.mac), name))
        })
        .collect()
}

/// Parses the current and maximum number of FDB entries from the output of `fdb/stats-show`.
pub(crate) fn fdb_size(text: &str) -> Option<FdbSnapshot> {
    let line = text
        .lines()
        .find(|line| line.contains("Current/maximum MAC entries"))?;
    let (_, counts) = line.rsplit_once(':')?;
    let (entries, capacity) = counts.trim().split_once('/')?;
    Some(FdbSnapshot::new(
        entries.parse().ok()?,
        capacity.parse().ok()?,
        None,
    ))
}

async fn try_read_meters(
    reader: &mut MeterReader,
    run_directory: &Path,
    bridge: &str,
    previous_drops: Option<&DropTotals>,
    snapshot: &mut SwitchStats,
) -> anyhow::Result<()> {
    let switch = Switch::new(run_directory);
    let mut meters = reader.read(&switch, bridge).await?;
    snapshot
        .costs
        .insert(Read::Meters, Cost::for_dump(meters.len()));
    // Ignore the agent's own meters, which belong to the shared lookup.
    meters.retain(|meter| !neighsteer_ovn::mirroring::shared_lookup::is_meter(meter.number));
    snapshot.drop_totals = Some(
        meters
            .iter()
            .map(|meter| (meter.number, meter.dropped))
            .collect(),
    );

    // Skip the first read, since we don't know when those drops happened. After that, new or
    // recreated meters start from zero.
    let Some(previous_drops) = previous_drops else {
        return Ok(());
    };
    let drops: BTreeMap<_, _> = meters
        .iter()
        .map(|meter| {
            let previous_total = previous_drops
                .get(&meter.number)
                .copied()
                .unwrap_or_default();
            // A total that has decreased means that the meter was recreated.
            let new_drops = meter
                .dropped
                .checked_sub(previous_total)
                .unwrap_or(meter.dropped);
            (meter.number, new_drops)
        })
        .filter(|(_, new_drops)| *new_drops > 0)
        .collect();
    if drops.is_empty() {
        return Ok(());
    }

    let names = read_meter_names(run_directory).await?;
    let rates = switch
        .meter_rates(bridge)
        .await?
        .into_iter()
        .filter(|(number, _)| drops.contains_key(number));
    snapshot.rates = rates
        .filter_map(|(number, rate)| Some((names.get(&number)?.clone(), rate)))
        .collect();
    snapshot.new_drops = drops
        .into_iter()
        .filter_map(|(number, packets)| {
            let meter = names.get(&number)?.clone();
            Some(MeterDrops { meter, packets })
        })
        .collect();
    Ok(())
}

/// ovn-controller's names for its meters, by meter ID.
async fn read_meter_names(run_directory: &Path) -> anyhow::Result<BTreeMap<u32, String>> {
    let defaults = OVN_RUN_DIRECTORIES
        .into_iter()
        .chain([OPENSHIFT_RUN_DIRECTORY])
        .map(Path::new);
    let control = [run_directory]
        .into_iter()
        .chain(defaults)
        .find_map(|directory| UnixCtl::for_daemon(directory, "ovn-controller").ok())
        .ok_or_else(|| anyhow::anyhow!("ovn-controller has no control socket"))?;
    let text = control.call("meter-table-list", &[]).await?;
    Ok(parse_meter_names(&text))
}

/// Parses lines such as `arp-rate-limiter: 3`, stripping the `__` suffix that OVN adds to
/// each instance of a "fair" (per-ACL) meter.
fn parse_meter_names(text: &str) -> BTreeMap<u32, String> {
    text.lines()
        .filter_map(|line| {
            let (name, number) = line.rsplit_once(':')?;
            let name = name.split("__").next()?.trim();
            Some((number.trim().parse().ok()?, name.to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn parses_fdb_size_for_any_bridge_name(
            bridge in "\\PC{1,15}",
            entries in 0..1_000_000_u32,
            max in 10..1_000_000_u32,
            end in proptest::prelude::any::<proptest::sample::Index>(),
        ) {
            let line = format!("  Current/maximum MAC entries in the table: {entries}/");
            let start = format!("Statistics for bridge \"{bridge}\":\n{line}");
            let table = fdb_size(&format!("{start}{max}\n  Total number of learned MAC entries: 7\n")).unwrap();
            proptest::prop_assert_eq!(format!("{}/{}", table.entries, table.capacity), format!("{entries}/{max}"));
            // Output that is truncated before the capacity must be rejected.
            let cut = start.floor_char_boundary(end.index(start.len()));
            proptest::prop_assert_eq!(fdb_size(&start[..cut]), None);
        }
    }

    #[test]
    fn parses_fdb_size_and_meter_names() {
        let text = "Statistics for bridge \"br-ex\":\n  Current/maximum MAC entries in the table: 3/8192\n  \
                    Current static MAC entries in the table : 1\n";
        let size = fdb_size(text).unwrap();
        assert_eq!((size.entries, size.capacity), (3, 8192));
        assert_eq!(fdb_size("no such bridge"), None);
        let names = parse_meter_names("arp-rate-limiter: 2\nacl-logging__6f4b: 3\n");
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
