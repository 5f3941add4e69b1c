//! Tests acquiring, releasing and losing OVSDB locks, and transactions that require a lock.

use std::sync::Arc;

use neighsteer_ovsdb::{
    error::TransactError, lock::Lock, lock_state::LockState, options::Options,
    wire::operation::Operation,
};
use neighsteer_tests::database::DatabaseServer;
use tokio::time::timeout;

use crate::peer::{DEADLINE, Peer, southbound_options};

async fn wait_for_state(lock: &mut Lock, wanted: LockState) {
    let wait = timeout(DEADLINE, async {
        while lock.state() != wanted {
            lock.changed().await;
        }
    });
    if wait.await.is_err() {
        panic!("expected lock state {wanted:?}, found {:?}", lock.state());
    }
}

async fn write_under_lock(peer: &Peer, name: &str) -> Result<(), TransactError> {
    let write = Operation::comment("under the lock");
    let results = peer.client.transact_locked(name, &[write]).await?;
    assert_eq!(results.len(), 1);
    Ok(())
}

#[tokio::test]
async fn second_client_waits_until_first_disconnects() {
    for dedicated_writer in [false, true] {
        let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
        let options = || Options {
            dedicated_writer,
            ..southbound_options(&server)
        };
        let first = Peer::connect_and_sync(options()).await;
        let mut first_lock = first.client.lock("one").unwrap();
        wait_for_state(&mut first_lock, LockState::Held).await;
        let second = Peer::connect_and_sync(options()).await;
        let mut second_lock = second.client.lock("one").unwrap();
        wait_for_state(&mut second_lock, LockState::Waiting).await;
        write_under_lock(&first, "one").await.unwrap();
        let error = write_under_lock(&second, "one").await.unwrap_err();
        assert!(
            matches!(error, TransactError::NotLocked { .. }),
            "{error:?}"
        );
        assert!(error.changed_nothing());

        // Simulate a crash of the first client.
        first.driver.abort();
        wait_for_state(&mut second_lock, LockState::Held).await;
        write_under_lock(&second, "one").await.unwrap();
        wait_for_state(&mut first_lock, LockState::Unknown).await;
    }
}

#[tokio::test]
async fn dropped_lock_is_released_and_can_be_reacquired() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let first = Peer::connect_and_sync(southbound_options(&server)).await;
    let second = Peer::connect_and_sync(southbound_options(&server)).await;
    let mut first_lock = first.client.lock("one").unwrap();
    wait_for_state(&mut first_lock, LockState::Held).await;
    let mut second_lock = second.client.lock("one").unwrap();
    wait_for_state(&mut second_lock, LockState::Waiting).await;

    // A second handle from the same client shares the lock.
    let second_handle = first.client.lock("one").unwrap();
    assert_eq!(second_handle.state(), LockState::Held);
    drop(second_handle);
    write_under_lock(&first, "one").await.unwrap();

    drop(first_lock);
    wait_for_state(&mut second_lock, LockState::Held).await;
    let mut new_lock = first.client.lock("one").unwrap();
    wait_for_state(&mut new_lock, LockState::Waiting).await;
    drop(second_lock);
    wait_for_state(&mut new_lock, LockState::Held).await;
}

#[tokio::test]
async fn lock_is_reacquired_after_reconnect() {
    let mut server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let mut peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let mut lock = peer.client.lock("one").unwrap();
    wait_for_state(&mut lock, LockState::Held).await;
    server.kill().unwrap();
    wait_for_state(&mut lock, LockState::Unknown).await;
    server.start_again().unwrap();
    peer.wait_until(|peer| peer.sync_count == 2).await;
    wait_for_state(&mut lock, LockState::Held).await;
    write_under_lock(&peer, "one").await.unwrap();
}

#[tokio::test]
async fn writes_fail_while_lock_is_stolen() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let mut lock = peer.client.lock("one").unwrap();
    wait_for_state(&mut lock, LockState::Held).await;

    let mut thief = std::process::Command::new("ovsdb-client")
        .arg("steal")
        .arg(server.remote().to_string())
        .arg("one")
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    wait_for_state(&mut lock, LockState::Stolen).await;
    let error = write_under_lock(&peer, "one").await.unwrap_err();
    assert!(
        matches!(error, TransactError::NotLocked { .. }),
        "{error:?}"
    );

    thief.kill().unwrap();
    thief.wait().unwrap();
    wait_for_state(&mut lock, LockState::Held).await;
    write_under_lock(&peer, "one").await.unwrap();
}

#[tokio::test]
async fn locked_transaction_error_lists_only_caller_operations() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect_and_sync(southbound_options(&server)).await;
    let mut lock = peer.client.lock("one").unwrap();
    wait_for_state(&mut lock, LockState::Held).await;
    let operations = [Operation::comment("first"), Operation::Abort];
    let error = peer
        .client
        .transact_locked("one", &operations)
        .await
        .unwrap_err();
    let TransactError::Aborted(aborted) = error else {
        panic!("{error:?}");
    };
    assert_eq!(aborted.operations.len(), 2);
    let (position, _) = aborted.cause().unwrap();
    assert_eq!(position, Some(1));
}

#[tokio::test]
async fn invalid_lock_name_is_rejected_immediately() {
    let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
    let peer = Peer::connect(southbound_options(&server));
    let name: Arc<str> = "a-b".into();
    assert!(peer.client.lock(name).is_err());
}
