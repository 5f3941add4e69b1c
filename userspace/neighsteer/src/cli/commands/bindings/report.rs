//! Builds the `neighsteer bindings` report for one bridge by comparing each follower's
//! `MAC_Binding` rows against the source. This module does no I/O.
//!
//! On each bridge, the *source* is the gateway router that receives ARP and NDP. Its MAC bindings
//! are mirrored to the other routers, the *followers*.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Now,
    mirroring::{
        mirror::{BindingRow, GroupMembers, RowComparison, RowState, Settings, Skip, compare_rows},
        statics::{Owner, StaticRow},
    },
};
use serde::Serialize;

use super::other_bridges::OtherSources;

/// Follower row counts, grouped by how each row compares with the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct RowCounts {
    /// Rows with the source's MAC that are not due for a refresh. They may still be about to
    /// expire.
    #[serde(rename = "right")]
    pub(super) correct: usize,
    /// Absent rows that are not needed, because the follower uses the shared lookup.
    pub(super) shared: usize,
    /// Rows with the source's MAC that are due for a refresh.
    pub(super) stale: usize,
    /// Rows that should exist but don't.
    pub(super) missing: usize,
    /// Absent rows that are not written, because the source's row is about to expire.
    pub(super) expiring: usize,
    /// Absent rows that are not written, because the follower resolves the neighbour on demand.
    #[serde(rename = "unasked")]
    pub(super) not_requested: usize,
    /// Rows whose MAC is invalid or does not match the source.
    pub(super) wrong: usize,
    /// Rows left behind by a deleted router with the same port name.
    pub(super) other_datapath: usize,
}

impl RowCounts {
    pub(super) fn count(&mut self, state: RowState) {
        let counter = match state {
            RowState::Right => &mut self.correct,
            RowState::Stale => &mut self.stale,
            RowState::Missing => &mut self.missing,
            RowState::Expiring => &mut self.expiring,
            RowState::Unasked => &mut self.not_requested,
            RowState::Wrong => &mut self.wrong,
            RowState::OtherDatapath => &mut self.other_datapath,
        };
        *counter += 1;
    }

    /// Reclassifies intentionally absent rows as served by the shared lookup.
    pub(super) fn count_as_shared(&mut self) {
        self.shared += std::mem::take(&mut self.not_requested) + std::mem::take(&mut self.expiring);
    }

    /// Whether no row needs to be written.
    pub(super) const fn is_in_sync(&self) -> bool {
        self.stale == 0 && self.missing == 0 && self.wrong == 0 && self.other_datapath == 0
    }
}

impl std::iter::Sum for RowCounts {
    fn sum<I: Iterator<Item = Self>>(all_counts: I) -> Self {
        all_counts.fold(Self::default(), |sum, counts| Self {
            correct: sum.correct + counts.correct,
            shared: sum.shared + counts.shared,
            stale: sum.stale + counts.stale,
            missing: sum.missing + counts.missing,
            expiring: sum.expiring + counts.expiring,
            not_requested: sum.not_requested + counts.not_requested,
            wrong: sum.wrong + counts.wrong,
            other_datapath: sum.other_datapath + counts.other_datapath,
        })
    }
}

/// One of the source's `MAC_Binding` rows, along with the state of its copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct SourceBinding {
    pub(super) ip: IpAddr,
    /// The neighbour's MAC; `None` if the row's MAC is invalid.
    pub(super) mac: Option<Mac>,
    /// The time since the row was last refreshed, in ms; `None` if the row has no timestamp.
    pub(super) age_ms: Option<i64>,
    /// Whether `ip` is a node address. The source's rows for node addresses are not mirrored.
    pub(super) node: bool,
    /// Why the row's address or MAC is never mirrored; `None` if it may be mirrored, or if `mac` is
    /// `None`.
    #[serde(rename = "refused")]
    pub(super) skip_reason: Option<Skip>,
    /// The other bridge on which the router learned this row before it moved here, if any. See
    /// [`report()`].
    pub(super) learned_on: Option<String>,
    /// Follower row counts for this neighbour.
    pub(super) followers: RowCounts,
}

/// A follower's row that is missing, stale, wrong, or left by a former router with the same port
/// name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Difference {
    pub(super) ip: IpAddr,
    pub(super) state: RowState,
    pub(super) mac: Option<Mac>,
    /// The time since the row was last refreshed, in ms; `None` if the row is missing or has no
    /// timestamp.
    pub(super) age_ms: Option<i64>,
}

/// A follower's row that was learned on another bridge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct RowFromOtherBridge {
    pub(super) ip: IpAddr,
    /// The bridge on which the row was learned.
    pub(super) bridge: String,
}

