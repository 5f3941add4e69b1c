//! The reconnect loop: connects, runs a session, and backs off after failures.

use std::sync::Arc;

use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    connection::Connection,
    error::{SessionError, TransactError},
    options::Options,
    pending::SharedState,
    remote::{ConnectError, Remote},
    replica::Replica,
    session::{Session, Transaction},
};

/// The task that owns a [`crate::client::Client`]'s connection: it reconnects, sends transactions and
/// receives row updates.
#[must_use = "nothing happens until it runs"]
#[derive(Debug)]
pub struct Driver {
    pub(crate) options: Arc<Options>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) transactions: mpsc::Receiver<Transaction>,
}

impl Drop for Driver {
    /// Makes `Monitor::next` return `None` after the queued events, and resets all locks to
    /// `Unknown`.
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// Every `Client` and the `Monitor` have been dropped.
struct HandlesDropped;

impl Driver {
    /// Connects, serves the handles, and reconnects after failures, until every handle is dropped.
    pub async fn run(mut self) {
        let options = &*self.options;
        let shared = &*self.shared;
        let transactions = &mut self.transactions;
        let mut replica = Replica::default();
        let mut last_error = None;
        let mut failed_rounds = 0;
        loop {
            // Try each server once, in random order.
            let remotes = shared.wanted_remotes();
            let mut shuffled: Vec<&Remote> = remotes.iter().collect();
            fastrand::shuffle(&mut shuffled);
            for remote in shuffled {
                let mut changes = Vec::new();
                let connect = async {
                    let conditions = shared.wanted_conditions();
                    let connection = replica
                        .connect_and_sync(remote, options, conditions, &mut changes)
                        .await?;
                    let writer = if options.dedicated_writer {
                        // The writer caches no rows, so its log position needs no check.
                        let min_position = None;
                        Some(Connection::open(remote, options, min_position).await?)
                    } else {
                        None
                    };
                    Ok::<_, SessionError>((connection, writer))
                };
                let connected = tokio::select! {
                    connected = timeout(options.snapshot_timeout, connect) => {
                        let after = options.snapshot_timeout;
                        connected.unwrap_or(Err(SessionError::NoSnapshot { after }))
                    }
                    () = shared.remotes_changed(&remotes) => {
                        // Keep these changes. The replica may already have applied the snapshot, in
                        // which case it won't report them again.
                        shared.on_partial_snapshot(changes);
                        break;
                    }
                    HandlesDropped = reject_transactions(transactions, last_error.as_ref()) => {
                        return;
                    }
                };

                // Serve the connection until it fails.
                let error = match connected {
                    Ok((connection, writer)) => {
                        tracing::info!(%remote, database = %options.database, "database connected");
                        let connected_at = Instant::now();
                        shared.on_connected(remote.clone());
                        shared.on_synced(changes, replica.conditions.generation);
                        let session = Session::new(
                            connection,
                            writer,
                            &mut replica,
                            options,
                            &remotes,
                            shared,
                        );
                        let Some(error) = session.run(transactions).await else {
                            // Every handle has been dropped.
                            return;
                        };
                        // Only reset the backoff after a long-lived session, in case the server
                        // keeps accepting and then dropping the connection.
                        if connected_at.elapsed() >= options.backoff.longest {
                            failed_rounds = 0;
                        }
                        error
                    }
                    Err(error) => {
                        shared.on_partial_snapshot(changes);
                        // The list may include socket paths that have never existed. Don't let
                        // their errors mask the error from the remote we were actually using.
                        if is_missing_unused_socket(&error, remote, &remotes, shared) {
                            continue;
                        }
                        Arc::new(error)
                    }
                };

                // Log at debug level only. The consumer receives each failure as an event and
                // decides how to log it.
                tracing::debug!(%remote, database = %options.database, error = %error, "database disconnected");
                shared.on_disconnected(Arc::clone(&error));
                last_error = Some(error);
            }

            if remotes.is_empty() {
                let error = Arc::new(SessionError::Connect(ConnectError::NoRemote));
                shared.on_disconnected(Arc::clone(&error));
                last_error = Some(error);
            }

            // Back off before the next round, unless the server list changes.
            failed_rounds += 1;
            let jitter = fastrand::f64();
            let delay = options.backoff.wait(failed_rounds, jitter);
            tokio::select! {
                () = sleep(delay) => {}
                () = shared.remotes_changed(&remotes) => failed_rounds = 0,
                HandlesDropped = reject_transactions(transactions, last_error.as_ref()) => return,
            }
        }
    }
}

/// Whether `remote` failed because its socket does not exist, and the last connection was to
/// another of the `remotes`.
fn is_missing_unused_socket(
    error: &SessionError,
    remote: &Remote,
    remotes: &[Remote],
    shared: &SharedState,
) -> bool {
    let is_socket_missing = matches!(
        error,
        SessionError::Connect(ConnectError::SocketMissing { .. })
    );
    let was_using_other_remote = shared
        .last_remote()
        .is_some_and(|last| last != *remote && remotes.contains(&last));
    is_socket_missing && was_using_other_remote
}

/// Fails each transaction with `NotConnected`. Returns when every handle has been dropped.
async fn reject_transactions(
    transactions: &mut mpsc::Receiver<Transaction>,
    cause: Option<&Arc<SessionError>>,
) -> HandlesDropped {
    while let Some(transaction) = transactions.recv().await {
        let _caller_gone = transaction.reply.send(Err(TransactError::NotConnected {
            cause: cause.map(Arc::clone),
        }));
    }
    HandlesDropped
}
