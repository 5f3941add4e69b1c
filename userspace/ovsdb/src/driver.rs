//! Keeps one session after the other going.

use std::sync::Arc;

use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::{
    connection::Connection,
    error::{SessionError, TransactError},
    options::Options,
    pending::Shared,
    remote::{ConnectError, Remote},
    replica::Replica,
    session::{Session, Transaction},
};

/// The task behind a [`super::Client`].
#[must_use = "nothing happens until it runs"]
#[derive(Debug)]
pub struct Driver {
    pub(crate) options: Arc<Options>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) transactions: mpsc::Receiver<Transaction>,
}

impl Drop for Driver {
    /// Notifies the consumer that the driver has ended, whatever ended it.
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// No handle is left.
struct Unused;

impl Driver {
    /// Connects, serves, and connects again, until every handle is gone.
    pub async fn run(mut self) {
        let (options, shared) = (&*self.options, &*self.shared);
        let transactions = &mut self.transactions;
        let mut replica = Replica::default();
        let mut cause = None;
        let mut failures = 0;
        loop {
            let remotes = shared.wanted_remotes();
            let mut order: Vec<&Remote> = remotes.iter().collect();
            fastrand::shuffle(&mut order);
            for remote in order {
                let mut changes = Vec::new();
                let connected = async {
                    let wanted = shared.wanted_conditions();
                    let connection = replica
                        .establish(remote, options, wanted, &mut changes)
                        .await?;
                    let writer = if options.dedicated_writer {
                        Some(Connection::open(remote, options, None).await?)
                    } else {
                        None
                    };
                    Ok::<_, SessionError>((connection, writer))
                };
                let connected = tokio::select! {
                    connected = timeout(options.snapshot_timeout, connected) => {
                        let after = options.snapshot_timeout;
                        connected.unwrap_or(Err(SessionError::NoSnapshot { after }))
                    }
                    () = shared.other_remotes(&remotes) => break,
                    Unused = refuse(transactions, cause.as_ref()) => return,
                };
                let error = match connected {
                    Ok((connection, writer)) => {
                        tracing::info!(%remote, database = %options.database, "database connected");
                        let since = Instant::now();
                        shared.synced(changes, replica.conditions.generation);
                        let session = Session::new(
                            connection,
                            writer,
                            &mut replica,
                            options,
                            &remotes,
                            shared,
                        );
                        let Some(error) = session.run(transactions).await else {
                            return;
                        };
                        // A server that takes us only to drop us is no better than none.
                        if since.elapsed() >= options.backoff.longest {
                            failures = 0;
                        }
                        error
                    }
                    Err(error) => {
                        shared.changed_unsynced(changes);
                        Arc::new(error)
                    }
                };
                // Every failure is an event; the log has them at a level of its own.
                tracing::debug!(%remote, database = %options.database, error = %error, "database disconnected");
                shared.disconnected(Arc::clone(&error));
                cause = Some(error);
            }
            if remotes.is_empty() {
                let error = Arc::new(SessionError::Connect(ConnectError::NoRemote));
                shared.disconnected(Arc::clone(&error));
                cause = Some(error);
            }
            failures += 1;
            let wait = options.backoff.wait(failures, fastrand::f64());
            tokio::select! {
                () = sleep(wait) => {}
                () = shared.other_remotes(&remotes) => failures = 0,
                Unused = refuse(transactions, cause.as_ref()) => return,
            }
        }
    }
}

/// Answers transactions while there is no connection, until no handle is left.
async fn refuse(
    transactions: &mut mpsc::Receiver<Transaction>,
    cause: Option<&Arc<SessionError>>,
) -> Unused {
    while let Some(transaction) = transactions.recv().await {
        let _gone = transaction.reply.send(Err(TransactError::NotConnected {
            cause: cause.map(Arc::clone),
        }));
    }
    Unused
}
