//! Tests OVSDB transactions against a real server, covering results, ordering and error reporting.

use neighsteer_ovsdb::{
    error::TransactError,
    options::Options,
    pending::Event,
    value::Uuid,
    wire::{
        condition::{Clause, Function},
        monitor::MonitorCondition,
        operation::{Mutator, Operation},
        outcome::{ErrorKind, OperationResult, Outcome},
    },
};
use neighsteer_tests::database::DatabaseServer;
use tokio::time::timeout;

use crate::peer::{DEADLINE, INITIAL_TIMESTAMP, Peer, new_binding_insert, southbound_options};

#[tokio::test]
async fn updates_are_queued_before_transaction_reply() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let (uuid, insert) = new_binding_insert(datapath, "rtoe-GR_a", "10.0.0.1");
    let results = peer.client.transact(&[insert]).await.unwrap();
    assert_eq!(results, [OperationResult::Inserted(uuid)]);
    // Use a zero timeout, because the event must already be queued.
    let event = timeout(std::time::Duration::ZERO, peer.monitor.next()).await;
    let Ok(Some(Event::Changes(batch))) = event else {
        panic!("{event:?}");
    };
    let row = batch.changes[0].new.as_ref().unwrap();
    assert_eq!(&*row.string("logical_port").unwrap(), "rtoe-GR_a");
    assert_eq!(&*row.string("mac").unwrap(), "02:00:00:00:00:01");
    assert_eq!(row.uuid("datapath").unwrap(), datapath);
    assert_eq!(row.integer("timestamp").unwrap(), INITIAL_TIMESTAMP);
}

#[tokio::test]
async fn tcp_client_receives_updates_mutations_and_deletions() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let writer = Peer::connect_and_sync(southbound_options(&server)).await;
    let mut reader = Peer::connect_and_sync(Options {
        remotes: vec![server.tcp_remote()],
        ..southbound_options(&server)
    })
    .await;
    let datapath = writer.insert_datapath().await;
    let uuid = writer.insert_bindings(datapath, &["rtoe-GR_a"]).await[0];
    reader.wait_until(|peer| peer.rows.len() == 1).await;
    let results = writer
        .client
        .transact(&[
            Operation::update("MAC_Binding")
                .by_uuid(uuid)
                .set("mac", "02:00:00:00:00:02")
                .into(),
            Operation::mutate("MAC_Binding")
                .by_uuid(uuid)
                .change("timestamp", Mutator::Add, 5)
                .into(),
        ])
        .await
        .unwrap();
    assert_eq!(
        results,
        [OperationResult::Count(1), OperationResult::Count(1)]
    );
    reader
        .wait_until(|peer| {
            peer.rows.get(&uuid).is_some_and(|row| {
                &*row.string("mac").unwrap() == "02:00:00:00:00:02"
                    && row.integer("timestamp").unwrap() == INITIAL_TIMESTAMP + 5
            })
        })
        .await;
    let delete = Operation::delete("MAC_Binding").by_uuid(uuid);
    writer.client.transact(&[delete.into()]).await.unwrap();
    reader.wait_until(|peer| peer.rows.is_empty()).await;
}

#[tokio::test]
async fn select_and_wait_operate_on_matching_rows() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let uuids = peer.insert_bindings(datapath, &["a", "b"]).await;
    let has_timestamp = Clause::new("timestamp", Function::GreaterOrEqual, 1);
    let results = peer
        .client
        .transact(&[
            Operation::wait("MAC_Binding", ["logical_port"])
                .by_uuid(uuids[1])
                .row([("logical_port", "b".into())])
                .into(),
            Operation::select("MAC_Binding", ["_uuid", "ip", "timestamp"])
                .filter(has_timestamp)
                .filter(Clause::equal("logical_port", "b"))
                .into(),
        ])
        .await
        .unwrap();
    assert_eq!(results[0], OperationResult::Done);

    let OperationResult::Rows(rows) = &results[1] else {
        panic!("{results:?}");
    };
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].uuid("_uuid").unwrap(), uuids[1]);
    assert_eq!(&*rows[0].string("ip").unwrap(), "10.0.0.1");
    let wait = Operation::wait("MAC_Binding", ["logical_port"])
        .by_uuid(uuids[1])
        .row([("logical_port", "b".into())])
        .until_different();
    let error = peer
        .client
        .transact(&[wait.into(), Operation::comment("not reached")])
        .await
        .unwrap_err();
    let TransactError::Aborted(aborted) = error else {
        panic!("{error:?}");
    };
    let (position, cause) = aborted.cause().unwrap();
    assert_eq!(position, Some(0));
    assert_eq!(cause.kind, ErrorKind::TimedOut);
    assert_eq!(aborted.operations[1], Outcome::Skipped);
}

