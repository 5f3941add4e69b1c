//! The static binding state machine. It consumes target ports, node IPs and row updates, and
//! produces northbound transactions.

mod conflicting_rows;
mod draft;
mod inputs;
mod outcome;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

pub use self::conflicting_rows::ConflictingRow;
use super::{
    Owner, Reason, RowWrite, Treatment,
    keep_or_delete::StoredRow,
    known_ports::{Key, Port, PortId, Ports},
    static_settings::{Mode, Settings},
    static_status::Status,
    wanted::BridgeBindings,
    write_counters::Counters,
};
use crate::{
    base::{time::Millis, timers::TimerQueue},
    mirroring::writer::{Backoffs, Table, Urgency, Writer},
};

/// The batching window, defined by the times of the first and last pending change.
#[derive(Clone, Copy, Debug)]
struct BatchingWindow {
    first: Millis,
    last: Millis,
}

/// Keeps the `Static_MAC_Binding` rows on this node's gateway routers in sync with the node IPs.
///
/// ```text
/// row, target or node IP changes ──▶ batching window (1 to 5 s) ──▶ ready ──▶ normal transaction
/// port is deleted or no longer a follower ──────────────────────────────────▶ urgent transaction
/// ```
///
/// A *target* is a router port whose rows the agent manages. One transaction of each kind may be in
/// flight. Writes that the server rejects, or that the monitor never reports, are queued again.
/// If it is unclear which row caused a rejection, the transaction is *bisected*: retried in halves.
///
/// The state machine never blocks or reads the clock. After each event, and again at
/// [`next_deadline`](Self::next_deadline), call [`take_batch`](Self::take_batch) until it returns
/// `None`. Batches are computed when taken, so a change that has since been reverted is never
/// written.
///
/// Every northbound transaction triggers a full recompute in northd, so each one waits until the
/// OVSDB monitor has reported the previous one.
#[derive(Clone, Debug, Default)]
pub struct StaticBindings {
    settings: Settings,
    mode: Mode,
    ports: Ports,
    table: Table<PortId, StoredRow>,
    /// Rows on our ports with an unparseable address.
    unparseable_rows: BTreeMap<Uuid, PortId>,
    /// The wanted bindings by bridge name; `None` if the nodes are not known.
    wanted: Option<BTreeMap<Arc<str>, BridgeBindings>>,
    /// The addresses whose rows or wanted binding have changed. They move to `ready_ips` when
    /// `window` ends.
    changed_ips: BTreeSet<IpAddr>,
    window: Option<BatchingWindow>,
    /// Addresses to evaluate on every port for the next transaction.
    ready_ips: BTreeSet<IpAddr>,
    /// Ports from which our rows must be deleted immediately.
    ports_to_clean_up: BTreeSet<PortId>,
    writer: Writer<Key, RowWrite, Reason>,
    /// Rows that other clients keep changing.
    contested_rows: Backoffs<Key>,
    /// The timers for evaluating rows again after their backoff.
    retry_timers: TimerQueue<Key>,
    /// Whether `table` is a complete, current copy of the server's rows.
    synced: bool,
    /// Whether `set_targets` has been called.
    targets_known: bool,
    pub(super) counters: Counters,
}