/// A `Static_MAC_Binding` row that a router uses, and whose MAC is not the one that the source has
/// learnt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct WrongStaticRow {
    pub(super) port: String,
    pub(super) ip: IpAddr,
    pub(super) mac: Mac,
    /// The command that deletes the row.
    pub(super) command: String,
}

/// One follower's `MAC_Binding` rows, compared with the source's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FollowerBindings {
    pub(super) port: String,
    /// Row counts for the neighbours that the source has a binding for.
    pub(super) rows: RowCounts,
    /// The number of rows with no counterpart on the source. OVN ages these out.
    #[serde(rename = "own")]
    pub(super) follower_only: usize,
    /// The follower's rows that are missing, stale, wrong, or left by a former router.
    pub(super) differences: Vec<Difference>,
    /// The follower's rows that were learned on another bridge. See [`report()`].
    pub(super) learned_elsewhere: Vec<RowFromOtherBridge>,
}

/// The `neighsteer bindings` report for one bridge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BindingsReport {
    pub(super) bridge: String,
    /// The source's external port; `None` if the group has no source with a datapath.
    pub(super) source: Option<String>,
    /// The source's bindings, sorted by address.
    pub(super) bindings: Vec<SourceBinding>,
    /// Per-follower results, sorted by port name.
    pub followers: Vec<FollowerBindings>,
    /// Row counts summed over all followers.
    pub(super) total: RowCounts,
    /// The number of source and follower rows that were learned on another bridge.
    pub(super) learned_elsewhere: usize,
    /// The number of neighbours that exceed the running agent's mirror limit. With `--mirror all`,
    /// their rows are reported as missing.
    #[serde(rename = "left_out")]
    pub(super) over_limit: u64,
    /// The static bindings that are among the `wrong` rows of `total`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) wrong_static_rows: Vec<WrongStaticRow>,
}

/// Compares each follower's rows against the source. Rows for unrelated ports are ignored.
///
/// A router keeps its rows when it moves to this bridge from another one. A row is reported as
/// learned on the other bridge if all of the following are true:
///
/// * The other bridge's source has a row with the same address and MAC.
/// * The timestamps suggest that the row here is a copy of that row (see `OtherSources`).
/// * This bridge's source did not learn the address here.
///
/// Rows for node IPs are never treated as copies. They are not mirrored, and routers on every
/// bridge learn this node's addresses from OVN's announcements.
#[must_use]
pub fn report(
    bridge: &str,
    members: &GroupMembers,
    rows: &[&BindingRow],
    statics: &[StaticRow],
    others: &OtherSources<'_>,
    settings: &Settings,
    now: Now,
) -> BindingsReport {
    let mut bindings = source_bindings(members, rows, others, now);
    let mut total = RowCounts::default();
    let ports = members.followers.iter().map(|member| &*member.port);
    let positions: BTreeMap<&str, usize> = ports.clone().zip(0..).collect();
    let mut followers: Vec<_> = ports
        .map(|port| FollowerBindings {
            port: port.to_owned(),
            ..FollowerBindings::default()
        })
        .collect();

    // Find the follower rows that the source lacks, or that came from another bridge.
    for row in rows {
        if let Some(follower) = positions
            .get(&*row.port)
            .and_then(|at| followers.get_mut(*at))
        {
            let source_binding = bindings.get(&row.ip);
            if source_binding.is_none() {
                follower.follower_only += 1;
            }
            let source_learned_it_here =
                source_binding.is_some_and(|binding| binding.learned_on.is_none());
            let is_local = source_learned_it_here || members.node_ips.contains(&row.ip);
            if !is_local && let Some(bridge) = others.learned_on(row) {
                follower.learned_elsewhere.push(RowFromOtherBridge {
                    ip: row.ip,
                    bridge: bridge.to_owned(),
                });
            }
        }
    }

    // Count each copy's state in total, by neighbour and by follower.
    let mut statics = statics_in_use(statics, rows, members);
    let wrong_static_rows = wrong_static_rows(&statics, &bindings);
    for mut compared in compare_rows(rows, members, settings, now) {
        let static_row = statics.remove(&(&*compared.follower.port, compared.ip));
        if let Some(row) = static_row {
            compared.state = if row.mac == Some(compared.mac) {
                RowState::Right
            } else {
                RowState::Wrong
            };
        }
        total.count(compared.state);
        if let Some(binding) = bindings.get_mut(&compared.ip) {
            binding.followers.count(compared.state);
        }
        if let Some(follower) = followers.get_mut(compared.position) {
            follower.rows.count(compared.state);
            let difference = difference(&compared, now).map(|difference| Difference {
                mac: static_row.map_or(difference.mac, |row| row.mac),
                ..difference
            });
            follower.differences.extend(difference);
        }
    }
    // The source's rows and those for nodes were not compared above.
    let is_uncounted = |row: &&WrongStaticRow| statics.contains_key(&(&*row.port, row.ip));
    total.wrong += wrong_static_rows.iter().filter(is_uncounted).count();
    followers.sort_by(|a, b| a.port.cmp(&b.port));
    for follower in &mut followers {
        follower.learned_elsewhere.sort_by_key(|row| row.ip);
    }

    let source_rows_elsewhere = bindings
        .values()
        .filter(|binding| binding.learned_on.is_some());
    let follower_rows_elsewhere = followers
        .iter()
        .map(|follower| follower.learned_elsewhere.len());
    BindingsReport {
        bridge: bridge.to_owned(),
        source: members
            .source
            .as_ref()
            .map(|source| source.port.to_string()),
        learned_elsewhere: source_rows_elsewhere.count() + follower_rows_elsewhere.sum::<usize>(),
        bindings: bindings.into_values().collect(),
        followers,
        total,
        over_limit: 0,
        wrong_static_rows,
    }
}

