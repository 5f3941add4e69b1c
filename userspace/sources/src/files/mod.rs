//! Objects from manifests in files, for nodes without an API server and for labs.

mod look;
mod parse;
#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

use std::{fs, path::PathBuf, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};

use super::{NodeFeed, SourceError, feed::Publisher, feed::feed};
use crate::nodes::manifest::Kind;
use look::Looker;

/// A file counts once it has not changed for so long: its writer may not be done.
const SETTLE: Duration = Duration::from_millis(100);
/// Between looks at files that do not change.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// How many looks in a row may find files that are being written. After that, the others no longer wait.
const RESTLESS_LOOKS: u32 = 50;

const KINDS: [Kind; 2] = [Kind::Node, Kind::UplinkState];

/// A file or directory of manifests.
#[derive(Debug)]
pub(super) struct Files {
    path: PathBuf,
    look_again: Duration,
}

impl Files {
    /// The path need not exist yet.
    pub(super) fn new(path: PathBuf) -> Result<Self, SourceError> {
        // Errors are in the feed's status, and may pass.
        if fs::metadata(&path).is_ok_and(|found| !found.is_file() && !found.is_dir()) {
            let path = path.display();
            let what = format!("{path} is neither a file nor a directory of manifests");
            return Err(SourceError { what, source: None });
        }
        let look_again = LOOK_AGAIN;
        Ok(Self { path, look_again })
    }

    pub(super) fn follow(self) -> NodeFeed {
        let name = format!("manifests in {}", self.path.display());
        feed(name, |publisher| tokio::spawn(self.run(publisher)))
    }

    async fn run(self, publisher: Publisher) {
        let mut looker = Looker::new(self.path.clone());
        let mut restless = 0;
        let mut differs = true;
        loop {
            let looked = spawn_blocking(move || {
                let look = looker.look();
                (looker, look)
            });
            let Ok((returned, look)) = looked.await else {
                tracing::error!("the look at the manifests has ended early");
                return;
            };
            looker = returned;
            differs |= !matches!(look, Ok(false));
            if matches!(look, Ok(true)) && restless < RESTLESS_LOOKS {
                restless += 1;
                sleep(SETTLE).await;
                continue;
            }
            restless = 0;
            match look {
                Err(error) => {
                    let path = self.path.display();
                    let error = match publisher.is_synced() {
                        true => format!("{path}: {error} (the known objects are kept)"),
                        false => format!("{path}: {error}"),
                    };
                    publisher.failed(&KINDS, error);
                }
                Ok(_) if std::mem::take(&mut differs) => looker.publish(&publisher),
                Ok(_) => {}
            }
            sleep(self.look_again).await;
        }
    }
}
