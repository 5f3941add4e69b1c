//! Inserts rows during a fault, and checks afterwards which of them the database has.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use neighsteer::ovsdb::{Client, Options, Snapshot, Uuid};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use crate::peer::{DEADLINE, Peer, binding};

/// A task that inserts one binding after the other.
pub(crate) struct Writer {
    stop: watch::Sender<bool>,
    task: JoinHandle<Written>,
    pub(crate) committed: watch::Receiver<usize>,
}

/// The outcomes of the inserts.
pub(crate) struct Written {
    datapath: Uuid,
    committed: BTreeSet<Uuid>,
    changed_nothing: BTreeSet<Uuid>,
}

impl Writer {
    pub(crate) fn start(client: Client, datapath: Uuid) -> Self {
        let (stop, stopped) = watch::channel(false);
        let (count, committed) = watch::channel(0);
        let task = tokio::spawn(async move {
            let mut written = Written {
                datapath,
                committed: BTreeSet::new(),
                changed_nothing: BTreeSet::new(),
            };
            let mut number = 0_u32;
            while !*stopped.borrow() {
                number += 1;
                let (uuid, insert) = binding(datapath, &format!("w{number}"), "10.0.0.1");
                match client.transact(&[insert]).await {
                    Ok(_) => {
                        written.committed.insert(uuid);
                        count.send_replace(written.committed.len());
                    }
                    Err(error) => {
                        if error.changed_nothing() {
                            written.changed_nothing.insert(uuid);
                        }
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                }
            }
            written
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
        let waited = timeout(DEADLINE, self.committed.wait_for(|count| *count >= target));
        waited.await.expect("commits in time").unwrap();
    }

    pub(crate) async fn stop(self) -> Written {
        self.stop.send_replace(true);
        self.task.await.unwrap()
    }
}

/// Checks that the server in `options` has every committed row and no refused row, and that `peer`
/// has the same rows.
pub(crate) async fn check(peer: &mut Peer, written: &Written, options: Options) {
    let checked = timeout(DEADLINE, async {
        // Commit a marker last. A snapshot with the marker has all earlier commits too.
        let marker = loop {
            // Use a new name, because an earlier attempt may have committed and lost its reply.
            let name = format!("marker{}", fastrand::u64(..));
            let (uuid, insert) = binding(written.datapath, &name, "10.0.0.2");
            match peer.client.transact(&[insert]).await {
                Ok(_) => break uuid,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        };
        loop {
            // A resumed leader may briefly act as the leader still, and serve stale rows.
            if let Ok(snapshot) = Snapshot::fetch_with(options.clone()).await {
                let rows: BTreeMap<_, _> = snapshot
                    .rows("MAC_Binding")
                    .map(|(uuid, row)| (uuid, row.clone()))
                    .collect();
                if rows.contains_key(&marker) {
                    break rows;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    let rows = checked.await.expect("a commit and a snapshot in time");
    peer.until(|peer| peer.rows == rows).await;
    for uuid in &written.committed {
        assert!(rows.contains_key(uuid), "a committed row is lost");
    }
    for uuid in &written.changed_nothing {
        assert!(!rows.contains_key(uuid), "a refused row is there");
    }
}
