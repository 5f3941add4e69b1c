//! Tests that mirroring survives leader changes in a three-server southbound cluster.

use std::time::Duration;

use neighsteer_tests::{cluster::Cluster, database::DatabaseServer};

use super::{Mirror, MirrorHarness, follower_rows, update_source_mac};
use crate::faults::on_server::start_cluster;

const FOLLOWERS: usize = 50;

async fn start() -> MirrorHarness<Cluster> {
    let (cluster, remotes) = start_cluster::<Mirror>(DatabaseServer::SOUTHBOUND);
    MirrorHarness::with_server(cluster, remotes, FOLLOWERS).await
}

async fn learn_twenty_neighbours(mirror: &MirrorHarness<Cluster>, round: u8) {
    let ips: Vec<String> = (0..20).map(|ip| format!("10.0.{round}.{ip}")).collect();
    let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
    mirror.insert_source_bindings(&ips).await;
}

/// Asserts that every neighbour learned in the first `rounds` rounds is mirrored to all followers.
async fn assert_all_mirrored(mirror: &mut MirrorHarness<Cluster>, rounds: u8) {
    let rows = mirror.converge().await;
    for round in 0..rounds {
        for ip in 0..20 {
            let ip = format!("10.0.{round}.{ip}");
            assert_eq!(
                follower_rows(&rows, FOLLOWERS, &ip).len(),
                FOLLOWERS,
                "{ip}"
            );
        }
    }
}

#[tokio::test]
async fn writes_resume_after_leader_is_killed() {
    let mut mirror = start().await;
    learn_twenty_neighbours(&mirror, 0).await;
    mirror.run_for(Duration::from_millis(10)).await;
    let leader = mirror.server.leader().unwrap();
    mirror.server.members[leader].kill().unwrap();
    mirror
        .run_until("lost connection", |mirror| mirror.disconnects > 0)
        .await;
    mirror.reconnect_to_leader().await;
    learn_twenty_neighbours(&mirror, 1).await;
    mirror
        .write(&[update_source_mac("10.0.0.3", "02:00:00:00:00:33")])
        .await;
    mirror
        .run_until("connection to the next leader", |mirror| {
            mirror.status().synced
        })
        .await;
    mirror
        .confirm_source_mac("10.0.0.3", "02:00:00:00:00:33")
        .await;
    assert_all_mirrored(&mut mirror, 2).await;
}

#[tokio::test]
async fn leadership_transfer_does_not_lose_or_duplicate_rows() {
    let mut mirror = start().await;
    for round in 0..3 {
        learn_twenty_neighbours(&mirror, round).await;
        mirror.run_for(Duration::from_millis(5)).await;
        let disconnects_before = mirror.disconnects;
        mirror.server.transfer_leadership().unwrap();
        mirror
            .run_until("lost connection", |mirror| {
                mirror.disconnects > disconnects_before
            })
            .await;
        mirror.reconnect_to_leader().await;
        mirror
            .run_until("connection to the next leader", |mirror| {
                mirror.status().synced
            })
            .await;
        assert_all_mirrored(&mut mirror, round + 1).await;
    }
}