/// Returns the static bindings that the routers use, by port and address.
fn statics_in_use<'a>(
    statics: &'a [StaticRow],
    rows: &[&BindingRow],
    members: &GroupMembers,
) -> BTreeMap<(&'a str, IpAddr), &'a StaticRow> {
    let routers = members.source.iter().chain(&members.followers);
    let ports: BTreeSet<_> = routers.map(|router| &router.port).collect();
    let learnt: BTreeMap<_, _> = rows
        .iter()
        .filter_map(|row| Some(((&*row.port, row.ip), row.mac?)))
        .collect();
    statics
        .iter()
        .filter(|row| ports.contains(&row.port))
        .filter_map(|row| {
            let key = (&*row.port, row.ip?);
            row.mac_in_use(learnt.get(&key).copied())?;
            Some((key, row))
        })
        .collect()
}

/// Leaves out the agent's own rows for nodes: those follow the Node objects, and not the source.
fn wrong_static_rows(
    statics: &BTreeMap<(&str, IpAddr), &StaticRow>,
    source: &BTreeMap<IpAddr, SourceBinding>,
) -> Vec<WrongStaticRow> {
    let wrong = statics.iter().filter_map(|(&(port, ip), row)| {
        let binding = source.get(&ip)?;
        let is_left_out = binding.node && row.owner != Owner::Foreign
            || binding.skip_reason.is_some() && !binding.node;
        let mac = row
            .mac
            .filter(|mac| binding.mac != Some(*mac) && !is_left_out)?;
        Some(WrongStaticRow {
            port: port.to_owned(),
            ip,
            mac,
            command: row.removal_command(),
        })
    });
    wrong.collect()
}

/// Indexes the source's rows by address. If several rows parse to the same address, the newest one
/// with a valid MAC wins.
fn source_bindings(
    members: &GroupMembers,
    rows: &[&BindingRow],
    others: &OtherSources<'_>,
    now: Now,
) -> BTreeMap<IpAddr, SourceBinding> {
    let Some(source) = &members.source else {
        return BTreeMap::new();
    };
    let mut rows: Vec<_> = rows.iter().filter(|row| row.port == source.port).collect();
    rows.sort_by_key(|row| (row.mac.is_some(), row.timestamp));
    let bindings = rows.into_iter().map(|row| SourceBinding {
        ip: row.ip,
        mac: row.mac,
        age_ms: age_ms(row, now),
        node: members.node_ips.contains(&row.ip),
        skip_reason: row
            .mac
            .and_then(|mac| members.exclusion_reason(row.ip, mac)),
        learned_on: if members.node_ips.contains(&row.ip) {
            None
        } else {
            others.copied_from(row).map(str::to_owned)
        },
        followers: RowCounts::default(),
    });
    bindings.map(|binding| (binding.ip, binding)).collect()
}

fn difference(compared: &RowComparison<'_>, now: Now) -> Option<Difference> {
    match compared.state {
        RowState::Right | RowState::Expiring | RowState::Unasked => None,
        state => Some(Difference {
            ip: compared.ip,
            state,
            mac: compared.row.and_then(|row| row.mac),
            age_ms: compared.row.and_then(|row| age_ms(row, now)),
        }),
    }
}

fn age_ms(row: &BindingRow, now: Now) -> Option<i64> {
    if row.timestamp <= 0 {
        return None;
    }
    Some(now.wall_ms.saturating_sub(row.timestamp))
}
