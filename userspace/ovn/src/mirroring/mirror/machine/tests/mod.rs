//! Test harness that drives the mirror one event at a time, with a fake clock and a simulated
//! server.
//!
//! Tests usually name the source `src` and the followers `a`, `b` and so on. Rows expire after
//! 300 s and may be refreshed after a cooldown of 150 s.

mod aging;
mod bridges;
mod bursts;
mod claims;
mod learning;
mod members;
mod neighbours;
mod requests;
mod transactions;
mod undecided;
mod used_copies;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::*;
use crate::{
    fixtures::everywhere,
    mirroring::{
        mirror::{Batch, BindingRow, GroupMembers, Member, MirrorTo, Recipients, RowWrite, Skip},
        writer::{Failure, FailureKind},
    },
    model::topology::{AgeThreshold, OnLink},
    neighbours::{Event, NeighbourTable, Stray, Update},
};

const START_WALL_MS: i64 = 1_700_000_000_000;
/// How often OVN refreshes a row that is in use.
const OVN_REFRESH_MS: u64 = 56_000;
/// Slightly longer than the 150 s cooldown.
const PAST_COOLDOWN_MS: u64 = 160_000;
/// How long the mirror coalesces source refreshes.
const COALESCE_MS: u64 = 100;
/// Long enough for the mirror to reinsert a deleted row for the first time.
const REINSERT_WAIT_MS: u64 = 200;
const MAC_A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

fn uuid(number: u128) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number))
}

fn member(port: &str, age_threshold_secs: Option<&str>) -> Member {
    Member {
        port: port.into(),
        datapath: datapath(port),
        age: age_threshold(age_threshold_secs),
    }
}

fn age_threshold(age_threshold_secs: Option<&str>) -> AgeThreshold {
    let option = age_threshold_secs.map(Arc::from);
    AgeThreshold::from_option(option.as_ref())
}

/// Derives a datapath UUID from the port name. The shift keeps it apart from small row numbers.
fn datapath(port: &str) -> Uuid {
    uuid(port.bytes().map(u128::from).sum::<u128>() << 64)
}

fn members(source: &str, followers: &[&str]) -> GroupMembers {
    GroupMembers {
        source: Some(member(source, Some("300"))),
        followers: followers
            .iter()
            .map(|port| member(port, Some("300")))
            .collect(),
        on_link: everywhere(),
        ..GroupMembers::default()
    }
}

/// A group in the shipped mode, which copies only next hops to all followers. The addresses that
/// most tests use are next hops here.
fn members_in_auto_mode(source: &str, followers: &[&str]) -> GroupMembers {
    let next_hops = ["192.0.2.1", "192.0.2.2", "fd00::1", "fd00::3", "fe80::1"];
    let next_hops = next_hops.map(|ip| ip.parse().unwrap());
    GroupMembers {
        recipients: Recipients::Askers,
        on_link: Arc::new(OnLink::new(everywhere().networks(), next_hops)),
        ..members(source, followers)
    }
}

type BuildGroup = fn(&str, &[&str]) -> GroupMembers;
/// For rules that hold in the shipped mode as well as with copies of every neighbour.
const BOTH_MODES: [BuildGroup; 2] = [members_in_auto_mode, members];

/// Builds a group with the source `src` and the followers `f0`, `f1` and so on.
fn group_with_followers(count: usize) -> GroupMembers {
    let names: Vec<String> = (0..count).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    members("src", &followers)
}

/// A mirror together with a fake clock and the simulated server's rows.
struct Harness {
    mirror: Mirror,
    /// The table whose decisions the mirror follows.
    neighbours: NeighbourTable,
    /// The probes that the table is waiting for, since the last `take_probes`.
    probes: Vec<(IpAddr, Mac)>,
    now: Now,
    rows: Vec<BindingRow>,
    next_uuid: u128,
}

impl Harness {
    fn new(members: GroupMembers) -> Self {
        let mut harness = Self {
            mirror: Mirror::new(Settings::default()),
            neighbours: NeighbourTable::default(),
            probes: Vec::new(),
            now: Now {
                at: Millis(1_000),
                wall_ms: START_WALL_MS,
            },
            rows: Vec::new(),
            next_uuid: 1,
        };
        harness.mirror.set_group(members, harness.now);
        harness
    }

    fn synced(members: GroupMembers) -> Self {
        let mut harness = Self::new(members);
        harness.mirror.on_synced(harness.now);
        harness
    }

    /// A mirror with `--mirror auto`.
    fn in_auto_mode(members: GroupMembers, neighbour_limit: Option<usize>) -> Self {
        let mut harness = Self::synced(members);
        harness.mirror.settings.neighbours = neighbour_limit;
        harness.mirror.set_mode(Mode {
            setting: MirrorTo::Auto,
            ovn_version: None,
            has_packet_ins: true,
        });
        harness
    }

