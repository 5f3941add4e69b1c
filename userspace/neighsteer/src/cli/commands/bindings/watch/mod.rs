//! Turns `MAC_Binding` updates into output records for `neighsteer bindings --watch`. This module
//! does no I/O.
//!
//! On each bridge, the *source* is the gateway router that receives ARP and NDP. Its MAC bindings
//! are mirrored to the other routers, the *followers*.

mod record;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Now,
    mirroring::mirror::{BindingRow, GroupMembers, Member, Settings, compare_rows},
};
use neighsteer_ovsdb::value::Uuid;
pub(crate) use record::Record;
use record::{Event, Followers, Subject};

use super::report::RowCounts;

/// The source's binding for a neighbour, along with the state of its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Neighbour {
    /// The MAC in the source's row.
    mac: Mac,
    /// The timestamp of the source's row, in ms since the Unix epoch.
    timestamp: i64,
    /// Whether this is a node address. These are not mirrored from the source.
    is_node_ip: bool,
    followers: RowCounts,
}

/// Tracks `MAC_Binding` rows for the gateway routers on each bridge. Call [`Watch::take`] to drain
/// the accumulated changes.
#[derive(Debug)]
pub struct Watch {
    settings: Settings,
    rows: BTreeMap<IpAddr, BTreeMap<Uuid, BindingRow>>,
    /// The address under which each row is stored in `rows`.
    address_of_row: HashMap<Uuid, IpAddr>,
    groups: BTreeMap<Arc<str>, GroupMembers>,
    /// The bridges whose shared lookup is active.
    pub(super) shared_lookup_bridges: BTreeSet<Arc<str>>,
    /// Each bridge's neighbours as they were last reported.
    reported: BTreeMap<Arc<str>, BTreeMap<IpAddr, Neighbour>>,
    /// The neighbours with unreported changes, each with the time of its first change in ms since
    /// the Unix epoch.
    changed_neighbours: BTreeMap<IpAddr, i64>,
    /// The bridges whose routers have changed, each with the time of its first change in ms since
    /// the Unix epoch.
    changed_bridges: BTreeMap<Arc<str>, i64>,
}

