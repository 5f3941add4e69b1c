//! Applies a dedicated rate limit to followers that are scanning the network, and lifts it when it
//! is no longer needed.

use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use neighsteer_common::backoff::Backoff;
use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::{
    model::{masquerade::Masquerade, topology::Topology},
    resolving::scans::{RATE, Routers, Scanners, next_hop_requests, policy},
};
use neighsteer_ovsdb::value::Uuid;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, Interval, MissedTickBehavior, interval, sleep},
};

use crate::agent::{
    config::{Config, Connection},
    db::oneshot,
    errors::format_error_chain,
    tasks::or_pending,
};

/// Maximum number of read-modify-write rounds before [`write_limits`] gives up.
const MAX_ATTEMPTS: usize = 4;
const RETRY: Backoff = Backoff {
    first: Duration::from_millis(500),
    longest: Duration::from_secs(30),
};

/// Detects followers with too many unanswered ARP requests, and runs the task that rate-limits them
/// in OVN.
#[derive(Debug)]
pub(crate) struct ScanLimiter {
    pub(crate) scanners: Scanners,
    ticker: Interval,
    last_tick: Instant,
    /// The routers that should have a limit.
    wanted: watch::Sender<Routers>,
    /// The routers that had a limit after the last successful write.
    written: watch::Receiver<Routers>,
    /// Set while the database may contain limits that `written` doesn't reflect yet.
    is_writing: Arc<AtomicBool>,
    writer_task: JoinSet<()>,
    switch: Switch,
    masquerade: Masquerade,
    /// Tasks that are sending ARP requests for next hops.
    send_tasks: JoinSet<()>,
}

impl ScanLimiter {
    /// Spawns the task that writes scan limits to the northbound database. The task starts by
    /// removing limits left by a previous run, skipping the transaction if there are none.
    pub(crate) fn start(config: &Config, chassis: &str) -> Self {
        let wanted = watch::Sender::default();
        let written = watch::Sender::default();
        let mut limiter = Self {
            scanners: Scanners::default(),
            ticker: interval(Duration::from_secs(1)),
            written: written.subscribe(),
            is_writing: Arc::default(),
            wanted,
            writer_task: JoinSet::new(),
            last_tick: Instant::now(),
            switch: Switch::new(&config.connection.ovs_run_directory),
            masquerade: config.nodes.settings.masquerade.clone(),
            send_tasks: JoinSet::new(),
        };
        limiter
            .ticker
            .set_missed_tick_behavior(MissedTickBehavior::Delay);
        let wanted = limiter.wanted.subscribe();
        let is_writing = Arc::clone(&limiter.is_writing);
        limiter.writer_task.spawn(maintain_limits(
            config.clone(),
            chassis.to_owned(),
            wanted,
            written,
            is_writing,
        ));
        limiter
    }

    /// Waits until [`tick`](Self::tick) is due. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the writer task has exited.
    pub(crate) async fn wait_for_tick(&mut self) -> anyhow::Result<()> {
        tokio::select! {
            _ = self.ticker.tick() => Ok(()),
            ended = self.writer_task.join_next() => anyhow::bail!("the scan limit task has exited: {ended:?}"),
        }
    }

    /// Recomputes which routers need a limit and notifies the writer task. Requests aren't treated
    /// as scanning if `has_answered` returns `true` for their target.
    pub(crate) fn tick(&mut self, has_answered: impl Fn(IpAddr) -> bool) {
        let previous_tick = self.last_tick;
        self.last_tick = Instant::now();
        let elapsed = previous_tick.elapsed();
        let routers = self.scanners.tick_after(elapsed, has_answered);
        if routers != *self.wanted.borrow() {
            self.wanted.send_replace(routers);
        }
    }

