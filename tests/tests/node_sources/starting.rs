//! A server that starts says for a while that it cannot answer yet.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use neighsteer::sources::Timeouts;
use neighsteer_tests::apiserver::{Fault, NODES, Verb};
use tempfile::TempDir;
use tracing::subscriber::DefaultGuard;

use crate::common::{follow, follow_with, has_nodes, says, serving, timeouts, watched};

/// The warnings of this test, whose tasks all run on its own thread.
struct Warnings {
    directory: TempDir,
    _guard: DefaultGuard,
    /// With one subscriber alone, tracing caches what the first thread at a `warn!` wants: that may be another test's.
    _second: tracing::Dispatch,
}

impl Warnings {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = File::create(path(directory.path())).unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(Arc::new(file))
            .with_max_level(tracing::Level::WARN)
            .finish();
        Self {
            directory,
            _second: tracing_subscriber::registry().into(),
            _guard: tracing::subscriber::set_default(subscriber),
        }
    }

    /// The warnings about nodes.
    fn logged(&self) -> Vec<String> {
        let text = fs::read_to_string(path(self.directory.path())).unwrap();
        let lines = text.lines().filter(|line| line.contains("Node"));
        lines.map(str::to_owned).collect()
    }
}

fn path(directory: &Path) -> PathBuf {
    directory.join("log")
}

#[tokio::test]
async fn a_server_that_starts_is_waited_for_without_a_warning() {
    let warnings = Warnings::start();
    let server = serving(&["a"]).await;
    for status in [503, 429, 503, 503, 503, 429] {
        server.fail(NODES, Verb::List, Fault::Status(status));
    }
    let mut feed = follow(&server);
    says(&feed, "that it waits", |status| {
        let error = status.last_error.as_deref().unwrap_or_default();
        !status.synced && error.starts_with("waiting for it: the API server says")
    })
    .await;
    has_nodes(&mut feed, &["a"]).await;
    assert_eq!((server.faults_left(), warnings.logged()), (0, vec![]));
}

#[tokio::test]
async fn what_stays_wrong_for_long_is_one_warning() {
    let warnings = Warnings::start();
    let server = serving(&["a"]).await;
    for status in [503, 429, 500].repeat(4) {
        server.fail(NODES, Verb::List, Fault::Status(status));
    }
    let timeouts = Timeouts {
        busy: Duration::ZERO,
        ..timeouts()
    };
    // What is listed in between is not followed yet.
    for _ in 0..3 {
        server.fail(NODES, Verb::Watch, Fault::Close);
    }
    let mut feed = follow_with(&server, timeouts);
    has_nodes(&mut feed, &["a"]).await;
    watched(&server, 1).await;
    assert_eq!(server.faults_left(), 0);
    let logged = warnings.logged();
    assert_eq!(logged.len(), 1, "{logged:#?}");
    assert!(logged[0].contains("says 503"), "{logged:#?}");
}

#[tokio::test]
async fn a_server_that_says_when_to_come_again_is_left_alone_until_then() {
    let server = serving(&["a"]).await;
    server.fail(NODES, Verb::List, Fault::Later(1));
    let since = Instant::now();
    let mut feed = follow(&server);
    has_nodes(&mut feed, &["a"]).await;
    // By itself it would have come after some milliseconds.
    assert!(since.elapsed() >= Duration::from_secs(1));
}
