//! Tests that the mirror converges while other clients insert, update and delete rows.
//!
//! The mirror copies MAC binding rows from one router, the *source*, to the others, its
//! *followers*.

use std::time::{Duration, Instant};

use neighsteer_ovn::mirroring::mirror::TABLE as MAC_BINDING;
use neighsteer_ovsdb::{
    client::Client,
    value::Uuid,
    wire::{condition::Clause, operation::Operation},
};
use neighsteer_tests::{
    mirroring::{SOURCE, follower_port},
    southbound::{self, NEIGHBOUR_MAC, now},
};

use super::{MirrorHarness, delete_binding, follower_rows, update_source_mac};

#[tokio::test]
async fn deleted_follower_rows_are_restored() {
    const FOLLOWERS: usize = 20;
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror.insert_source_bindings(&["10.0.0.1"]).await;
    mirror.converge().await;
    let deletions: Vec<_> = (1..=FOLLOWERS)
        .map(|number| delete_binding(&follower_port(number), "10.0.0.1"))
        .collect();
    mirror.write(&deletions).await;
    let rows = mirror.converge().await;
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.1").len(), FOLLOWERS);
}

#[tokio::test]
async fn deleted_datapath_does_not_block_other_followers() {
    const FOLLOWERS: usize = 30;
    const DELETED_FOLLOWER: usize = 7;
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    // Simulate northd deleting a router's datapath along with its port. The agent has not seen the
    // update yet.
    let deleted_uuid = mirror.datapaths[DELETED_FOLLOWER];
    let delete_datapath = Operation::delete("Datapath_Binding")
        .by_uuid(deleted_uuid)
        .into();
    mirror.write(&[delete_datapath]).await;
    mirror
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
        .await;
    let has_refusals =
        |mirror: &MirrorHarness| mirror.status().counters.errors.missing_reference >= 2;
    mirror
        .run_until("the invalid rows to be rejected", has_refusals)
        .await;

    let deadline = Instant::now() + Duration::from_secs(120);
    let mut rows = mirror.rows().await;
    for ip in ["10.0.0.1", "10.0.0.2"] {
        while follower_rows(&rows, FOLLOWERS, ip).len() < FOLLOWERS - 1 {
            assert!(
                Instant::now() < deadline,
                "the remaining followers did not all get a row for {ip}"
            );
            mirror.run_for(Duration::from_millis(50)).await;
            rows = mirror.rows().await;
        }
    }

    // Once the update arrives, there is nothing left to write.
    let port = follower_port(DELETED_FOLLOWER);
    mirror
        .group
        .followers
        .retain(|follower| *follower.external_port != *port);
    mirror.apply_group_changes();
    mirror.converge().await;
}

#[tokio::test]
async fn concurrent_inserts_are_tolerated() {
    const FOLLOWERS: usize = 10;
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    // Another client inserts the same rows concurrently, half of them with a wrong MAC.
    let writer = mirror.client.clone();
    let datapaths = mirror.datapaths.clone();
    let race = tokio::spawn(async move {
        for (number, datapath) in datapaths.iter().enumerate().skip(1) {
            for ip in ["10.0.0.1", "10.0.0.2"] {
                let mac = if number % 2 == 0 {
                    NEIGHBOUR_MAC
                } else {
                    "02:00:00:00:00:66"
                };
                let insert = insert_row(&follower_port(number), *datapath, ip, mac, now());
                // The server rejects whichever insert loses the race, so ignore errors.
                let _ = writer.transact(&[insert]).await;
            }
        }
    });
    mirror
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
        .await;
    mirror.converge().await;
    race.await.unwrap();
    mirror.converge().await;
}

fn insert_row(port: &str, datapath: Uuid, ip: &str, mac: &str, timestamp: i64) -> Operation {
    Operation::insert(MAC_BINDING)
        .set("logical_port", port)
        .set("datapath", datapath)
        .set("ip", ip)
        .set("mac", mac)
        .set("timestamp", timestamp)
        .into()
}

