//! Tests for the `_Server` health check on standalone, clustered and relay servers.

use super::*;

const SCHEMA: &str = r#"{"name":"_Server","version":"1.2.0","tables":{"Database":{"columns":{
    "name":{"type":"string"},
    "model":{"type":"string"},
    "connected":{"type":"boolean"},
    "leader":{"type":"boolean"},
    "cid":{"type":{"key":"uuid","min":0,"max":1}},
    "index":{"type":{"key":"integer","min":0,"max":1}}}}}}"#;
const CLUSTER: &str = "550e8400-e29b-41d4-a716-446655440000";
const OTHER_CLUSTER: &str = "550e8400-e29b-41d4-a716-446655440001";
const ROW: &str = "11111111-1111-4111-8111-111111111111";
const NIL: &str = "00000000-0000-0000-0000-000000000000";

fn health(leader_only: bool, newest: LogPosition) -> ServerHealth {
    let remote = "tcp:10.0.0.1:6642".parse().unwrap();
    let options = Options {
        leader_only,
        ..Options::new(Vec::new(), "D", MonitorRequest::new())
    };
    ServerHealth::new(SCHEMA.as_bytes(), &remote, &options, Some(newest)).unwrap()
}

fn leader_only_health(newest: LogPosition) -> ServerHealth {
    health(true, newest)
}

fn any_member_health(newest: LogPosition) -> ServerHealth {
    health(false, newest)
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Leader,
    Follower,
}

/// Builds the `Database` row of a connected cluster member at log position `index`.
fn member_row(role: Role, cluster: &str, index: i64) -> String {
    let leader = role == Role::Leader;
    format!(
        r#"{{"name":"D","model":"clustered","connected":true,"leader":{leader},"cid":["uuid","{cluster}"],"index":{index}}}"#
    )
}

/// Builds a monitor reply whose only row has these `columns`.
fn reply(columns: &str) -> String {
    format!(r#"[false,"{NIL}",{{"Database":{{"{ROW}":{{"initial":{columns}}}}}}}]"#)
}

/// Builds a monitor update that modifies these `columns`.
fn update(columns: &str) -> String {
    format!(r#"["server","{NIL}",{{"Database":{{"{ROW}":{{"modify":{columns}}}}}}}]"#)
}

#[track_caller]
fn expect_unfit(result: Result<(), SessionError>) -> UnfitServer {
    match result {
        Err(SessionError::Unfit(unfit)) => unfit,
        other => panic!("expected the server to be rejected as unhealthy, got {other:?}"),
    }
}

#[test]
fn standalone_server_is_always_accepted() {
    let mut health = leader_only_health(LogPosition::default());
    let row = r#"{"name":"D","model":"standalone","connected":false,"leader":false}"#;
    health.apply_reply(reply(row).as_bytes()).unwrap();
}

#[test]
fn unlisted_database_does_not_fail_health_check() {
    let mut health = leader_only_health(LogPosition::default());
    let empty_reply = format!(r#"[false,"{NIL}",{{}}]"#);
    health.apply_reply(empty_reply.as_bytes()).unwrap();
}

#[test]
fn follower_is_accepted_unless_leader_only() {
    let row = reply(&member_row(Role::Follower, CLUSTER, 7));
    let newest = LogPosition::default();
    any_member_health(newest)
        .apply_reply(row.as_bytes())
        .unwrap();
    let reason = expect_unfit(leader_only_health(newest).apply_reply(row.as_bytes()));
    assert_eq!(
        reason.to_string(),
        "tcp:10.0.0.1:6642 is not the cluster leader for database D, but the leader is required"
    );
}

#[test]
fn losing_leadership_or_cluster_fails_health_check() {
    for (change, expected) in [
        (r#"{"leader":false}"#, "is not the cluster leader"),
        (r#"{"connected":false}"#, "is disconnected from the cluster"),
    ] {
        let mut health = leader_only_health(LogPosition::default());
        let row = member_row(Role::Leader, CLUSTER, 7);
        health.apply_reply(reply(&row).as_bytes()).unwrap();
        health
            .apply_update(update(r#"{"index":8}"#).as_bytes())
            .unwrap();
        let error = expect_unfit(health.apply_update(update(change).as_bytes())).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn disconnected_relay_is_rejected() {
    let mut health = any_member_health(LogPosition::default());
    let row = r#"{"name":"D","model":"relay","connected":false,"leader":true}"#;
    let reason = expect_unfit(health.apply_reply(reply(row).as_bytes()));
    assert!(reason.to_string().contains("relay source"), "{reason}");
}

#[test]
fn lagging_member_is_rejected_until_caught_up() {
    let mut first = any_member_health(LogPosition::default());
    let reply_at_index = |cluster, index| reply(&member_row(Role::Follower, cluster, index));
    first
        .apply_reply(reply_at_index(CLUSTER, 7).as_bytes())
        .unwrap();
    first
        .apply_update(update(r#"{"index":9}"#).as_bytes())
        .unwrap();
    let newest = first.newest_log_position();
    let reason =
        expect_unfit(any_member_health(newest).apply_reply(reply_at_index(CLUSTER, 8).as_bytes()));
    assert!(
        matches!(
            reason,
            UnfitServer::Behind {
                index: 8,
                newest: 9,
                ..
            }
        ),
        "{reason:?}"
    );
    any_member_health(newest)
        .apply_reply(reply_at_index(CLUSTER, 9).as_bytes())
        .unwrap();
    // A recreated cluster starts a new log, so a lower index is fine.
    any_member_health(newest)
        .apply_reply(reply_at_index(OTHER_CLUSTER, 1).as_bytes())
        .unwrap();
}

#[test]
fn server_updates_are_recognised_by_monitor_id() {
    assert!(is_server_update(update("{}").as_bytes()));
    assert!(is_server_update(br#" [ "server", 1]"#));
    assert!(!is_server_update(br#"["monitor","server"]"#));
    assert!(!is_server_update(b"null"));
}
