//! Compares every follower's rows with the source's. It needs nothing but the rows, and so it also checks
//! the state machine.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::Serialize;

use super::{
    batch::{RowOperation, RowWrite},
    clock::ServerClock,
    decide::{Ages, Need, Times, decide},
    group::{GroupMembers, Member},
    machine::Settings,
    rows::BindingRow,
    types::{Reason, Skip, SourceBinding, StoredRow},
};
use crate::{ids::Mac, time::Now};

/// The state of a follower's row about a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RowState {
    /// It says the same, and needs no refresh yet.
    Right,
    /// It says the same, and is due for a refresh: it would expire before the source's.
    Stale,
    /// There is none.
    Missing,
    /// There is none, and none will be written: the source's row has reached its age.
    Expiring,
    /// There is none, and none will be written unless the router sends a request.
    Unasked,
    /// It has another MAC.
    Wrong,
    /// It belongs to a former router with the same port.
    OtherDatapath,
}

/// One follower's row about one neighbour.
#[derive(Clone, Debug)]
pub struct Compared<'a> {
    /// The neighbour.
    pub ip: IpAddr,
    /// The MAC that it should have.
    pub mac: Mac,
    /// The follower.
    pub follower: &'a Member,
    /// The row.
    pub row: Option<&'a BindingRow>,
    /// How it stands.
    pub state: RowState,
    pub(super) need: Need,
    pub(super) source_binding: SourceBinding,
}

/// Compares all followers' rows with the source's, ordered by neighbour and then as the followers are.
/// Neighbours for which followers get no rows are left out: other nodes' addresses, neighbours that are not
/// on the external network, MACs of all zeros or all ones.
#[must_use]
pub fn compare<'a>(
    rows: &[&'a BindingRow],
    members: &'a GroupMembers,
    settings: &Settings,
    clock: &ServerClock,
    now: Now,
) -> Vec<Compared<'a>> {
    let source = members.source.as_ref();
    let is_source = |port: &str| source.is_some_and(|source| *source.port == *port);
    let mut by_port: BTreeMap<(&str, IpAddr), Vec<&'a BindingRow>> = BTreeMap::new();
    for row in rows.iter().copied().filter(|row| !is_source(&row.port)) {
        by_port.entry((&row.port, row.ip)).or_default().push(row);
    }
    let times = Times::new(clock, now);
    let mut compared = Vec::new();
    for (ip, source_binding) in source_bindings(rows, members) {
        let source_age = source.and_then(|source| source.age_ms(ip));
        for follower in &members.followers {
            if is_source(&follower.port) {
                continue;
            }
            // Of several rows about the same neighbour, spelt differently, the one that needs most.
            let rows = by_port.get(&(&*follower.port, ip));
            let rows = rows.into_iter().flatten().copied();
            let row = rows
                .min_by_key(|row| (row.mac == Some(source_binding.mac), row.timestamp, row.uuid));
            let age = follower.age_ms(ip);
            let ages = Ages {
                source: source_age,
                follower: age,
                cooldown: settings.cooldown(age),
            };
            let stored = row.map(StoredRow::from);
            let mut need = decide(
                &source_binding,
                stored.as_ref(),
                follower.datapath,
                ages,
                times,
            );
            if matches!(need, Need::Insert | Need::Refresh(_)) && !members.is_for_all(ip) {
                need = Need::Nothing(Skip::NotAsked, None);
            }
            compared.push(Compared {
                ip,
                mac: source_binding.mac,
                follower,
                row,
                state: state(need, row.is_some()),
                need,
                source_binding: source_binding.clone(),
            });
        }
    }
    compared
}

/// The operations that would make every follower's rows what they should be, ordered by neighbour and
/// then as the followers are. Reasons are [`Reason::Fill`], [`Reason::Correction`] and
/// [`Reason::Refresh`], since rows have no history.
#[must_use]
pub fn recompute<'a>(
    rows: impl IntoIterator<Item = &'a BindingRow>,
    members: &GroupMembers,
    settings: &Settings,
    now: Now,
) -> Vec<RowOperation> {
    let rows: Vec<&BindingRow> = rows.into_iter().collect();
    let clock = ServerClock::from_rows(&rows, members, now);
    with_clock(&rows, members, settings, &clock, now)
}

/// The same, with what is known of the server's clock.
pub(super) fn with_clock(
    rows: &[&BindingRow],
    members: &GroupMembers,
    settings: &Settings,
    clock: &ServerClock,
    now: Now,
) -> Vec<RowOperation> {
    let operation = |it: Compared<'_>| {
        let timestamp = clock.stamp(it.source_binding.timestamp, now);
        let write = RowWrite::of(it.need, it.follower, &it.source_binding, timestamp)?;
        let reason = match it.need {
            Need::Insert => Reason::Fill,
            Need::Correct(_) => Reason::Correction,
            Need::Refresh(_) | Need::Nothing(..) => Reason::Refresh,
        };
        Some(RowOperation::new(&it.follower.port, it.ip, write, reason))
    };
    let compared = compare(rows, members, settings, clock, now);
    compared.into_iter().filter_map(operation).collect()
}

impl ServerClock {
    /// The estimate from the rows of a group's members.
    #[must_use]
    pub fn from_rows(rows: &[&BindingRow], members: &GroupMembers, now: Now) -> Self {
        let mut clock = Self::default();
        let ports: BTreeSet<&str> = (members.source.iter().chain(&members.followers))
            .map(|member| &*member.port)
            .collect();
        for row in rows {
            if ports.contains(&*row.port) {
                clock.observe(row.timestamp, false, now);
            }
        }
        clock
    }
}

/// The bindings that followers should have, from the source's newest readable rows.
fn source_bindings(
    rows: &[&BindingRow],
    members: &GroupMembers,
) -> BTreeMap<IpAddr, SourceBinding> {
    let mut learnt: BTreeMap<IpAddr, (&BindingRow, Mac)> = BTreeMap::new();
    if let Some(source) = &members.source {
        for row in rows.iter().filter(|row| row.belongs_to(source)) {
            let Some(mac) = row.mac else { continue };
            let newest = learnt.entry(row.ip).or_insert((row, mac));
            if (newest.0.timestamp, newest.0.uuid) < (row.timestamp, row.uuid) {
                *newest = (row, mac);
            }
        }
    }
    learnt.retain(|ip, (_, mac)| members.refuse(*ip, *mac).is_none());
    let source_bindings = learnt.into_iter().map(|(ip, (row, mac))| {
        let source_binding = SourceBinding {
            row: row.uuid,
            mac,
            timestamp: row.timestamp,
            text: Arc::clone(&row.ip_text),
        };
        (ip, source_binding)
    });
    source_bindings.collect()
}

const fn state(need: Need, there: bool) -> RowState {
    match need {
        Need::Insert => RowState::Missing,
        Need::Correct(_) => RowState::Wrong,
        Need::Refresh(_) => RowState::Stale,
        Need::Nothing(Skip::OtherDatapath, _) => RowState::OtherDatapath,
        Need::Nothing(Skip::NotAsked, _) if !there => RowState::Unasked,
        Need::Nothing(..) if there => RowState::Right,
        Need::Nothing(..) => RowState::Expiring,
    }
}
