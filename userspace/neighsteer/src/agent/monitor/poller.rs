//! Runs the periodic reads in the background, so that a slow kernel or ovs-vswitchd never blocks
//! the agent.

use std::{path::PathBuf, sync::Arc, time::Duration};

use neighsteer_diagnosis::node_checks::Read;
use neighsteer_openflow::meter_reader::MeterReader;
use neighsteer_ovn::{
    base::time::Millis,
    model::{rows::Rows, topology::BridgeGroup},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Interval, MissedTickBehavior, interval, sleep},
};

use super::{
    counters::{Interfaces, Reading, read_all},
    services,
    switch::{self, DropTotals, FdbReader, SwitchStats, integration_bridge},
};
use crate::agent::config::Config;

/// How often the counters are read.
const PERIOD: Duration = Duration::from_secs(2);
/// A warning is logged once a read of the eBPF counters has run for this many periods.
const WARN_AFTER_TICKS: u32 = 15;

/// The result of a background read.
#[derive(Debug)]
pub(crate) enum PollResult {
    /// It is time to read again.
    Due,
    /// A reading of the eBPF maps.
    Reading(Reading),
    /// The FDBs and meters of Open vSwitch.
    Tables(SwitchStats),
}

/// The connections to ovs-vswitchd that stay open between reads.
#[derive(Debug, Default)]
struct Readers {
    fdb: FdbReader,
    meters: MeterReader,
}

/// Runs the periodic reads in the background. Each kind of read runs independently, with at most
/// one in flight.
#[derive(Debug)]
pub(crate) struct Poller {
    bpffs: PathBuf,
    ovs_run_directory: PathBuf,
    is_ebpf_enabled: bool,
    tick: Interval,
    counter_task: JoinSet<PollResult>,
    /// Ticks elapsed since the current counter read started.
    skipped_ticks: u32,
    switch_task: JoinSet<(Readers, SwitchStats)>,
    readers: Readers,
    /// When the latest read of the switch was started.
    pub(super) switch_read_started_at: Millis,
    /// The service flows to dump on the next switch read. Updated after each counter read.
    pub(super) service_scopes: watch::Sender<services::Scopes>,
}

impl Poller {
    pub(super) fn new(config: &Config) -> Self {
        let mut tick = interval(PERIOD);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            bpffs: config.bpffs.clone(),
            ovs_run_directory: config.connection.ovs_run_directory.clone(),
            is_ebpf_enabled: config.hook.is_some(),
            tick,
            counter_task: JoinSet::new(),
            skipped_ticks: 0,
            switch_task: JoinSet::new(),
            readers: Readers::default(),
            switch_read_started_at: Millis::default(),
            service_scopes: watch::Sender::default(),
        }
    }

    /// Waits for a finished read or the next tick. Cancel-safe.
    pub(crate) async fn next(&mut self) -> PollResult {
        loop {
            let joined = tokio::select! {
                Some(joined) = self.counter_task.join_next() => joined,
                Some(joined) = self.switch_task.join_next() => joined.map(|(readers, stats)| {
                    self.readers = readers;
                    PollResult::Tables(stats)
                }),
                _ = self.tick.tick() => return PollResult::Due,
            };
            match joined {
                Ok(result) => return result,
                Err(error) => tracing::error!(%error, "a background monitoring task failed"),
            }
        }
    }

    pub(super) fn start_counter_read(&mut self, groups: &[BridgeGroup]) {
        self.skipped_ticks += 1;
        if self.skipped_ticks == WARN_AFTER_TICKS {
            tracing::warn!(
                "counters and incidents are not up to date: the kernel is not responding; see `dmesg`"
            );
        }
        if !self.counter_task.is_empty() {
            return;
        }
        self.skipped_ticks = 0;
        let interfaces = groups
            .iter()
            .map(|group| {
                let mut interfaces = Interfaces::default();
                if self.is_ebpf_enabled {
                    interfaces.uplink = group.counted_interfaces().cloned().collect();
                    interfaces.other_ports.clone_from(&group.other_ports);
                }
                interfaces
                    .addresses_off_bridge
                    .extend(group.addresses_off_bridge());
                interfaces.links.extend(group.uplink_interfaces().cloned());
                (Arc::clone(&group.bridge), interfaces)
            })
            .collect();
        let bpffs = self.bpffs.clone();
        self.counter_task
            .spawn_blocking(move || PollResult::Reading(read_all(interfaces, &bpffs)));
    }

    /// Schedules a read of the FDBs, ovn-controller's meters and the service addresses for half a
    /// period from now, unless one is pending. `previous_drops` holds the previous meter drop
    /// counts.
    pub(super) fn start_switch_read(
        &mut self,
        bridges: Vec<Arc<str>>,
        rows: &Rows,
        previous_drops: Option<&DropTotals>,
        is_allowed: impl Fn(Read) -> bool,
        now: Millis,
    ) {
        if !self.switch_task.is_empty() {
            return;
        }
        let integration = integration_bridge(rows);
        let previous_drops = previous_drops.cloned();
        let run_directory = self.ovs_run_directory.clone();
        let scopes = self.service_scopes.subscribe();
        let may_dump_fdb = is_allowed(Read::Fdb);
        let may_read_meters = is_allowed(Read::Meters);
        let mut readers = std::mem::take(&mut self.readers);
        self.switch_read_started_at = now;
        self.switch_task.spawn(async move {
            // Run midway between counter reads, so that the FDB is only compared with frames that
            // predate it.
            sleep(PERIOD / 2).await;
            let mut stats = readers
                .fdb
                .read(&run_directory, &bridges, may_dump_fdb)
                .await;
            if may_read_meters {
                switch::read_meters(
                    &mut readers.meters,
                    &run_directory,
                    &integration,
                    previous_drops.as_ref(),
                    &mut stats,
                )
                .await;
            }
            let scopes = scopes.borrow().clone();
            if !scopes.is_empty() {
                let cost = stats.costs.entry(Read::Services).or_default();
                stats.services = services::read(&run_directory, scopes, cost).await;
            }
            (readers, stats)
        });
    }
}
