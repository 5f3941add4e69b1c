//! Compares each follower's rows against the source. The comparison is stateless, so it also serves
//! as a cross-check for the state machine.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use serde::Serialize;

use super::{
    binding_row::{BindingRow, SourceBinding, StoredRow},
    binding_write::{RowOperation, RowWrite},
    decide::{AgeThresholds, Need, decide, timestamp_for_copy},
    members::{GroupMembers, Member},
    mirror_settings::Settings,
    reasons::{Reason, Skip},
};
use crate::base::time::Now;

/// How a follower's row for a neighbour compares with the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RowState {
    /// The row has the source's MAC, and the mirror would not refresh it now. It may still be about
    /// to expire.
    Right,
    /// The row has the source's MAC, but needs a refresh: it would expire before the source's.
    Stale,
    /// The row is missing and should be inserted.
    Missing,
    /// The row is missing or differs, but is left as is because the source's row is about to
    /// expire.
    Expiring,
    /// The row is missing and is only created if the follower sends a request itself.
    Unasked,
    /// The row's MAC is invalid or differs from the source's.
    Wrong,
    /// The row belongs to a former router with the same port name.
    OtherDatapath,
}

/// The result of comparing one follower's row for one neighbour with the source's.
#[derive(Clone, Debug)]
pub struct RowComparison<'a> {
    /// The neighbour.
    pub ip: IpAddr,
    /// The source's MAC for the neighbour, which the row should have.
    pub mac: Mac,
    /// The follower.
    pub follower: &'a Member,
    /// The follower's position in [`GroupMembers::followers`].
    pub position: usize,
    /// The follower's row, if it has one.
    pub row: Option<&'a BindingRow>,
    /// How the row compares with the source's.
    pub state: RowState,
    pub(super) need: Need,
    pub(super) source_binding: SourceBinding,
}

/// Compares each follower's rows against the source. Results are sorted by neighbour, then in
/// `members.followers` order.
///
/// Neighbours that are never mirrored are omitted: node addresses, addresses outside the external
/// network, and all-zero or broadcast MACs.
pub fn compare_rows<'a>(
    rows: &[&'a BindingRow],
    members: &'a GroupMembers,
    settings: &'a Settings,
    now: Now,
) -> impl Iterator<Item = RowComparison<'a>> + use<'a> {
    let source = members.source.as_ref();
    let is_source = move |port: &str| source.is_some_and(|source| *source.port == *port);
    let mut follower_rows: BTreeMap<IpAddr, BTreeMap<&str, Vec<&'a BindingRow>>> = BTreeMap::new();
    for row in rows.iter().copied().filter(|row| !is_source(&row.port)) {
        follower_rows
            .entry(row.ip)
            .or_default()
            .entry(&row.port)
            .or_default()
            .push(row);
    }

    // A large node has millions of pairs, so they are not collected.
    source_bindings(rows, members)
        .into_iter()
        .flat_map(move |(ip, source_binding)| {
            let rows_by_port = follower_rows.remove(&ip).unwrap_or_default();
            let source_threshold = source.and_then(|source| source.age_threshold_ms(ip));
            let followers = members
                .followers
                .iter()
                .enumerate()
                .filter(move |(_, it)| !is_source(&it.port));
            followers.map(move |(position, follower)| {
                // An IPv6 address can be spelled in several ways, and so have several rows. Prefer a
                // row with a wrong MAC (`false` sorts first), then the oldest.
                let row = rows_by_port
                    .get(&*follower.port)
                    .into_iter()
                    .flatten()
                    .copied()
                    .min_by_key(|row| {
                        (row.mac == Some(source_binding.mac), row.timestamp, row.uuid)
                    });

                let follower_threshold = follower.age_threshold_ms(ip);
                let thresholds = AgeThresholds {
                    source: source_threshold,
                    follower: follower_threshold,
                    cooldown: settings.cooldown(follower_threshold),
                };
                let stored = row.map(StoredRow::from);
                let mut need = decide(
                    &source_binding,
                    stored.as_ref(),
                    follower.datapath,
                    thresholds,
                    now,
                );
                // OVN creates and refreshes the rows of neighbours that are not copied to all
                // followers.
                let is_copied_to_all_followers = || members.is_for_all(ip);
                if matches!(need, Need::Insert | Need::Refresh(_)) && !is_copied_to_all_followers()
                {
                    let refresh_due_at = None;
                    need = Need::Nothing(Skip::NotAsked, refresh_due_at);
                }

                RowComparison {
                    ip,
                    mac: source_binding.mac,
                    follower,
                    position,
                    row,
                    state: row_state(need, row, source_binding.mac),
                    need,
                    source_binding: source_binding.clone(),
                }
            })
        })
}

