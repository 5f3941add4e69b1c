//! Checks that follower MAC bindings are in sync with the source on bridges where another program
//! does the mirroring.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Now,
    mirroring::{
        mirror::{BindingRow, GroupMembers, RowState, Settings, compare_rows},
        statics::StaticRow,
    },
    model::{constants::BUFFER_TIMEOUT_MS, masquerade::Masquerade, topology::BridgeGroup},
};
use neighsteer_ovsdb::value::Uuid;

use super::{Finding, RouterRows};
use crate::evidence::BindingTable;

/// Grace period for a new source row to be mirrored, in ms.
const MIRROR_GRACE_MS: i64 = 1_000;

/// Compares each follower's rows against the source. If any follower has a static binding for a
/// node address, all of them must have it.
#[must_use]
pub fn check_mirrored_rows(
    group: &BridgeGroup,
    rows: &[&BindingRow],
    statics: &[StaticRow],
    now: Now,
) -> Vec<Finding> {
    let static_macs_by_ip = node_bindings(group, statics);
    let members =
        GroupMembers::for_group(group, Arc::new(static_macs_by_ip.keys().copied().collect()));
    // OKEP-6691 allows rows to be refreshed at any time, as long as they do not expire.
    let settings = Settings {
        cooldown_ms: Some(u64::MAX),
        ..Settings::default()
    };

    let source_rows = rows
        .iter()
        .filter(|row| row.port == group.source.external_port);
    // The table is keyed by UUID, which callers may not have set, so assign unique ones.
    let unique_rows = source_rows.zip(0..).map(|(row, number)| BindingRow {
        uuid: Uuid(uuid::Uuid::from_u128(number)),
        ..(*row).clone()
    });
    let table = BindingTable::from_rows(unique_rows);
    let source_bindings = table.for_routers([&group.source]);

    let mut problems_by_port: BTreeMap<&str, RouterRows> = BTreeMap::new();
    for follower in &group.followers {
        let problems = problems_by_port.entry(&follower.external_port).or_default();
        problems.router = Arc::clone(&follower.name);
    }

    for comparison in compare_rows(rows, &members, &settings, now) {
        let Some(problems) = problems_by_port.get_mut(&*comparison.follower.port) else {
            continue;
        };
        let learnt_ms = source_bindings
            .source_mac_and_timestamp(comparison.ip)
            .map_or(0, |(_, timestamp)| timestamp);
        let source_age_ms = now.wall_ms.saturating_sub(learnt_ms);
        let category = match comparison.state {
            // No row is required if the source row is expiring or the follower sent no request.
            RowState::Right | RowState::Expiring | RowState::Unasked => continue,
            RowState::Stale => &mut problems.stale,
            // A wrong or missing row may be about to be mirrored.
            _ if source_age_ms < MIRROR_GRACE_MS => continue,
            RowState::Wrong => &mut problems.wrong,
            // The row is missing, but OVN still buffers the packets that wait for it.
            _ if source_age_ms < BUFFER_TIMEOUT_MS.cast_signed() => &mut problems.late,
            _ => &mut problems.missing,
        };
        category.insert(comparison.ip);
    }

    // Node addresses use static bindings instead of mirrored rows.
    for (ip, macs) in &static_macs_by_ip {
        let expected_mac = source_bindings
            .source_mac_and_timestamp(*ip)
            .map(|(mac, _)| mac)
            .or_else(|| most_frequent(macs.values().copied().flatten()));
        for (port, problems) in &mut problems_by_port {
            let category = match macs.get(*port) {
                None => &mut problems.missing,
                Some(mac) if *mac != expected_mac => &mut problems.wrong,
                Some(_) => continue,
            };
            category.insert(*ip);
        }
    }

    problems_by_port
        .into_values()
        .filter(RouterRows::has_problems)
        .map(Finding::Rows)
        .collect()
}

/// Indexes the MACs in follower static bindings by address and port. Anything other than a
/// masquerade address is assumed to belong to a node.
fn node_bindings<'a>(
    group: &BridgeGroup,
    statics: &'a [StaticRow],
) -> BTreeMap<IpAddr, BTreeMap<&'a str, Option<Mac>>> {
    let masquerade = Masquerade::new(group.on_link.masquerade());
    let followers: BTreeSet<&str> = group
        .followers
        .iter()
        .map(|follower| &*follower.external_port)
        .collect();
    let mut nodes: BTreeMap<IpAddr, BTreeMap<&str, Option<Mac>>> = BTreeMap::new();
    for row in statics.iter().filter(|row| followers.contains(&*row.port)) {
        if let Some(ip) = row.ip.filter(|ip| !masquerade.contains(*ip)) {
            nodes.entry(ip).or_default().insert(&row.port, row.mac);
        }
    }
    nodes
}

fn most_frequent(macs: impl Iterator<Item = Mac>) -> Option<Mac> {
    let mut counts: BTreeMap<Mac, usize> = BTreeMap::new();
    for mac in macs {
        *counts.entry(mac).or_default() += 1;
    }
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map(|(mac, _)| mac)
}
