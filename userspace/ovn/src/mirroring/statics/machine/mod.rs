//! The state machine of static bindings: targets, node IPs and rows in, transactions out.

mod draft;
mod in_the_way;
mod inputs;
mod outcome;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

pub use self::in_the_way::InTheWay;
use super::{
    Owner, Reason, RowWrite, Treatment,
    keep_or_delete::Known,
    known_ports::{Key, Port, PortId, Ports},
    static_settings::{Mode, Settings},
    static_status::Status,
    wanted::BridgeBindings,
    write_counters::Counters,
};
use crate::{
    base::time::Millis,
    ids::Mac,
    mirroring::writer::{Holds, Table, Wakes, Writer},
    ovsdb::Uuid,
};

/// The gathering window: the times of the first and the last change that wait to be written
/// together.
#[derive(Clone, Copy, Debug)]
struct Window {
    first: Millis,
    last: Millis,
}

/// Keeps the `Static_MAC_Binding` rows of this node's gateway routers in line with the node IPs.
///
/// ```text
///  row, target or node IP changes ──▶ gathering (1 s, at most 5 s) ──▶ ready ──▶ one transaction
///        │ a port leaves or is gone                                      ▲        under way
///        └──────────▶ urgent, at once ──────▶ one more transaction       └─ refused, not seen ─┘
/// ```
///
/// No method reads the clock or blocks: call [`take_batch`](Self::take_batch) until it returns `None` after each event,
/// and again at [`next_deadline`](Self::next_deadline). A batch is decided from the rows at the moment when it is
/// taken: a change that was undone by then writes nothing. northd recomputes everything for each northbound
/// transaction. So the next one waits until the OVSDB monitor has shown the changes of the last.
#[derive(Clone, Debug, Default)]
pub struct StaticBindings {
    settings: Settings,
    mode: Mode,
    ports: Ports,
    table: Table<PortId, Known>,
    /// Rows of our ports whose address cannot be read.
    unreadable: BTreeMap<Uuid, PortId>,
    /// The wanted bindings by bridge name; `None` if the nodes are not known.
    wanted: Option<BTreeMap<Arc<str>, BridgeBindings>>,
    /// The addresses whose rows or wanted binding have changed. They move to `ready` when `window` ends.
    changed: BTreeSet<IpAddr>,
    window: Option<Window>,
    /// The addresses whose rows at all ports are to be evaluated for the next transaction.
    ready: BTreeSet<IpAddr>,
    /// The ports whose rows of ours must be deleted at once.
    urgent: BTreeSet<PortId>,
    writer: Writer<Key, RowWrite, Reason>,
    /// Rows that other clients keep changing.
    contests: Holds<Key>,
    /// The timers for evaluating rows again after their backoff.
    wakes: Wakes<Key>,
    synced: bool,
    targets_known: bool,
    pub(super) counters: Counters,
}

impl StaticBindings {
    /// A state machine that knows no rows, targets or nodes yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// When [`take_batch`](Self::take_batch) is to be called again, if nothing happens before. An
    /// instant that has passed means at once; `None`, that only an event can change anything.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Millis> {
        if !self.synced || !self.targets_known {
            return None;
        }