impl Watch {
    /// Creates a watch without rows or bridges.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            rows: BTreeMap::new(),
            address_of_row: HashMap::new(),
            groups: BTreeMap::new(),
            shared_lookup_bridges: BTreeSet::new(),
            reported: BTreeMap::new(),
            changed_neighbours: BTreeMap::new(),
            changed_bridges: BTreeMap::new(),
        }
    }

    /// Stores a new or changed row. `_live` has no effect.
    pub fn upsert(&mut self, row: BindingRow, _live: bool, now: Now) {
        if self
            .address_of_row
            .get(&row.uuid)
            .is_some_and(|ip| *ip != row.ip)
        {
            self.remove(row.uuid, now);
        }
        self.changed_neighbours.entry(row.ip).or_insert(now.wall_ms);
        self.address_of_row.insert(row.uuid, row.ip);
        self.rows.entry(row.ip).or_default().insert(row.uuid, row);
    }

    /// Removes a deleted row.
    pub fn remove(&mut self, uuid: Uuid, now: Now) {
        let Some(ip) = self.address_of_row.remove(&uuid) else {
            return;
        };
        self.changed_neighbours.entry(ip).or_insert(now.wall_ms);
        if let Some(rows) = self.rows.get_mut(&ip) {
            rows.remove(&uuid);
            if rows.is_empty() {
                self.rows.remove(&ip);
            }
        }
    }

    /// Sets the routers on each bridge. Their rows must already have been stored.
    pub fn set_groups(&mut self, groups: BTreeMap<Arc<str>, GroupMembers>, now: Now) {
        let bridges: BTreeSet<_> = groups.keys().chain(self.groups.keys()).collect();
        for bridge in bridges {
            if groups.get(bridge) != self.groups.get(bridge) {
                self.changed_bridges
                    .entry(bridge.clone())
                    .or_insert(now.wall_ms);
            }
        }
        self.groups = groups;
    }

    /// Whether a row or a bridge's routers have changed since the last [`Watch::take`].
    #[must_use]
    pub(crate) fn is_pending(&self) -> bool {
        !self.changed_neighbours.is_empty() || !self.changed_bridges.is_empty()
    }

    /// Returns the changes since the last call, sorted by bridge and neighbour. When a bridge's
    /// routers change, this emits one record for the bridge, followed only by neighbours that were
    /// added, were removed or changed MAC.
    pub fn take(&mut self, now: Now) -> Vec<Record> {
        let mut records = Vec::new();
        let changed_bridges = std::mem::take(&mut self.changed_bridges);
        let changed_neighbours = std::mem::take(&mut self.changed_neighbours);
        let bridges: BTreeSet<Arc<str>> = self
            .groups
            .keys()
            .chain(changed_bridges.keys())
            .cloned()
            .collect();
        for bridge in &bridges {
            let routers_changed_at = changed_bridges.get(bridge).copied();
            let reported = self.reported.remove(bridge);
            let is_new_bridge = reported.is_none();
            let mut reported = reported.unwrap_or_default();
            // A change of routers can affect every neighbour.
            let ips: BTreeSet<IpAddr> = match routers_changed_at {
                Some(_) => self.rows.keys().chain(reported.keys()).copied().collect(),
                None => changed_neighbours.keys().copied().collect(),
            };

            let mut neighbour_records = Vec::new();
            for ip in ips {
                let after = self.neighbour_state(bridge, ip, now);
                let before = match after {
                    Some(after) => reported.insert(ip, after),
                    None => reported.remove(&ip),
                };
                let Some(event) = transition_event(before, after) else {
                    continue;
                };
                // When the routers change, the bridge's own record already covers the follower
                // counts and, for a new bridge, its initial neighbours.
                let is_count_change = matches!(event, Event::Refreshed | Event::Followers);
                let is_covered_by_bridge_record = is_count_change || is_new_bridge;
                if routers_changed_at.is_some() && is_covered_by_bridge_record {
                    continue;
                }
                let changed_at =
                    routers_changed_at.or_else(|| changed_neighbours.get(&ip).copied());
                if let Some(time_ms) = changed_at
                    && let Some(subject) = self.neighbour_details(bridge, ip, before, after)
                {
                    neighbour_records.push(Record::new(time_ms, bridge, event, subject));
                }
            }

            if let Some(time_ms) = routers_changed_at {
                records.push(self.bridge_record(bridge, &reported, time_ms));
            }
            records.append(&mut neighbour_records);
            if self.groups.contains_key(bridge) {
                self.reported.insert(Arc::clone(bridge), reported);
            }
        }
        records
    }

    fn bridge_record(
        &self,
        bridge: &Arc<str>,
        neighbours: &BTreeMap<IpAddr, Neighbour>,
        time_ms: i64,
    ) -> Record {
        let members = self.groups.get(bridge);
        let event = match members {
            Some(_) => Event::Group,
            None => Event::GroupGone,
        };
        let source = members.and_then(|members| members.source.as_ref());
        let subject = Subject::Bridge {
            source: source.map(|source| Arc::clone(&source.port)),
            bindings: neighbours.len(),
            follower_count: members.map_or(0, |members| members.followers.len()),
            rows: neighbours
                .values()
                .map(|neighbour| neighbour.followers)
                .sum(),
        };
        Record::new(time_ms, bridge, event, subject)
    }

    /// Looks up the source's newest row for `ip` and tallies its copies. Returns `None` if there is
    /// no such row with a valid MAC.
    fn neighbour_state(&self, bridge: &str, ip: IpAddr, now: Now) -> Option<Neighbour> {
        let members = self.groups.get(bridge)?;
        let rows: Vec<&BindingRow> = self.rows_of(ip).collect();
        let source = members.source.as_ref()?;
        let (row, mac) = rows
            .iter()
            .filter(|row| row.belongs_to(source))
            .filter_map(|row| Some((row, row.mac?)))
            .max_by_key(|(row, _)| (row.timestamp, row.uuid))?;
        let mut followers = RowCounts::default();
        for compared in compare_rows(&rows, members, &self.settings, now) {
            followers.count(compared.state);
        }
        if self.shared_lookup_bridges.contains(bridge) {
            followers.count_as_shared();
        }
        Some(Neighbour {
            mac,
            timestamp: row.timestamp,
            is_node_ip: members.node_ips.contains(&ip),
            followers,
        })
    }

    fn neighbour_details(
        &self,
        bridge: &str,
        ip: IpAddr,
        before: Option<Neighbour>,
        after: Option<Neighbour>,
    ) -> Option<Subject> {
        let members = self.groups.get(bridge)?;
        let neighbour = after.or(before)?;
        let has_row = |follower: &&Member| self.rows_of(ip).any(|row| row.port == follower.port);
        let remaining_rows = || members.followers.iter().filter(has_row).count();
        Some(Subject::Neighbour {
            ip,
            mac: neighbour.mac,
            former_mac: before
                .map(|before| before.mac)
                .filter(|mac| *mac != neighbour.mac),
            node: neighbour.is_node_ip,
            followers: Followers {
                total: members.followers.len(),
                rows: after.map(|after| after.followers).unwrap_or_default(),
                remaining_rows: after.is_none().then(remaining_rows),
            },
        })
    }

    fn rows_of(&self, ip: IpAddr) -> impl Iterator<Item = &BindingRow> {
        self.rows.get(&ip).into_iter().flat_map(BTreeMap::values)
    }
}

/// Classifies a neighbour's state transition. Returns `None` if the MAC and follower counts are
/// unchanged, even if the source row was refreshed.
fn transition_event(before: Option<Neighbour>, after: Option<Neighbour>) -> Option<Event> {
    let Some(before) = before else {
        return after.map(|_| Event::Learnt);
    };
    let Some(after) = after else {
        return Some(Event::Gone);
    };
    if before.mac != after.mac {
        Some(Event::Moved)
    } else if before.followers == after.followers {
        None
    } else if before.timestamp != after.timestamp {
        Some(Event::Refreshed)
    } else {
        Some(Event::Followers)
    }
}