#[tokio::test]
async fn index_violation_rolls_back_and_reports_both_rows() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let existing = peer.insert_bindings(datapath, &["rtoe-GR_a"]).await[0];
    let (good, insert) = new_binding_insert(datapath, "rtoe-GR_b", "10.0.0.1");
    let (bad, duplicate) = new_binding_insert(datapath, "rtoe-GR_a", "10.0.0.1");
    let error = peer
        .client
        .transact(&[insert, duplicate])
        .await
        .unwrap_err();
    assert!(error.changed_nothing());

    let TransactError::Aborted(aborted) = error else {
        panic!("{error:?}");
    };
    assert_eq!(
        aborted.operations[0],
        Outcome::Undone(OperationResult::Inserted(good))
    );
    let (position, cause) = aborted.cause().unwrap();
    assert_eq!(position, None);
    assert_eq!(cause.kind, ErrorKind::ConstraintViolation);
    let details = cause.details.as_deref().unwrap();
    let is_mentioned = |row: Uuid| details.contains(&row.to_string());
    assert!(is_mentioned(existing), "{details}");
    assert!(is_mentioned(bad), "{details}");
    assert!(!is_mentioned(good), "{details}");
    peer.wait_until(|peer| !peer.rows.is_empty()).await;
    assert_eq!(peer.joined_values("logical_port"), "rtoe-GR_a");
}

#[tokio::test]
async fn dangling_reference_error_identifies_row() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let (bad, insert) = new_binding_insert(Uuid::random(), "rtoe-GR_a", "10.0.0.1");
    let Err(TransactError::Aborted(aborted)) = peer.client.transact(&[insert]).await else {
        panic!("expected the insert to be aborted");
    };
    let (_, cause) = aborted.cause().unwrap();
    assert_eq!(cause.kind, ErrorKind::ReferentialIntegrity);
    assert!(cause.to_string().contains(&bad.to_string()), "{cause}");
}

#[tokio::test]
async fn duplicate_uuid_is_reported() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let (_, insert) = new_binding_insert(datapath, "rtoe-GR_a", "10.0.0.1");
    peer.client
        .transact(std::slice::from_ref(&insert))
        .await
        .unwrap();
    let Err(TransactError::Aborted(aborted)) = peer.client.transact(&[insert]).await else {
        panic!("expected the second insert to be aborted");
    };
    let (_, cause) = aborted.cause().unwrap();
    assert_eq!(cause.kind, ErrorKind::DuplicateUuid, "{cause}");
}

#[tokio::test]
async fn pipelined_transactions_execute_in_order() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let datapath = peer.insert_datapath().await;
    let uuid = peer.insert_bindings(datapath, &["a"]).await[0];

    // Spawn more transactions than the in-flight limit allows. Each task queues its transaction
    // when it is first polled.
    let tasks: Vec<_> = (0..200_i64)
        .map(|number| {
            let client = peer.client.clone();
            tokio::spawn(async move {
                // This fails unless exactly `number` earlier transactions have run.
                let wait = Operation::wait("MAC_Binding", ["timestamp"])
                    .by_uuid(uuid)
                    .row([("timestamp", (INITIAL_TIMESTAMP + number).into())]);
                let add = Operation::mutate("MAC_Binding").by_uuid(uuid).change(
                    "timestamp",
                    Mutator::Add,
                    1,
                );
                client.transact(&[wait.into(), add.into()]).await
            })
        })
        .collect();
    for task in tasks {
        timeout(DEADLINE, task).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test]
async fn malformed_operation_does_not_close_connection() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let malformed_operations: [Operation; 5] = [
        Operation::insert("No_Such_Table").into(),
        Operation::insert("MAC_Binding")
            .set("no_such_column", 1)
            .into(),
        Operation::insert("MAC_Binding").set("ip", 1).into(),
        Operation::insert("MAC_Binding").set("ip", f64::NAN).into(),
        Operation::Abort,
    ];
    for operation in malformed_operations {
        let error = peer
            .client
            .transact(std::slice::from_ref(&operation))
            .await
            .unwrap_err();
        assert!(error.changed_nothing(), "{operation:?}: {error:?}");
    }
    peer.insert_datapath().await;
}

#[tokio::test]
async fn dedicated_writer_uses_separate_connection() {
    let mut server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(Options {
        dedicated_writer: true,
        ..southbound_options(&server)
    })
    .await;

    for round in 1..=2_usize {
        let datapath = peer.insert_datapath().await;
        let (uuid, insert) = new_binding_insert(datapath, &round.to_string(), "10.0.0.1");
        // Send a request on the monitor connection whose ID collides with a transaction's.
        let condition = Clause::new("logical_port", Function::NotEqual, format!("-{round}"));
        let condition_sequence = peer
            .client
            .set_condition("MAC_Binding", MonitorCondition::AnyOf(vec![condition]))
            .unwrap();
        let results = peer.client.transact(std::slice::from_ref(&insert)).await;
        assert_eq!(results.unwrap(), [OperationResult::Inserted(uuid)]);
        let error = peer.client.transact(&[insert]).await.unwrap_err();
        assert!(matches!(error, TransactError::Aborted(_)), "{error:?}");
        peer.wait_until(|peer| {
            peer.rows.len() == round && peer.acked_condition >= condition_sequence
        })
        .await;
        server.kill().unwrap();
        peer.wait_until(|peer| peer.errors.len() >= round).await;
        server.start_again().unwrap();
        peer.wait_until(|peer| peer.sync_count > round).await;
    }
}
