//! Loads Node and `UplinkState` objects from manifest files and polls them for changes. Used in
//! labs and on nodes without an API server.

mod parse;
#[cfg(test)]
mod proptests;
mod scan;
#[cfg(test)]
mod tests;

use std::{fs, path::PathBuf, time::Duration};

use scan::{KINDS, Scanner};
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    error::SourceError,
    feed::{Publisher, spawn_feed},
};
use crate::feed::NodeFeed;

/// How long a file must be unchanged before it is read, in case it is still being written.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// The polling interval while nothing is changing.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// After this many consecutive scans that find changes, the objects are published without waiting
/// for all files to settle.
const MAX_UNSETTLED_SCANS: u32 = 50;

/// A file or directory of manifests.
#[derive(Debug)]
pub(super) struct ManifestSource {
    path: PathBuf,
    scan_interval: Duration,
}

impl ManifestSource {
    /// Prepares to read manifests at `path`, which need not exist yet. Fails if it is a special
    /// file, such as a FIFO.
    pub(super) fn new(path: PathBuf) -> Result<Self, SourceError> {
        // Accept an unreadable path. The problem may be temporary, and is reported in the feed's
        // status.
        if fs::metadata(&path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir()) {
            let path = path.display();
            let message = format!("{path} is neither a file nor a directory of manifests");
            return Err(SourceError {
                message,
                source: None,
            });
        }
        let scan_interval = SCAN_INTERVAL;
        Ok(Self {
            path,
            scan_interval,
        })
    }

    pub(super) fn watch(self) -> NodeFeed {
        let name = format!("manifests in {}", self.path.display());
        spawn_feed(name, |publisher| tokio::spawn(self.run(publisher)))
    }

    async fn run(self, publisher: Publisher) {
        let mut scanner = Scanner::new(self.path.clone());
        let mut unsettled_scans = 0;
        let mut needs_publish = true;
        loop {
            let scan_task = spawn_blocking(move || {
                let scan = scanner.scan();
                (scanner, scan)
            });
            let Ok((updated_scanner, scan)) = scan_task.await else {
                tracing::error!("the manifest scan task ended unexpectedly");
                return;
            };
            scanner = updated_scanner;

            // Let changed files settle before publishing.
            let has_changed = matches!(scan, Ok(true));
            needs_publish |= has_changed || scan.is_err();
            if has_changed && unsettled_scans < MAX_UNSETTLED_SCANS {
                unsettled_scans += 1;
                sleep(SETTLE_TIME).await;
                continue;
            }
            unsettled_scans = 0;

            match scan {
                Err(error) => {
                    let path = self.path.display();
                    let error = if publisher.is_synced() {
                        format!("{path}: {error} (the known objects are kept)")
                    } else {
                        format!("{path}: {error}")
                    };
                    publisher.report_failure(&KINDS, error);
                }
                Ok(_) if needs_publish => {
                    needs_publish = false;
                    scanner.publish(&publisher);
                }
                Ok(_) => {}
            }
            sleep(self.scan_interval).await;
        }
    }
}
