//! Checks that follower MAC bindings are in sync with the source on bridges where another program
//! does the mirroring.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Finding, RouterRows};
use crate::{
    base::time::Now,
    diagnosis::evidence::BindingTable,
    ids::Mac,
    mirroring::{
        mirror::{BindingRow, GroupMembers, RowState, Settings, compare_rows},
        statics::StaticRow,
    },
    model::constants::BUFFER_TIMEOUT_MS,
    model::{masquerade::Masquerade, topology::BridgeGroup},
    ovsdb::Uuid,
};

/// Grace period for a new source row to be mirrored, in ms.
const IN_FLIGHT_MS: i64 = 1_000;

/// Compares each follower's rows against the source. If any follower has a static binding for a
/// node address, all of them must have it.
#[must_use]
pub fn mirrored(
    group: &BridgeGroup,
    rows: &[&BindingRow],
    statics: &[StaticRow],
    now: Now,
) -> Vec<Finding> {
    let nodes = node_bindings(group, statics);
    let members = GroupMembers::of(group, Arc::new(nodes.keys().copied().collect()));
    // The design allows rows to be refreshed at any time, as long as they do not expire.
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
    let table = BindingTable::of_rows(unique_rows);
    let learnt = table.of_routers([&group.source]);

    let mut routers: BTreeMap<&str, RouterRows> = BTreeMap::new();
    for follower in &group.followers {
        let rows = routers.entry(&follower.external_port).or_default();
        rows.router = Arc::clone(&follower.name);
    }

    for comparison in compare_rows(rows, &members, &settings, now) {
        let Some(router) = routers.get_mut(&*comparison.follower.port) else {
            continue;
        };
        let learnt_ms = learnt
            .source_mac_and_timestamp(comparison.ip)
            .map_or(0, |(_, timestamp)| timestamp);
        let age = now.wall_ms.saturating_sub(learnt_ms);
        let category = match comparison.state {
            RowState::Right | RowState::Expiring | RowState::Unasked => continue,
            RowState::Stale => &mut router.stale,
            _ if age < IN_FLIGHT_MS => continue,
            RowState::Wrong => &mut router.wrong,
            _ if age < BUFFER_TIMEOUT_MS.cast_signed() => &mut router.late,
            _ => &mut router.missing,
        };
        category.insert(comparison.ip);
    }

    for (ip, macs) in &nodes {
        let expected = learnt
            .source_mac_and_timestamp(*ip)
            .map(|(mac, _)| mac)
            .or_else(|| most_frequent(macs.values().copied().flatten()));
        for (port, router) in &mut routers {
            let category = match macs.get(*port) {
                None => &mut router.missing,
                Some(mac) if *mac != expected => &mut router.wrong,
                Some(_) => continue,
            };
            category.insert(*ip);
        }
    }

    routers
        .into_values()
        .filter(|router| router.kinds().next().is_some())
        .map(Finding::Rows)
        .collect()
}

/// Indexes the MACs in follower static bindings by address and port. Anything other than a
/// masquerade address is assumed to belong to a node.
fn node_bindings<'a>(
    group: &BridgeGroup,
    statics: &'a [StaticRow],
) -> BTreeMap<IpAddr, BTreeMap<&'a str, Option<Mac>>> {
    let gateways = Masquerade::new(group.on_link.masquerade());
    let followers: BTreeSet<&str> = group
        .followers
        .iter()
        .map(|follower| &*follower.external_port)
        .collect();
    let mut nodes: BTreeMap<IpAddr, BTreeMap<&str, Option<Mac>>> = BTreeMap::new();
    for row in statics.iter().filter(|row| followers.contains(&*row.port)) {
        if let Some(ip) = row.ip.filter(|ip| !gateways.contains(*ip)) {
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
