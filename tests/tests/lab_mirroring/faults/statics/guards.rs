//! Tests the guards that abort a transaction if a router port is deleted between planning and
//! commit. On OVN 23.03, a static binding that refers to a deleted port stalls northd.

use std::sync::Arc;

use neighsteer::{
    ovsdb::{Aborted, ErrorKind, Operation, TransactError, Uuid},
    statics::{Batch, Reason, RowOperation, RowWrite},
    writer::{BatchId, Guard},
};
use neighsteer_tests::northbound::{self, Gateway};

use super::{MacVersion, StaticsHarness, node_ip, node_mac};

const FOLLOWERS: usize = 12;
const NODES: u16 = 40;
/// The number of rows that OVN-Kubernetes itself writes on each router.
const MASQUERADE_ROWS: usize = 4;

#[tokio::test]
async fn router_deleted_before_commit_is_skipped() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.delete_router(3).await;
    agent.delete_router(7).await;
    let expected = (FOLLOWERS - 2) * usize::from(NODES);
    agent
        .run_until("rows on the remaining routers", |agent| {
            agent.status().counters.writes.inserted == expected as u64
        })
        .await;
    let status = agent.status();
    assert!(status.counters.errors.guard_failed >= 2, "{status:?}");

    for gateway in [3, 7] {
        agent.notify_router_deleted(gateway);
    }
    agent.converge_and_check_history().await;
    for gateway in [3, 7] {
        let port = Arc::clone(&agent.gateways[gateway].port);
        // Only OVN-Kubernetes' four masquerade rows were ever inserted.
        assert_eq!(agent.history().insert_count(&port), MASQUERADE_ROWS);
        assert!(!agent.writer.rows.remembered_ports().contains(&port));
    }
}

#[tokio::test]
async fn rows_are_removed_promptly_when_router_is_deleted() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    // Every transaction includes rows for all routers.
    agent.run_until_committed(2).await;
    agent.delete_router(5).await;
    let was_refused = |agent: &StaticsHarness| agent.status().counters.errors.guard_failed > 0;
    agent.run_until("a guard failure", was_refused).await;
    agent.notify_router_deleted(5);
    let rows = agent.converge().await;
    let port = Arc::clone(&agent.gateways[5].port);
    assert_eq!(agent.rows_on_port(&rows, &port), Vec::<&_>::new());
    assert!(
        agent.history().insert_count(&port) > MASQUERADE_ROWS,
        "expected the agent to have inserted rows for this port"
    );
    assert!(agent.status().counters.urgent_transactions > 0);
    agent.converge_and_check_history().await;
}

#[tokio::test]
async fn recreated_router_is_populated_after_replanning() {
    let mut agent = StaticsHarness::start(FOLLOWERS, NODES).await;
    agent.plan();
    agent.delete_router(2).await;
    let recreated = Gateway {
        router: Uuid::random(),
        port_row: Uuid::random(),
        port: Arc::clone(&agent.gateways[2].port),
    };
    agent.write(&northbound::add(&recreated)).await;
    // After a guard fails, the writer bars (skips) the port until it is replanned.
    let was_refused = |agent: &StaticsHarness| agent.status().barred_ports == 1;
    agent.run_until("a guard failure", was_refused).await;
    agent.targets[2].port_row = Some(recreated.port_row);
    agent.gateways[2] = recreated;
    agent.plan();
    agent.converge_and_check_history().await;
}

#[tokio::test]
async fn batch_aborts_if_port_is_deleted_recreated_or_renamed() {
    let followers = 2;
    let nodes = 1;
    let agent = StaticsHarness::start(followers, nodes).await;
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
        async |batch: Batch| match agent.client.transact(&batch.transaction()).await {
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
            other => panic!("{other:?}"),
        };
    let before = agent.rows().await;
    let first = &agent.gateways[0];
    let second = &agent.gateways[1];
    agent.delete_router(1).await;
    assert_eq!(failed_guard_index(batch(&[first, second])).await, 1);

    // The port is recreated with the same name and a new UUID.
    let recreated = Gateway {
        router: Uuid::random(),
        port_row: Uuid::random(),
        port: Arc::clone(&second.port),
    };
    agent.write(&northbound::add(&recreated)).await;
    assert_eq!(failed_guard_index(batch(&[first, second])).await, 1);

    // The port is renamed.
    let rename = Operation::update("Logical_Router_Port").by_uuid(first.port_row);
    agent
        .write(&[rename.set("name", "rtoe-GR_renamed").into()])
        .await;
    assert_eq!(failed_guard_index(batch(&[first, &recreated])).await, 0);
    assert_eq!(agent.rows().await.len(), before.len());
    // A guard that matches the port lets the insert through.
    agent.write(&batch(&[&recreated]).transaction()).await;
    assert_eq!(agent.rows().await.len(), before.len() + 1);
}