/// Computes the operations that bring all followers in line with the source, sorted by neighbour
/// and then follower. Rows carry no history, so the only reasons used are [`Reason::Fill`],
/// [`Reason::Correction`] and [`Reason::Refresh`].
#[must_use]
pub fn recompute<'a>(
    rows: impl IntoIterator<Item = &'a BindingRow>,
    members: &GroupMembers,
    settings: &Settings,
    now: Now,
) -> Vec<RowOperation> {
    let rows: Vec<&BindingRow> = rows.into_iter().collect();
    let to_operation = |comparison: RowComparison<'_>| {
        let timestamp = timestamp_for_copy(
            &comparison.source_binding,
            comparison.ip,
            comparison.follower,
            members,
            now,
        );
        let write = RowWrite::for_need(
            comparison.need,
            comparison.follower,
            &comparison.source_binding,
            timestamp,
        )?;
        let reason = match comparison.need {
            Need::Insert => Reason::Fill,
            Need::Correct(_) => Reason::Correction,
            Need::Refresh(_) | Need::Nothing(..) => Reason::Refresh,
        };
        Some(RowOperation::new(
            &comparison.follower.port,
            comparison.ip,
            write,
            reason,
        ))
    };
    let comparisons = compare_rows(&rows, members, settings, now);
    comparisons.filter_map(to_operation).collect()
}

/// The bindings that followers should have, from the source's newest readable rows.
fn source_bindings(
    rows: &[&BindingRow],
    members: &GroupMembers,
) -> BTreeMap<IpAddr, SourceBinding> {
    let mut newest_rows: BTreeMap<IpAddr, (&BindingRow, Mac)> = BTreeMap::new();
    if let Some(source) = &members.source {
        for row in rows.iter().filter(|row| row.belongs_to(source)) {
            let Some(mac) = row.mac else { continue };
            let newest = newest_rows.entry(row.ip).or_insert((row, mac));
            let (newest_row, _) = *newest;
            if (newest_row.timestamp, newest_row.uuid) < (row.timestamp, row.uuid) {
                *newest = (row, mac);
            }
        }
    }
    newest_rows.retain(|ip, (_, mac)| members.exclusion_reason(*ip, *mac).is_none());
    newest_rows
        .into_iter()
        .map(|(ip, (row, mac))| {
            let source_binding = SourceBinding {
                row: row.uuid,
                mac,
                timestamp: row.timestamp,
                ip_text: Arc::clone(&row.ip_text),
            };
            (ip, source_binding)
        })
        .collect()
}

fn row_state(need: Need, row: Option<&BindingRow>, mac: Mac) -> RowState {
    match need {
        Need::Insert => RowState::Missing,
        Need::Correct(_) => RowState::Wrong,
        Need::Refresh(_) => RowState::Stale,
        Need::Nothing(Skip::OtherDatapath, _) => RowState::OtherDatapath,
        Need::Nothing(Skip::NotAsked, _) if row.is_none() => RowState::Unasked,
        Need::Nothing(..) if row.is_some_and(|row| row.mac == Some(mac)) => RowState::Right,
        Need::Nothing(..) => RowState::Expiring,
    }
}
