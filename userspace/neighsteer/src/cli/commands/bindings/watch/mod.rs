//! What changed between two looks at the rows: lines for `neighsteer bindings --watch`.
//!
//! Pure: rows and groups go in as they change, [`Watch::take`] says what that means for each neighbour.

mod record;
#[cfg(test)]
mod tests;

pub use record::Record;
use record::{About, Event, Followers};

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use super::Tally;
use crate::{
    ids::Mac,
    mirror::{BindingRow, GroupMembers, Member, ServerClock, Settings, compare},
    ovsdb::Uuid,
    time::Now,
};

/// How a neighbour stands on a bridge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Neighbour {
    /// What the source's row says.
    mac: Mac,
    /// Of the source's row, ms since the epoch.
    timestamp: i64,
    /// Whether it is a node's address: the source's row for it is not mirrored.
    node: bool,
    followers: Tally,
}

/// Follows the rows of the groups' routers.
#[derive(Debug)]
pub struct Watch {
    settings: Settings,
    clock: ServerClock,
    rows: BTreeMap<IpAddr, BTreeMap<Uuid, BindingRow>>,
    places: HashMap<Uuid, IpAddr>,
    groups: BTreeMap<Arc<str>, GroupMembers>,
    /// What was told last.
    told: BTreeMap<Arc<str>, BTreeMap<IpAddr, Neighbour>>,
    /// Neighbours with changed rows, and when the first of them changed, ms since the epoch.
    changed: BTreeMap<IpAddr, i64>,
    /// The same for bridges with another composition.
    regrouped: BTreeMap<Arc<str>, i64>,
}

