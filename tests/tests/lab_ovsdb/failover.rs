//! Tests client failover when the leader of a three-server cluster crashes, steps down or hangs.

use std::time::Duration;

use neighsteer_ovsdb::{
    error::{SessionError, UnfitServer},
    options::Options,
    remote::Remote,
    snapshot::Snapshot,
    wire::monitor::MonitorRequest,
};
use neighsteer_tests::{cluster::Cluster, database::DatabaseServer};

use crate::{
    peer::{Peer, mac_binding_request},
    writer::{self, Writer},
};

const CLUSTER_SIZE: usize = 3;

fn start_cluster() -> Cluster {
    Cluster::start(DatabaseServer::SOUTHBOUND, "OVN_Southbound", CLUSTER_SIZE).unwrap()
}

/// The cluster members that the client may use.
#[derive(Clone, Copy, PartialEq)]
enum Members {
    LeaderOnly,
    Any,
}

fn options(remotes: Vec<Remote>, members: Members) -> Options {
    let leader_only = members == Members::LeaderOnly;
    Options {
        leader_only,
        dedicated_writer: leader_only,
        probe_interval: Some(Duration::from_secs(1)),
        ..Options::new(
            remotes,
            "OVN_Southbound",
            MonitorRequest::new().table(mac_binding_request()),
        )
    }
}

fn is_not_leader(error: &SessionError) -> bool {
    matches!(error, SessionError::Unfit(UnfitServer::NotLeader { .. }))
}

#[tokio::test]
async fn client_fails_over_when_leader_is_killed() {
    for members in [Members::LeaderOnly, Members::Any] {
        let mut cluster = start_cluster();
        let mut peer = Peer::connect_and_sync(options(cluster.remotes(), members)).await;
        let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
        writer.wait_for_commits().await;
        let old_leader = cluster.leader().unwrap();
        cluster.members[old_leader].kill().unwrap();
        writer.wait_for_commits().await;
        // Restart the old leader, which rejoins the cluster as a follower.
        cluster.members[old_leader].start_again().unwrap();
        cluster
            .wait_for_status(old_leader, |status| status.contains("Role: follower"))
            .unwrap();
        writer.wait_for_commits().await;
        let outcomes = writer.stop().await;
        writer::assert_consistent(
            &mut peer,
            &outcomes,
            options(cluster.remotes(), Members::LeaderOnly),
        )
        .await;
        if members == Members::LeaderOnly {
            assert!(peer.sync_count > 1);
        }
    }
}

#[tokio::test]
async fn client_follows_leadership_transfer() {
    let cluster = start_cluster();
    let mut peer = Peer::connect_and_sync(options(cluster.remotes(), Members::LeaderOnly)).await;
    let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
    for _ in 0..3 {
        writer.wait_for_commits().await;
        peer.errors.clear();
        let (old_leader, new_leader) = cluster.transfer_leadership().unwrap();
        assert_ne!(old_leader, new_leader);
        let syncs_before = peer.sync_count;
        peer.wait_until(|peer| peer.sync_count > syncs_before).await;
        // The old leader is still running, so it is the client that must close the connection.
        assert!(
            peer.errors.iter().any(|error| is_not_leader(error)),
            "{:?}",
            peer.errors
        );
    }
    writer.wait_for_commits().await;
    let outcomes = writer.stop().await;
    writer::assert_consistent(
        &mut peer,
        &outcomes,
        options(cluster.remotes(), Members::LeaderOnly),
    )
    .await;
}

#[tokio::test]
async fn client_ignores_leader_change_unless_leader_only() {
    let cluster = start_cluster();
    let follower = cluster.follower().unwrap();
    let remotes = vec![cluster.members[follower].remote()];
    let mut peer = Peer::connect_and_sync(options(remotes.clone(), Members::Any)).await;
    let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
    writer.wait_for_commits().await;
    cluster.transfer_leadership().unwrap();
    writer.wait_for_commits().await;
    let outcomes = writer.stop().await;
    writer::assert_consistent(&mut peer, &outcomes, options(remotes, Members::Any)).await;
    assert_eq!(peer.sync_count, 1, "{:?}", peer.errors);
}

#[tokio::test]
async fn client_waits_for_sole_remote_to_become_leader() {
    let mut cluster = start_cluster();
    let follower = cluster.follower().unwrap();
    let remote = cluster.members[follower].remote();
    let mut peer = Peer::connect(options(vec![remote.clone()], Members::LeaderOnly));
    peer.wait_until(|peer| peer.errors.len() >= 3).await;

    for error in &peer.errors {
        assert!(is_not_leader(error), "{error:?}");
        assert!(
            error.to_string().starts_with(&remote.to_string()),
            "{error}"
        );
    }

    // A one-off snapshot does not need the leader.
    let request = MonitorRequest::new().table(mac_binding_request());
    Snapshot::fetch(
        &[remote],
        "OVN_Southbound",
        request,
        Duration::from_secs(20),
    )
    .await
    .unwrap();
    cluster.make_leader(follower).unwrap();
    peer.wait_until(|peer| peer.sync_count == 1).await;
    peer.insert_datapath().await;
}

#[tokio::test]
async fn member_is_not_used_until_quorum_is_restored() {
    let mut cluster = start_cluster();
    let follower = cluster.follower().unwrap();
    let remotes = vec![cluster.members[follower].remote()];
    let mut peer = Peer::connect_and_sync(options(remotes.clone(), Members::Any)).await;
    let datapath = peer.insert_datapath().await;

    // Without a majority, the member can neither commit nor receive updates.
    for (member, server) in cluster.members.iter_mut().enumerate() {
        if member != follower {
            server.kill().unwrap();
        }
    }

    peer.wait_until(|peer| {
        peer.errors.iter().any(|error| {
            matches!(
                **error,
                SessionError::Unfit(UnfitServer::Disconnected { .. })
            )
        })
    })
    .await;

    for (member, server) in cluster.members.iter_mut().enumerate() {
        if member != follower {
            server.start_again().unwrap();
        }
    }

    peer.wait_until(|peer| peer.sync_count == 2).await;
    let mut writer = Writer::start(peer.client.clone(), datapath);
    writer.wait_for_commits().await;
    let outcomes = writer.stop().await;
    writer::assert_consistent(&mut peer, &outcomes, options(remotes, Members::Any)).await;
}

#[tokio::test]
async fn client_fails_over_when_leader_hangs() {
    let cluster = start_cluster();
    let mut peer = Peer::connect_and_sync(options(cluster.remotes(), Members::LeaderOnly)).await;
    let mut writer = Writer::start(peer.client.clone(), peer.insert_datapath().await);
    writer.wait_for_commits().await;
    let leader = cluster.leader().unwrap();
    cluster.members[leader].pause().unwrap();
    peer.wait_until(|peer| {
        peer.errors
            .iter()
            .any(|error| matches!(**error, SessionError::Silent { .. }))
    })
    .await;
    writer.wait_for_commits().await;
    cluster.members[leader].resume().unwrap();
    writer.wait_for_commits().await;
    let outcomes = writer.stop().await;
    writer::assert_consistent(
        &mut peer,
        &outcomes,
        options(cluster.remotes(), Members::LeaderOnly),
    )
    .await;
}
