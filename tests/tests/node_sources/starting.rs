//! Tests retries and logging while the API server is still starting up and responds with 503
//! or 429.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use neighsteer_sources::kubernetes::ApiTimeouts;
use neighsteer_tests::apiserver::{Fault, NODES, Verb};
use tempfile::TempDir;
use tracing::subscriber::DefaultGuard;

use crate::common::{
    server_with_nodes, start_feed, start_feed_with, timeouts, wait_for_node_watch, wait_for_nodes,
    wait_for_status,
};

/// Captures the warnings logged by one test. This works because all of a test's tasks run on its
/// thread.
struct Warnings {
    directory: TempDir,
    _guard: DefaultGuard,
    /// A dummy second subscriber. With only one, tracing caches callsite interest from whichever
    /// thread first hits a `warn!`, and that thread may belong to another test.
    _dummy_subscriber: tracing::Dispatch,
}

impl Warnings {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = File::create(log_path(directory.path())).unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(Arc::new(file))
            .with_max_level(tracing::Level::WARN)
            .finish();
        Self {
            directory,
            _dummy_subscriber: tracing_subscriber::registry().into(),
            _guard: tracing::subscriber::set_default(subscriber),
        }
    }

    /// Returns the warnings about nodes.
    fn logged(&self) -> Vec<String> {
        let text = fs::read_to_string(log_path(self.directory.path())).unwrap();
        text.lines()
            .filter(|line| line.contains("Node"))
            .map(str::to_owned)
            .collect()
    }
}

fn log_path(directory: &Path) -> PathBuf {
    directory.join("log")
}

#[tokio::test]
async fn server_startup_logs_no_warning() {
    let warnings = Warnings::start();
    let server = server_with_nodes(&["a"]).await;
    for status in [503, 429, 503, 503, 503, 429] {
        server.inject_fault(NODES, Verb::List, Fault::Status(status));
    }
    let mut feed = start_feed(&server);
    wait_for_status(&feed, "the waiting state", |status| {
        let error = status.last_error.as_deref().unwrap_or_default();
        !status.synced && error.starts_with("waiting for the server: the API server returned")
    })
    .await;
    wait_for_nodes(&mut feed, &["a"]).await;
    assert_eq!(server.faults_left(), 0);
    assert_eq!(warnings.logged(), Vec::<String>::new());
}

#[tokio::test]
async fn persistent_failure_logs_one_warning() {
    let warnings = Warnings::start();
    let server = server_with_nodes(&["a"]).await;
    for status in [503, 429, 500].repeat(4) {
        server.inject_fault(NODES, Verb::List, Fault::Status(status));
    }
    let timeouts = ApiTimeouts {
        // Warn about 503 and 429 at once, with no grace period.
        overload_grace_period: Duration::ZERO,
        ..timeouts()
    };
    // A successful list is not enough: the feed has only recovered once a watch succeeds too.
    for _ in 0..3 {
        server.inject_fault(NODES, Verb::Watch, Fault::Close);
    }
    let mut feed = start_feed_with(&server, timeouts);
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_node_watch(&server).await;
    assert_eq!(server.faults_left(), 0);
    let logged = warnings.logged();
    assert_eq!(logged.len(), 1, "{logged:#?}");
    assert!(logged[0].contains("returned 503"), "{logged:#?}");
}

#[tokio::test]
async fn retry_after_is_respected() {
    let server = server_with_nodes(&["a"]).await;
    server.inject_fault(NODES, Verb::List, Fault::RetryAfter(1));
    let started_at = Instant::now();
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    // The normal backoff would have retried after a few milliseconds.
    assert!(started_at.elapsed() >= Duration::from_secs(1));
}
