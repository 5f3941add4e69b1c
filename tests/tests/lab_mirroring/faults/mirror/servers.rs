//! Tests that the mirror recovers when the southbound server crashes, hangs or converts its schema.

use std::{process::Command, time::Duration};

use neighsteer_ovsdb::wire::operation::Operation;
use neighsteer_tests::{
    database::DatabaseServer,
    mirroring::{SOURCE, follower_port},
    southbound,
};

use super::{MirrorHarness, delete_binding, follower_rows, update_source_mac};

const FOLLOWERS: usize = 50;

#[tokio::test]
async fn only_missing_rows_are_written_after_server_crash() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    for round in 0..5 {
        let ips: Vec<String> = (0..20).map(|ip| format!("10.0.{round}.{ip}")).collect();
        let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
        mirror.insert_source_bindings(&ips).await;
        // Kill the server at a different point of the burst in each round.
        mirror.run_for(Duration::from_millis(7 * round)).await;
        mirror.server.kill().unwrap();
        let disconnects_before = mirror.disconnects;
        mirror
            .run_until("the connection to drop", |mirror| {
                mirror.disconnects > disconnects_before
            })
            .await;
        mirror.restart_server().await;
        let rows = mirror.converge().await;
        let expected = (round as usize + 1) * 20 * FOLLOWERS;
        let mirrored = rows.iter().filter(|row| &*row.port != SOURCE).count();
        assert_eq!(mirrored, expected);
    }

    // Crash once more, this time with no rows missing.
    let written = mirror.status().counters.writes.total();
    let before = mirror.rows().await;
    mirror.server.kill().unwrap();
    mirror
        .run_until("the connection to drop", |mirror| !mirror.status().synced)
        .await;
    mirror.restart_server().await;
    let after = mirror.converge().await;
    assert_eq!(
        mirror.status().counters.writes.total(),
        written,
        "correct rows must not be rewritten"
    );
    assert_eq!(before.len(), after.len());
}

#[tokio::test]
async fn latest_state_is_written_after_server_hang() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
        .await;
    mirror.converge().await;
    // The mirror may or may not receive this change before the server hangs.
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:11")])
        .await;
    mirror.server.pause().unwrap();
    let disconnects_before = mirror.disconnects;
    mirror
        .run_until("the inactivity probe to time out", |mirror| {
            mirror.disconnects > disconnects_before
        })
        .await;
    mirror.server.resume().unwrap();
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:12")])
        .await;
    mirror
        .confirm_source_mac("10.0.0.1", "02:00:00:00:00:12")
        .await;
    let rows = mirror.converge().await;
    for row in follower_rows(&rows, FOLLOWERS, "10.0.0.1") {
        assert_eq!(row.mac.unwrap().to_string(), "02:00:00:00:00:12");
    }
}

#[tokio::test]
async fn stale_writes_do_not_undo_changes_after_reconnect() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror
        .insert_source_bindings(&["10.0.0.1", "10.0.0.2"])
        .await;
    mirror.converge().await;
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:21")])
        .await;
    mirror.server.kill().unwrap();
    mirror
        .run_until("the connection to drop", |mirror| mirror.disconnects > 0)
        .await;
    // Before the mirror runs again, the source's MAC changes and a follower's row is deleted.
    mirror.restart_server().await;
    let deletion = delete_binding(&follower_port(3), "10.0.0.2");
    mirror
        .write(&[update_source_mac("10.0.0.1", "02:00:00:00:00:22"), deletion])
        .await;
    mirror
        .confirm_source_mac("10.0.0.1", "02:00:00:00:00:22")
        .await;
    let rows = mirror.converge().await;
    for row in follower_rows(&rows, FOLLOWERS, "10.0.0.1") {
        assert_eq!(row.mac.unwrap().to_string(), "02:00:00:00:00:22");
    }
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.2").len(), FOLLOWERS);
}

#[tokio::test]
async fn mirror_survives_schema_conversion() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    mirror.insert_source_bindings(&["10.0.0.1"]).await;
    mirror.converge().await;

    // Convert the running database to a newer schema with one more column.
    let schema = std::fs::read_to_string(DatabaseServer::SOUTHBOUND).unwrap();
    let mut schema: serde_json::Value = serde_json::from_str(&schema).unwrap();
    schema["version"] = "99.0.0".into();
    schema.as_object_mut().unwrap().remove("cksum");
    let columns = &mut schema["tables"]["MAC_Binding"]["columns"];
    columns["note"] = serde_json::json!({"type": "string"});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), schema.to_string()).unwrap();
    let output = Command::new("ovsdb-client")
        .arg("convert")
        .arg(format!("unix:{}", mirror.server.socket().display()))
        .arg(file.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let is_disconnected = |mirror: &MirrorHarness| mirror.disconnects > 0;
    mirror
        .run_until("the monitor to be cancelled", is_disconnected)
        .await;
    mirror.client = southbound::writer(mirror.server.remote()).await.unwrap();
    mirror.insert_source_bindings(&["10.0.0.2"]).await;
    let rows = mirror.converge().await;
    assert_eq!(follower_rows(&rows, FOLLOWERS, "10.0.0.2").len(), FOLLOWERS);
}

#[tokio::test]
async fn follower_added_during_outage_is_populated_after_restart() {
    let mut mirror = MirrorHarness::start(FOLLOWERS).await;
    let ips: Vec<String> = (0..30).map(|ip| format!("10.0.0.{ip}")).collect();
    let ips: Vec<&str> = ips.iter().map(String::as_str).collect();
    mirror.insert_source_bindings(&ips).await;
    mirror.converge().await;

    // Remove the last follower and its rows, so that it can rejoin as a new one.
    let followers = mirror.group.followers.clone();
    let deletions: Vec<Operation> = ips
        .iter()
        .map(|ip| delete_binding(&follower_port(FOLLOWERS), ip))
        .collect();
    mirror.group.followers.pop();
    mirror.apply_group_changes();
    mirror.converge().await;
    mirror.write(&deletions).await;
    mirror.server.kill().unwrap();
    mirror
        .run_until("the connection to drop", |mirror| mirror.disconnects > 0)
        .await;

    mirror.group.followers = followers;
    mirror.apply_group_changes();
    mirror.run_for(Duration::from_millis(200)).await;
    mirror.restart_server().await;
    let rows = mirror.converge().await;
    for ip in ips {
        assert_eq!(follower_rows(&rows, FOLLOWERS, ip).len(), FOLLOWERS);
    }
}