/// Returns a random operation on a row belonging to the source, a follower or an unrelated router.
fn random_operation(random: &mut fastrand::Rng, datapaths: &[Uuid]) -> Operation {
    // Half of the operations target the source, which is member 0.
    let any_member = random.usize(..datapaths.len());
    let member = if random.bool() { 0 } else { any_member };
    // One in twenty targets an unrelated router.
    let port = if random.u8(..20) == 0 {
        "rtoe-GR_elsewhere".to_owned()
    } else if member == 0 {
        SOURCE.to_owned()
    } else {
        follower_port(member)
    };
    let ip = match random.u8(..12) {
        // Two spellings of the same address.
        10 => "fd00::1".to_owned(),
        11 => "FD00:0:0::1".to_owned(),
        number => format!("10.0.0.{number}"),
    };
    let mac = format!("02:00:00:00:00:{:02X}", random.u8(1..5));
    let timestamp = now() - random.i64(0..100_000);
    let update = Operation::update(MAC_BINDING)
        .filter(Clause::equal("logical_port", &*port))
        .filter(Clause::equal("ip", &*ip));
    match random.u8(..6) {
        0 | 1 => insert_row(&port, datapaths[member], &ip, &mac, timestamp),
        2 => update.set("mac", mac).set("timestamp", timestamp).into(),
        3 => update.set("timestamp", timestamp).into(),
        4 => update.set("mac", "no MAC at all").into(),
        _ => delete_binding(&port, &ip),
    }
}

/// Sends random operations and returns how many the server rejected.
async fn run_random_operations(
    client: Client,
    datapaths: Vec<Uuid>,
    operations: usize,
    seed: u64,
) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut refused = 0;
    for _ in 0..operations {
        let operation = random_operation(&mut random, &datapaths);
        if client.transact(&[operation]).await.is_err() {
            refused += 1;
        }
    }
    refused
}

#[tokio::test]
async fn mirror_converges_after_random_concurrent_writes() {
    const OPERATIONS: usize = 10_000;
    const FOLLOWERS: usize = 20;
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    let seed = neighsteer_tests::seed::seed();
    // The mirror must never touch this row, which belongs to a router outside the group.
    let foreign_timestamp = 1;
    let foreign_row = insert_row(
        "rtoe-GR_away",
        mirror.datapaths[0],
        "10.9.9.9",
        NEIGHBOUR_MAC,
        foreign_timestamp,
    );
    mirror.write(&[foreign_row]).await;
    let client = southbound::writer(mirror.server.remote()).await.unwrap();
    let other_client = tokio::spawn(run_random_operations(
        client,
        mirror.datapaths.clone(),
        OPERATIONS,
        seed,
    ));

    while !other_client.is_finished() {
        mirror.run_for(Duration::from_millis(20)).await;
    }
    println!(
        "{} of {OPERATIONS} operations were rejected",
        other_client.await.unwrap()
    );
    // Source rows with a malformed MAC are never mirrored, so remove them before checking.
    let rows = mirror.rows().await;
    let delete_malformed: Vec<_> = rows
        .iter()
        .filter(|row| &*row.port == SOURCE && row.mac.is_none())
        .map(|row| Operation::delete(MAC_BINDING).by_uuid(row.uuid).into())
        .collect();
    if !delete_malformed.is_empty() {
        mirror.write(&delete_malformed).await;
    }

    // Each spelling of an address has its own source row, and the newer one wins. Remove the
    // duplicates before checking.
    mirror.write(&[delete_binding(SOURCE, "FD00:0:0::1")]).await;
    let delete_duplicates: Vec<_> = (1..=FOLLOWERS)
        .map(|number| delete_binding(&follower_port(number), "FD00:0:0::1"))
        .collect();
    mirror.write(&delete_duplicates).await;
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:77")])
        .await;
    let rows = mirror.converge().await;
    let foreign_row = rows
        .iter()
        .find(|row| &*row.port == "rtoe-GR_away")
        .unwrap();
    assert_eq!(foreign_row.timestamp, foreign_timestamp);
    println!("{:?}", mirror.status().counters);
}
