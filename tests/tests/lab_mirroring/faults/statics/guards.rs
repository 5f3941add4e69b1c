//! Tests the guards that abort a transaction if a router port is deleted between planning and
//! commit. On OVN 23.03, a static binding that refers to a deleted port stalls northd.

use std::sync::Arc;

use neighsteer_ovn::mirroring::{
    statics::{Batch, Reason, RowOperation, RowWrite, StaticRow},
    writer::{BatchId, Guard},
};
use neighsteer_ovsdb::{
    error::TransactError,
    value::Uuid,
    wire::{
        operation::Operation,
        outcome::{Aborted, ErrorKind},
    },
};
use neighsteer_tests::northbound::{self, Gateway};

use super::{MacVersion, StaticsHarness, node_ip, node_mac};

const FOLLOWERS: usize = 12;
const NODES: u16 = 40;
/// The number of rows that OVN-Kubernetes itself writes on each router.
const MASQUERADE_ROWS: usize = 4;

#[tokio::test]
async fn router_deleted_before_commit_is_skipped() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    let deleted_gateways = [3, 7];
    for gateway in deleted_gateways {
        harness.delete_router(gateway).await;
    }
    let expected_inserts = (FOLLOWERS - deleted_gateways.len()) * usize::from(NODES);
    harness
        .run_until("rows on the remaining routers", |harness| {
            harness.status().counters.writes.inserted == expected_inserts as u64
        })
        .await;
    let status = harness.status();
    assert!(status.counters.errors.guard_failed >= 2, "{status:?}");

    for gateway in deleted_gateways {
        harness.notify_router_deleted(gateway);
    }
    harness.converge_and_check_history().await;
    for gateway in deleted_gateways {
        let port = Arc::clone(&harness.gateways[gateway].port);
        // Only OVN-Kubernetes' four masquerade rows were ever inserted.
        assert_eq!(harness.history().insert_count(&port), MASQUERADE_ROWS);
        assert!(!harness.writer.rows.remembered_ports().contains(&port));
    }
}

#[tokio::test]
async fn rows_are_removed_promptly_when_router_is_deleted() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    // Every transaction includes rows for all routers.
    let transactions = 2;
    harness.run_until_transactions_committed(transactions).await;
    harness.delete_router(5).await;
    let guard_has_failed =
        |harness: &StaticsHarness| harness.status().counters.errors.guard_failed > 0;
    harness.run_until("a guard failure", guard_has_failed).await;
    harness.notify_router_deleted(5);
    let rows = harness.converge().await;
    let port = Arc::clone(&harness.gateways[5].port);
    assert_eq!(harness.rows_on_port(&rows, &port), Vec::<&StaticRow>::new());
    assert!(
        harness.history().insert_count(&port) > MASQUERADE_ROWS,
        "expected the agent to have inserted rows for this port"
    );
    assert!(harness.status().counters.urgent_transactions > 0);
    harness.converge_and_check_history().await;
}

#[tokio::test]
async fn recreated_router_is_populated_after_replanning() {
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness.delete_router(2).await;
    let recreated = Gateway {
        router: Uuid::random(),
        port_row: Uuid::random(),
        port: Arc::clone(&harness.gateways[2].port),
    };
    harness.write(&northbound::insert_gateway(&recreated)).await;
    // After a guard fails, the writer skips the port until it is replanned.
    let guard_has_failed = |harness: &StaticsHarness| harness.status().ports_in_backoff == 1;
    harness.run_until("a guard failure", guard_has_failed).await;
    harness.targets[2].port_row = Some(recreated.port_row);
    harness.gateways[2] = recreated;
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
}

#[tokio::test]
async fn batch_aborts_if_port_is_deleted_recreated_or_renamed() {
    let followers = 2;
    let nodes = 1;
    let harness = StaticsHarness::start(followers, nodes).await;
    let batch = |gateways: &[&Gateway]| Batch {
        id: BatchId(0),
        guards: gateways
            .iter()
            .map(|gateway| Guard {
                port_row: gateway.port_row,
                port: Arc::clone(&gateway.port),
            })
            .collect(),
        operations: gateways
            .iter()
            .map(|gateway| RowOperation {
                port: Arc::clone(&gateway.port),
                ip: node_ip(1),
                write: RowWrite::Insert {
                    mac: node_mac(1, MacVersion(0)),
                },
                reason: Reason::Missing,
            })
            .collect(),
    };
    let failed_guard_index =
        async |batch: Batch| match harness.client.transact(&batch.transaction()).await {
            Err(TransactError::Aborted(aborted)) => {
                let Aborted { operations, commit } = &aborted;
                // Each router has one guard and one insert.
                assert_eq!(operations.len(), 2 * batch.guards.len());
                assert!(commit.is_none());
                let (position, error) = aborted.cause().unwrap();
                // A guard is an OVSDB `wait` operation, which fails by timing out.
                assert_eq!(error.kind, ErrorKind::TimedOut);
                position.unwrap()
            }
            other => panic!("expected the transaction to abort, but got {other:?}"),
        };
    let before = harness.rows().await;
    let first = &harness.gateways[0];
    let second = &harness.gateways[1];
    harness.delete_router(1).await;
    assert_eq!(failed_guard_index(batch(&[first, second])).await, 1);

    // The port is recreated with the same name and a new UUID.
    let recreated = Gateway {
        router: Uuid::random(),
        port_row: Uuid::random(),
        port: Arc::clone(&second.port),
    };
    harness.write(&northbound::insert_gateway(&recreated)).await;
    assert_eq!(failed_guard_index(batch(&[first, second])).await, 1);

    // The port is renamed.
    let rename = Operation::update("Logical_Router_Port").by_uuid(first.port_row);
    harness
        .write(&[rename.set("name", "rtoe-GR_renamed").into()])
        .await;
    assert_eq!(failed_guard_index(batch(&[first, &recreated])).await, 0);
    assert_eq!(harness.rows().await.len(), before.len());
    // A guard that matches the port lets the insert through.
    harness.write(&batch(&[&recreated]).transaction()).await;
    assert_eq!(harness.rows().await.len(), before.len() + 1);
}