    /// Sends next hop ARP requests from the source's port on every bridge where a follower is
    /// saturating its scan limit. Called on every tick, because the limit may drop that
    /// follower's own requests for its next hops.
    pub(crate) fn resolve_next_hops(&mut self, topology: &Topology) {
        // Reap the tasks that have finished.
        while self.send_tasks.try_join_next().is_some() {}
        let limited = self.limited_routers();
        if limited.is_empty() || !self.send_tasks.is_empty() {
            return;
        }
        for group in &topology.groups {
            let mut names = group.followers.iter().map(|router| &router.name);
            let has_saturated_follower =
                names.any(|name| limited.contains(name) && self.scanners.is_saturated(name));
            if !has_saturated_follower {
                continue;
            }
            let requests = next_hop_requests(group, &self.masquerade);
            let switch = self.switch.clone();
            let bridge = group.bridge.to_string();
            let source = group.source.ofport;
            self.send_tasks.spawn(async move {
                // The next tick will retry, and `status` already reports unresponsive bridges.
                if let Err(error) = switch.output_normal(&bridge, source, &requests).await {
                    tracing::debug!(bridge, error = %format_error_chain(&error), "ARP requests for next hops were not sent");
                }
            });
        }
    }

    /// Returns `true` if a limit is waiting to be written or deleted.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_writing.load(Ordering::SeqCst) || *self.wanted.borrow() != *self.written.borrow()
    }

    /// Returns the routers that currently have a limit in place.
    pub(crate) fn limited_routers(&self) -> Routers {
        self.written.borrow().clone()
    }
}

/// Keeps the database in sync with `wanted`, retrying on failure, and publishes the result to
/// `written`.
async fn maintain_limits(
    config: Config,
    chassis: String,
    mut wanted: watch::Receiver<Routers>,
    written: watch::Sender<Routers>,
    is_writing: Arc<AtomicBool>,
) {
    let mut failures = 0;
    loop {
        let routers = wanted.borrow_and_update().clone();
        // Never clear the flag here: a failed attempt may have written some limits.
        is_writing.fetch_or(routers != *written.borrow(), Ordering::SeqCst);
        let dry_run = false;
        let limited = match write_limits(&config.connection, &chassis, &routers, dry_run).await {
            Ok(outcome) => outcome.limited,
            Err(error) => {
                if failures == 0 {
                    tracing::warn!(error = %format_error_chain(error.as_ref()), "scan limits are not up to date; trying again");
                }
                failures += 1;
                sleep(RETRY.wait(failures, fastrand::f64())).await;
                continue;
            }
        };
        failures = 0;
        let previous = written.send_replace(limited.clone());
        is_writing.store(false, Ordering::SeqCst);
        for router in limited.difference(&previous) {
            tracing::warn!(%router, a_second = RATE, "rate-limiting a router's ARP requests: too many are unanswered");
        }
        for router in previous.difference(&limited) {
            tracing::info!(%router, "a router's ARP requests are no longer rate-limited");
        }
        // Recheck periodically, because OVN-Kubernetes restores its own policy whenever it updates
        // a router.
        let recheck = if routers.is_empty() {
            None
        } else {
            Some(sleep(config.check_interval))
        };
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() {
                return;
            },
            () = or_pending(recheck) => {}
        }
    }
}

/// Ensures that `routers` are the only routers on the chassis with a scan limit. Returns the number
/// of limits removed, or that would be removed if `dry_run` is set.
///
/// # Errors
/// Fails if the northbound database doesn't respond or rejects the request.
pub(crate) async fn set_limits(
    connection: &Connection,
    chassis: &str,
    routers: &Routers,
    dry_run: bool,
) -> anyhow::Result<usize> {
    let outcome = write_limits(connection, chassis, routers, dry_run).await?;
    Ok(outcome.removed)
}

struct WriteOutcome {
    limited: Routers,
    removed: usize,
}

/// Ensures that exactly `routers` have a scan limit. Returns the resulting set of limited routers
/// and the number of limits removed.
///
/// With `dry_run`, returns the current set and the number that would be removed.
async fn write_limits(
    connection: &Connection,
    chassis: &str,
    routers: &Routers,
    dry_run: bool,
) -> anyhow::Result<WriteOutcome> {
    let mut removed = 0;
    // A write skips any router that changed since we read it, so repeat until nothing differs.
    for _ in 0..MAX_ATTEMPTS {
        let rows = oneshot::read(connection, policy::request()).await?;
        let difference = policy::difference(&rows, chassis, routers, Uuid::random);
        removed += difference.removed;
        if dry_run || difference.operations.is_empty() {
            return Ok(WriteOutcome {
                limited: policy::limited(&rows, chassis),
                removed,
            });
        }
        oneshot::write(connection, [&*difference.operations]).await?;
    }
    anyhow::bail!("another program keeps changing the routers' policies: see `ovn-nbctl list copp`")
}
