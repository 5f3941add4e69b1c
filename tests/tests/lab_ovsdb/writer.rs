//! A background writer for fault tests. It keeps inserting rows while a fault is injected, so that
//! the reported outcomes can be checked against the database afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use neighsteer_ovsdb::{
    client::Client,
    options::Options,
    snapshot::Snapshot,
    value::{Row, Uuid},
};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use crate::peer::{DEADLINE, Peer, new_binding_insert};

/// A task that inserts bindings in a loop.
pub(crate) struct Writer {
    stop: watch::Sender<bool>,
    task: JoinHandle<WriteOutcomes>,
    pub(crate) committed: watch::Receiver<usize>,
}

/// Records which inserts were committed and which are known to have failed.
pub(crate) struct WriteOutcomes {
    datapath: Uuid,
    committed: BTreeSet<Uuid>,
    changed_nothing: BTreeSet<Uuid>,
}

impl Writer {
    pub(crate) fn start(client: Client, datapath: Uuid) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (count_sender, committed) = watch::channel(0);
        let task = tokio::spawn(async move {
            let mut outcomes = WriteOutcomes {
                datapath,
                committed: BTreeSet::new(),
                changed_nothing: BTreeSet::new(),
            };
            let mut number = 0_u32;
            while !*stopped.borrow() {
                number += 1;
                let (uuid, insert) =
                    new_binding_insert(datapath, &format!("w{number}"), "10.0.0.1");
                match client.transact(&[insert]).await {
                    Ok(_) => {
                        outcomes.committed.insert(uuid);
                        count_sender.send_replace(outcomes.committed.len());
                    }
                    Err(error) => {
                        if error.changed_nothing() {
                            outcomes.changed_nothing.insert(uuid);
                        }
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                }
            }
            outcomes
        });
        Self {
            stop,
            task,
            committed,
        }
    }

    /// Waits for five more commits.
    pub(crate) async fn wait_for_commits(&mut self) {
        let target = *self.committed.borrow() + 5;
        let wait = timeout(DEADLINE, self.committed.wait_for(|count| *count >= target));
        wait.await.expect("timed out waiting for commits").unwrap();
    }

    pub(crate) async fn stop(self) -> WriteOutcomes {
        self.stop.send_replace(true);
        self.task.await.unwrap()
    }
}

/// Inserts one more binding, retrying until it is committed, and returns its UUID.
async fn commit_marker_row(client: &Client, datapath: Uuid) -> Uuid {
    loop {
        // Use a fresh name, because an earlier attempt may have committed and lost its reply.
        let name = format!("marker{}", fastrand::u64(..));
        let (uuid, insert) = new_binding_insert(datapath, &name, "10.0.0.2");
        match client.transact(&[insert]).await {
            Ok(_) => return uuid,
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// Fetches all bindings, retrying until they include `marker`. A former leader that has just been
/// resumed may briefly keep acting as leader and serve stale rows.
async fn fetch_rows_including(marker: Uuid, options: &Options) -> BTreeMap<Uuid, Row> {
    loop {
        if let Ok(snapshot) = Snapshot::fetch_with(options.clone()).await {
            let rows: BTreeMap<_, _> = snapshot
                .rows("MAC_Binding")
                .map(|(uuid, row)| (uuid, row.clone()))
                .collect();
            if rows.contains_key(&marker) {
                return rows;
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Asserts that the database contains every committed row and none of the rejected ones, and that
/// `peer` converges on the same rows.
pub(crate) async fn assert_consistent(peer: &mut Peer, outcomes: &WriteOutcomes, options: Options) {
    let fetch_rows = timeout(DEADLINE, async {
        // Any snapshot that contains the marker also contains all earlier commits.
        let marker = commit_marker_row(&peer.client, outcomes.datapath).await;
        fetch_rows_including(marker, &options).await
    });
    let rows = fetch_rows
        .await
        .expect("timed out waiting for the marker row");
    peer.wait_until(|peer| peer.rows == rows).await;
    for uuid in &outcomes.committed {
        assert!(rows.contains_key(uuid), "committed row is missing");
    }
    for uuid in &outcomes.changed_nothing {
        assert!(!rows.contains_key(uuid), "rejected row was committed");
    }
}