impl StaticBindings {
    /// Creates an empty state machine.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Returns when to call [`take_batch`](Self::take_batch) next if no event arrives first. A time
    /// in the past means immediately. `None` means there is nothing to do until the next event.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if !self.synced || !self.targets_known {
            return None;
        }

        let has_normal_work = self.writer.is_bisecting() || !self.ready_ips.is_empty();
        let can_send_normal = has_normal_work && !self.writer.has_pending(Urgency::Normal);
        let can_send_urgent =
            !self.ports_to_clean_up.is_empty() && !self.writer.has_pending(Urgency::Urgent);
        let next_batch_at = if can_send_normal || can_send_urgent {
            Some(self.writer.pause_until)
        } else {
            None
        };

        let port_backoffs = self
            .ports
            .by_id
            .values()
            .filter_map(|port| port.backoff_until);
        [
            next_batch_at,
            self.window_end(),
            self.retry_timers.next_deadline(),
            self.writer.next_deadline(),
            port_backoffs.min(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns when the batching window closes: after a quiet period following the last change, but
    /// no later than the maximum delay after the first change.
    fn window_end(&self) -> Option<Millis> {
        let window = self.window?;
        let quiet_period_end = window.last.after(self.settings.debounce_ms);
        let latest_end = window.first.after(self.settings.max_delay_ms);
        Some(quiet_period_end.min(latest_end))
    }

    /// Returns whether the rows and targets are loaded and no write is pending. Rows and ports in
    /// backoff are ignored.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.synced && self.targets_known && !self.has_queued_work() && self.writer.is_empty()
    }

    /// Whether any changes are still being collected, or are queued for a transaction.
    fn has_queued_work(&self) -> bool {
        !self.changed_ips.is_empty()
            || !self.ready_ips.is_empty()
            || !self.ports_to_clean_up.is_empty()
            || self.writer.is_bisecting()
    }

    /// Returns whether a write to `port` is in flight or has yet to be reported by the OVSDB
    /// monitor.
    fn is_port_busy(&self, port: PortId) -> bool {
        // Keys sort by port and then address, so 0.0.0.0 gives the lowest key for this port.
        let ip = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        self.writer
            .first_busy(Key { port, ip })
            .is_some_and(|key| key.port == port)
    }

    /// Returns the addresses that have a static binding on every follower of `bridge`, regardless
    /// of owner and MAC. If the bridge has no followers, returns every address with a row on any
    /// port.
    #[must_use]
    pub fn fully_bound_addresses(&self, bridge: &str) -> BTreeSet<IpAddr> {
        let is_follower_on_bridge = |port: &Port| {
            port.target.as_ref().is_some_and(|target| {
                target.treatment == Treatment::Follower && target.bridge.as_deref() == Some(bridge)
            })
        };
        let followers: BTreeSet<PortId> = self
            .ports
            .by_id
            .iter()
            .filter(|(_, port)| is_follower_on_bridge(port))
            .map(|(id, _)| *id)
            .collect();
        let is_bound_on_all_followers = |ip: &IpAddr| {
            let ports: BTreeSet<PortId> = self
                .table
                .rows_for(*ip)
                .iter()
                .map(|(port, _)| *port)
                .collect();
            followers.is_subset(&ports)
        };
        self.table.ips().filter(is_bound_on_all_followers).collect()
    }

    /// Returns the MAC of the first row on `bridge` that binds `ip` to a MAC other than `mac`.
    /// Only [`Owner::Ours`] rows are checked.
    #[must_use]
    pub fn other_mac(&self, bridge: &str, ip: IpAddr, mac: Mac) -> Option<Mac> {
        self.table.rows_for(ip).iter().find_map(|(port, row)| {
            if row.owner != Owner::Ours || row.mac == Some(mac) {
                return None;
            }
            let target = self.ports.by_id.get(port)?.target.as_ref()?;
            if target.bridge.as_deref() == Some(bridge) {
                row.mac
            } else {
                None
            }
        })
    }

    /// Returns whether any router on `bridge` has one of our rows for `ip`.
    pub(super) fn has_our_row(&self, bridge: &str, ip: IpAddr) -> bool {
        self.table.rows_for(ip).iter().any(|(port, row)| {
            let target = self
                .ports
                .by_id
                .get(port)
                .and_then(|port| port.target.as_ref());
            row.owner != Owner::Foreign
                && target.and_then(|target| target.bridge.as_deref()) == Some(bridge)
        })
    }

    /// Returns the ports that hold or may receive our rows, for passing to
    /// [`targets()`](super::targets()).
    #[must_use]
    pub fn remembered_ports(&self) -> BTreeSet<Arc<str>> {
        self.ports
            .by_id
            .iter()
            .filter(|(id, port)| {
                port.treatment().is_some_and(|router_state| {
                    let may_have_our_rows =
                        !self.synced || router_state == Treatment::Follower || port.our_rows > 0;
                    may_have_our_rows || self.is_port_busy(**id)
                })
            })
            .map(|(_, port)| Arc::clone(&port.name))
            .collect()
    }

    /// Returns the row's owner, or `None` if the row is unknown or its `ip` cannot be parsed.
    #[must_use]
    pub fn owner(&self, row: Uuid) -> Option<Owner> {
        self.table.find(row).map(|(_, _, row)| row.owner)
    }

    /// Returns whether a transaction may be needed, either because the mode allows inserts or
    /// because we own some rows.
    #[must_use]
    pub fn may_transact(&self) -> bool {
        self.mode == Mode::Write || self.ports.by_id.values().any(|port| port.our_rows > 0)
    }

    /// Returns a snapshot of the current state for `neighsteer status` and the metrics.
    #[must_use]
    pub fn status(&self, now: Millis) -> Status {
        let mut targets = BTreeMap::new();
        let mut our_rows = 0;
        let mut ports_in_backoff = 0;
        for port in self.ports.by_id.values() {
            if let Some(router_state) = port.treatment() {
                *targets.entry(router_state).or_default() += 1;
                our_rows += port.our_rows;
            }
            if port.backoff_until.is_some_and(|until| now < until) {
                ports_in_backoff += 1;
            }
        }
        let rows_in_backoff =
            self.writer.refused.active_count(now) + self.contested_rows.active_count(now);
        Status {
            synced: self.synced,
            nodes_known: self.wanted.is_some(),
            mode: self.mode,
            targets,
            rows: self.table.len(),
            ours: our_rows,
            unreadable: self.unparseable_rows.len(),
            conflicting_rows: self.conflicting_rows().count(),
            waiting: self.has_queued_work(),
            in_flight: self.writer.in_flight().count(),
            rows_in_backoff,
            ports_in_backoff,
            counters: self.counters,
        }
    }
}
