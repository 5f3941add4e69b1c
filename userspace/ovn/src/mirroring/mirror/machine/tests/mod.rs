//! Test harness that drives the mirror one event at a time, with a fake clock and a simulated
//! server.

mod aging;
mod bridges;
mod claims;
mod learning;
mod members;
mod neighbours;
mod requests;
mod transactions;
mod used_copies;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use super::*;
use crate::{
    fixtures::everywhere,
    ids::Mac,
    mirroring::{
        mirror::{
            Batch, BindingRow, GroupMembers, MacEvent, Member, MirrorTo, Recipients, RowWrite,
            Skip, Stray,
        },
        writer::{Failure, FailureKind},
    },
    model::topology::AgeThreshold,
    ovsdb::Uuid,
};

const START_WALL_MS: i64 = 1_700_000_000_000;
const MAC_A: Mac = Mac([2, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([2, 0, 0, 0, 0, 0xb]);

fn uuid(number: u128) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number))
}

fn member(port: &str, seconds: Option<&str>) -> Member {
    Member {
        port: port.into(),
        datapath: datapath(port),
        age: age(seconds),
    }
}

fn age(seconds: Option<&str>) -> AgeThreshold {
    let option = seconds.map(Arc::from);
    AgeThreshold::from_option(option.as_ref())
}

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

/// A mirror together with a fake clock and the simulated server's rows.
struct Harness {
    mirror: Mirror,
    now: Now,
    rows: Vec<BindingRow>,
    next_uuid: u128,
}

impl Harness {
    fn new(members: GroupMembers) -> Self {
        let mut harness = Self {
            mirror: Mirror::new(Settings::default()),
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
        harness.mirror.synced(harness.now);
        harness
    }

    /// A mirror with `--mirror auto`.
    fn auto(members: GroupMembers, neighbours: Option<usize>) -> Self {
        let mut harness = Self::synced(members);
        harness.mirror.settings.neighbours = neighbours;
        harness.mirror.set_mode(Mode {
            setting: MirrorTo::Auto,
            ovn_version: None,
            has_packet_ins: true,
            drops_requests: false,
        });
        harness
    }

    fn advance(&mut self, ms: u64) {
        self.now.at = self.now.at.after(ms);
        self.now.wall_ms += i64::try_from(ms).unwrap();
    }

    fn put(&mut self, port: &str, ip: &str, mac: Option<Mac>, timestamp: i64) -> Uuid {
        let existing = self
            .rows
            .iter()
            .position(|row| &*row.port == port && &*row.ip_text == ip);
        let row = BindingRow {
            uuid: existing.map_or(uuid(self.next_uuid << 96), |index| self.rows[index].uuid),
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
        row.uuid
    }

    /// Writes a router's row with the current time, as OVN does when it learns a neighbour.
    fn learn(&mut self, port: &str, ip: &str, mac: Mac) -> Uuid {
        self.put(port, ip, Some(mac), self.now.wall_ms)
    }

    fn delete(&mut self, port: &str, ip: &str) {
        let index = self.find(port, ip).unwrap();
        let row = self.rows.remove(index);
        self.mirror.remove(row.uuid, self.now);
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
        self.mirror.take_batch(self.now)
    }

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
                    self.put(&port.clone(), &ip.clone(), Some(*mac), *timestamp);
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
                    self.put(&port, &ip, mac, *timestamp);
                }
            }
        }
        self.mirror.committed(batch.id, &[], self.now);
    }

    /// Commits all pending transactions. Returns the number of written rows by reason.
    fn settle(&mut self) -> Vec<(Reason, usize)> {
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
                .unwrap_or_else(|| panic!("{follower} lacks {ip}"));
            assert_eq!(row.mac, source_binding.mac, "{follower}");
            assert!(row.timestamp >= source_binding.timestamp, "{follower}");
        }
    }
}