        let has_normal_work = self.writer.is_bisecting() || !self.ready.is_empty();
        let can_send_normal = has_normal_work && !self.writer.has_pending(false);
        let can_send_urgent = !self.urgent.is_empty() && !self.writer.has_pending(true);
        let next_batch = if can_send_normal || can_send_urgent {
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
            next_batch,
            self.window_end(),
            self.wakes.next(),
            self.writer.next(),
            port_backoffs.min(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn window_end(&self) -> Option<Millis> {
        let window = self.window?;
        let quiet = window.last.after(self.settings.gather_ms);
        Some(quiet.min(window.first.after(self.settings.most_gather_ms)))
    }

    /// Whether rows and target ports are known, and no write is pending. Rows and ports in backoff do not count.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.synced && self.targets_known && !self.has_queued_work() && self.writer.is_empty()
    }

    /// Whether any changes are still being collected, or are queued for a transaction.
    fn has_queued_work(&self) -> bool {
        !self.changed.is_empty()
            || !self.ready.is_empty()
            || !self.urgent.is_empty()
            || self.writer.is_bisecting()
    }

    /// Whether a write of any of a port's rows is under way, or not yet shown by the OVSDB monitor.
    fn is_port_busy(&self, port: PortId) -> bool {
        let ip = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        let next = self.writer.first_busy(Key { port, ip });
        next.is_some_and(|key| key.port == port)
    }

    /// The addresses for which every follower on a bridge has a static binding, whatever its owner and MAC. For a bridge
    /// without followers, all addresses that have a row at any port.
    #[must_use]
    pub fn written(&self, bridge: &str) -> BTreeSet<IpAddr> {
        let on_bridge = |port: &Port| {
            port.role.as_ref().is_some_and(|role| {
                role.treatment == Treatment::Follower && role.bridge.as_deref() == Some(bridge)
            })
        };
        let followers: BTreeSet<PortId> = self
            .ports
            .by_id
            .iter()
            .filter(|(_, port)| on_bridge(port))
            .map(|(id, _)| *id)
            .collect();
        let has_all = |ip: &IpAddr| {
            let rows = self.table.rows_for(*ip).iter();
            let ports: BTreeSet<PortId> = rows.map(|(port, _)| *port).collect();
            followers.is_subset(&ports)
        };
        self.table.ips().filter(has_all).collect()
    }

    /// A MAC other than `mac` in a static binding for `ip` on a bridge. Only rows with `Owner::Ours` count.
    #[must_use]
    pub fn other_mac(&self, bridge: &str, ip: IpAddr, mac: Mac) -> Option<Mac> {
        self.table.rows_for(ip).iter().find_map(|(port, row)| {
            let other = row
                .mac
                .filter(|other| *other != mac && row.owner == Owner::Ours)?;
            let role = self.ports.by_id.get(port)?.role.as_ref()?;
            if role.bridge.as_deref() == Some(bridge) {
                Some(other)
            } else {
                None
            }
        })
    }

    /// Whether a router on a bridge has a row of ours for an address.
    pub(super) fn has_our_row(&self, bridge: &str, ip: IpAddr) -> bool {
        self.table.rows_for(ip).iter().any(|(port, row)| {
            let role = self
                .ports
                .by_id
                .get(port)
                .and_then(|port| port.role.as_ref());
            row.owner != Owner::Foreign
                && role.and_then(|role| role.bridge.as_deref()) == Some(bridge)
        })
    }

    /// The ports to hand to [`targets()`](super::targets()): those that have rows of ours or may get some.
    #[must_use]
    pub fn remembered(&self) -> BTreeSet<Arc<str>> {
        let ports = self.ports.by_id.iter().filter(|(id, port)| {
            port.treatment().is_some_and(|treatment| {
                !self.synced
                    || treatment == Treatment::Follower
                    || port.ours > 0
                    || self.is_port_busy(**id)
            })
        });
        ports.map(|(_, port)| Arc::clone(&port.name)).collect()
    }

    /// Who wrote a row; `None` if the row is not known, or its `ip` cannot be parsed.
    #[must_use]
    pub fn owner(&self, row: Uuid) -> Option<Owner> {
        self.table.find(row).map(|(_, _, row)| row.owner)
    }

    /// Whether any transaction can be needed: the mode allows inserts, or some rows are ours.
    #[must_use]
    pub fn may_transact(&self) -> bool {
        self.mode == Mode::Write || self.ports.by_id.values().any(|port| port.ours > 0)
    }

    /// The mode, the numbers of ports and static bindings, and the counters, for `neighsteer status` and the metrics.
    #[must_use]
    pub fn status(&self, now: Millis) -> Status {
        let mut targets = BTreeMap::new();
        let mut ours = 0;
        let mut barred_ports = 0;
        for port in self.ports.by_id.values() {
            if let Some(treatment) = port.treatment() {
                *targets.entry(treatment).or_default() += 1;
                ours += port.ours;
            }
            barred_ports += usize::from(port.backoff_until.is_some_and(|until| now < until));
        }
        Status {
            synced: self.synced,
            nodes_known: self.wanted.is_some(),
            mode: self.mode,
            targets,
            rows: self.table.len(),
            ours,
            unreadable: self.unreadable.len(),
            in_the_way: self.in_the_way().count(),
            waiting: self.has_queued_work(),
            in_flight: self.writer.in_flight().count(),
            held: self.writer.refused.held(now) + self.contests.held(now),
            barred_ports,
            counters: self.counters,
        }
    }
}