    fn advance_ms(&mut self, ms: u64) {
        self.now.at = self.now.at.after(ms);
        self.now.wall_ms += i64::try_from(ms).unwrap();
    }

    /// Inserts or updates a row on the server and reports it to the mirror.
    fn put_row(&mut self, port: &str, ip: &str, mac: Option<Mac>, timestamp: i64) -> Uuid {
        let existing = self
            .rows
            .iter()
            .position(|row| &*row.port == port && &*row.ip_text == ip);
        // The shift keeps row UUIDs apart from datapath UUIDs.
        let new_uuid = uuid(self.next_uuid << 96);
        let row = BindingRow {
            uuid: existing.map_or(new_uuid, |index| self.rows[index].uuid),
            port: port.into(),
            datapath: datapath(port),
            ip: ip.parse().unwrap(),
            ip_text: ip.into(),
            mac,
            timestamp,
        };
        match existing {
            Some(index) => self.rows[index] = row.clone(),
            None => {
                self.next_uuid += 1;
                self.rows.push(row.clone());
            }
        }
        self.mirror.upsert(&row, self.now);
        self.follow_table();
        row.uuid
    }

    /// Writes a router's row with the current time, as OVN does when it learns a neighbour.
    fn learn(&mut self, port: &str, ip: &str, mac: Mac) -> Uuid {
        self.put_row(port, ip, Some(mac), self.now.wall_ms)
    }

    /// Reports a router's broadcast ARP request or multicast NS.
    fn request(&mut self, port: &str, ip: &str) -> Option<Mac> {
        let is_probe = false;
        self.mirror
            .request(port, ip.parse().unwrap(), is_probe, self.now)
    }

    fn delete(&mut self, port: &str, ip: &str) {
        let index = self.find(port, ip).unwrap();
        let row = self.rows.remove(index);
        self.mirror.remove(row.uuid, self.now);
        self.follow_table();
    }

    /// Passes changed rows to the neighbour table, runs its timers and applies its updates.
    fn follow_table(&mut self) {
        for (ip, event) in self.mirror.take_source_events() {
            self.neighbours
                .on_event(ip, event, &self.mirror, self.now.at);
        }
        self.neighbours.poll(&self.mirror, self.now.at);
        for update in self.neighbours.take_updates() {
            match update {
                Update::Decided(ip, decision) => self.mirror.follow(ip, decision, self.now),
                Update::Probe(probe) => self.probes.push(probe.target),
                Update::Cancel(target) => self.probes.retain(|probed| *probed != target),
                _ => {}
            }
        }
    }

    fn find(&self, port: &str, ip: &str) -> Option<usize> {
        let ip: IpAddr = ip.parse().unwrap();
        self.rows
            .iter()
            .position(|row| &*row.port == port && row.ip == ip)
    }

    fn row(&self, port: &str, ip: &str) -> Option<&BindingRow> {
        self.find(port, ip).map(|index| &self.rows[index])
    }

    fn take_batch(&mut self) -> Option<Batch> {
        self.follow_table();
        self.mirror.take_batch(self.now)
    }

    /// Applies a transaction, reporting first the changed rows and then the commit.
    fn commit(&mut self, batch: &Batch) {
        for operation in &batch.operations {
            match &operation.write {
                RowWrite::Insert {
                    ip, mac, timestamp, ..
                } => {
                    let port = &operation.port;
                    assert!(
                        self.row(port, ip).is_none(),
                        "duplicate insert for {port} {ip}"
                    );
                    self.put_row(&port.clone(), &ip.clone(), Some(*mac), *timestamp);
                }
                RowWrite::Update {
                    uuid,
                    mac,
                    timestamp,
                } => {
                    let row = self.rows.iter().find(|row| row.uuid == *uuid).unwrap();
                    let port = row.port.clone();
                    let ip = row.ip_text.clone();
                    let mac = mac.or(row.mac);
                    self.put_row(&port, &ip, mac, *timestamp);
                }
            }
        }
        let missed_operations = [];
        self.mirror
            .on_commit(batch.id, &missed_operations, self.now);
    }

    /// Commits all pending transactions. Returns the number of written rows by reason.
    fn commit_all(&mut self) -> Vec<(Reason, usize)> {
        let mut written = BTreeMap::new();
        while let Some(batch) = self.take_batch() {
            for operation in &batch.operations {
                *written.entry(operation.reason).or_insert(0) += 1;
            }
            self.commit(&batch);
        }
        written.into_iter().collect()
    }

    fn assert_mirrored(&self, ip: &str, source: &str, followers: &[&str]) {
        let source_binding = self.row(source, ip).unwrap();
        for follower in followers {
            let row = self
                .row(follower, ip)
                .unwrap_or_else(|| panic!("{follower} has no row for {ip}"));
            assert_eq!(row.mac, source_binding.mac, "{follower}");
            assert!(row.timestamp >= source_binding.timestamp, "{follower}");
        }
    }
}