impl Watch {
    /// Nothing is known yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            clock: ServerClock::default(),
            rows: BTreeMap::new(),
            places: HashMap::new(),
            groups: BTreeMap::new(),
            told: BTreeMap::new(),
            changed: BTreeMap::new(),
            regrouped: BTreeMap::new(),
        }
    }

    /// Takes a row as it is now. `live` where it was written just now, and not at some time before a
    /// snapshot.
    pub fn upsert(&mut self, row: BindingRow, live: bool, now: Now) {
        self.clock.observe(row.timestamp, live, now);
        if self.places.get(&row.uuid).is_some_and(|ip| *ip != row.ip) {
            self.remove(row.uuid, now);
        }
        self.changed.entry(row.ip).or_insert(now.wall_ms);
        self.places.insert(row.uuid, row.ip);
        self.rows.entry(row.ip).or_default().insert(row.uuid, row);
    }

    /// Forgets a row.
    pub fn remove(&mut self, uuid: Uuid, now: Now) {
        let Some(ip) = self.places.remove(&uuid) else {
            return;
        };
        self.changed.entry(ip).or_insert(now.wall_ms);
        if let Some(rows) = self.rows.get_mut(&ip) {
            rows.remove(&uuid);
            if rows.is_empty() {
                self.rows.remove(&ip);
            }
        }
    }

    /// Takes the groups as they are now, by bridge. The rows of their ports must be known.
    pub fn set_groups(&mut self, groups: BTreeMap<Arc<str>, GroupMembers>, now: Now) {
        let bridges: BTreeSet<_> = groups.keys().chain(self.groups.keys()).collect();
        for bridge in bridges {
            if groups.get(bridge) != self.groups.get(bridge) {
                self.regrouped.entry(bridge.clone()).or_insert(now.wall_ms);
            }
        }
        self.groups = groups;
    }

    /// Whether there is something to look at.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        !self.changed.is_empty() || !self.regrouped.is_empty()
    }

    /// The changes since the last call, by bridge and neighbour. A bridge with another composition is one
    /// record. Only neighbours that are new, gone or have another MAC follow it.
    pub fn take(&mut self, now: Now) -> Vec<Record> {
        let mut records = Vec::new();
        let regrouped = std::mem::take(&mut self.regrouped);
        let changed = std::mem::take(&mut self.changed);
        let bridges = self.groups.keys().chain(regrouped.keys());
        let bridges: BTreeSet<Arc<str>> = bridges.cloned().collect();
        for bridge in &bridges {
            let regrouped = regrouped.get(bridge).copied();
            let told = self.told.remove(bridge);
            let is_new = told.is_none();
            let mut told = told.unwrap_or_default();
            let ips: BTreeSet<IpAddr> = match regrouped {
                Some(_) => self.rows.keys().chain(told.keys()).copied().collect(),
                None => changed.keys().copied().collect(),
            };
            let mut neighbours = Vec::new();
            for ip in ips {
                let after = self.look(bridge, ip, now);
                let before = match after {
                    Some(after) => told.insert(ip, after),
                    None => told.remove(&ip),
                };
                let at = regrouped.or_else(|| changed.get(&ip).copied());
                let event = event_of(before, after).filter(|event| match event {
                    Event::Refreshed | Event::Followers => regrouped.is_none(),
                    _ => regrouped.is_none() || !is_new,
                });
                if let Some((event, at)) = event.zip(at) {
                    let about = self.about(bridge, ip, before, after);
                    neighbours.extend(about.map(|about| Record::new(at, bridge, event, about)));
                }
            }
            records.extend(regrouped.map(|at| self.bridge_record(bridge, &told, at)));
            records.append(&mut neighbours);
            if self.groups.contains_key(bridge) {
                self.told.insert(Arc::clone(bridge), told);
            }
        }
        records
    }

    fn bridge_record(
        &self,
        bridge: &Arc<str>,
        neighbours: &BTreeMap<IpAddr, Neighbour>,
        at: i64,
    ) -> Record {
        let members = self.groups.get(bridge);
        let event = match members {
            Some(_) => Event::Group,
            None => Event::GroupGone,
        };
        let source = members.and_then(|members| members.source.as_ref());
        let about = About::Bridge {
            source: source.map(|source| Arc::clone(&source.port)),
            bindings: neighbours.len(),
            pinned: 0,
            follower_count: members.map_or(0, |members| members.followers.len()),
            rows: neighbours.values().map(|it| it.followers).sum(),
        };
        Record::new(at, bridge, event, about)
    }

    /// How a neighbour stands on a bridge now, if its source knows it.
    fn look(&self, bridge: &str, ip: IpAddr, now: Now) -> Option<Neighbour> {
        let members = self.groups.get(bridge)?;
        let rows: Vec<&BindingRow> = self.rows_of(ip).collect();
        let source = members.source.as_ref()?;
        let (row, mac) = (rows.iter())
            .filter(|row| row.belongs_to(source))
            .filter_map(|row| Some((row, row.mac?)))
            .max_by_key(|(row, _)| (row.timestamp, row.uuid))?;
        let mut followers = Tally::default();
        for compared in compare(&rows, members, &self.settings, &self.clock, now) {
            followers.count(compared.state);
        }
        Some(Neighbour {
            mac,
            timestamp: row.timestamp,
            node: members.node_ips.contains(&ip),
            followers,
        })
    }

    fn about(
        &self,
        bridge: &str,
        ip: IpAddr,
        before: Option<Neighbour>,
        after: Option<Neighbour>,
    ) -> Option<About> {
        let members = self.groups.get(bridge)?;
        let neighbour = after.or(before)?;
        let keeps = |it: &&Member| self.rows_of(ip).any(|row| row.port == it.port);
        let keeping = || members.followers.iter().filter(keeps).count();
        Some(About::Neighbour {
            ip,
            mac: neighbour.mac,
            origin: "source",
            former_mac: before.map(|it| it.mac).filter(|mac| *mac != neighbour.mac),
            node: neighbour.node,
            followers: Followers {
                total: members.followers.len(),
                rows: after.map(|it| it.followers).unwrap_or_default(),
                keeping: after.is_none().then(keeping),
            },
        })
    }

    fn rows_of(&self, ip: IpAddr) -> impl Iterator<Item = &BindingRow> {
        self.rows.get(&ip).into_iter().flat_map(BTreeMap::values)
    }
}

/// What the difference is called; `None` where there is nothing to tell.
fn event_of(before: Option<Neighbour>, after: Option<Neighbour>) -> Option<Event> {
    match (before, after) {
        (None, None) => None,
        (None, Some(_)) => Some(Event::Learnt),
        (Some(_), None) => Some(Event::Gone),
        (Some(before), Some(after)) if before.mac != after.mac => Some(Event::Moved),
        (Some(before), Some(after)) if before.followers == after.followers => None,
        (Some(before), Some(after)) if before.timestamp != after.timestamp => {
            Some(Event::Refreshed)
        }
        (Some(_), Some(_)) => Some(Event::Followers),
    }
}
