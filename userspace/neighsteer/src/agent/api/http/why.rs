//! The `/why` endpoint, which provides the output of `neighsteer why --passive` to users who aren't
//! allowed to run commands on the node.

use std::{net::IpAddr, path::PathBuf, pin::Pin, sync::Arc, thread, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use super::query::parameter;
use crate::agent::config::{Config, Connection};

/// Time limit for one request's checks, excluding time spent in the queue.
pub(super) const TIMEOUT: Duration = Duration::from_secs(50);

/// Parameters for a `/why` request, plus the locations of the node's databases and the agent
/// socket.
pub(crate) struct WhyRequest {
    pub(crate) connection: Connection,
    pub(crate) state_dir: PathBuf,
    /// The sending network, router or pod.
    pub(crate) from: String,
    pub(crate) address: IpAddr,
}

/// Callback that produces the JSON for `neighsteer why --passive`. It is supplied by the CLI, where
/// the checks are implemented.
pub(crate) type PassiveWhy = fn(WhyRequest) -> Pin<Box<dyn Future<Output = anyhow::Result<Value>>>>;

/// Handler for `/why`. Requests run one at a time because each one reads the databases and traces
/// frames.
pub(super) struct WhyHandler {
    connection: Connection,
    state_dir: PathBuf,
    run_passive_why: PassiveWhy,
    semaphore: Arc<Semaphore>,
}

impl WhyHandler {
    pub(super) fn new(config: &Config, run_passive_why: PassiveWhy) -> Self {
        Self {
            connection: config.connection.clone(),
            state_dir: config.state_directory.clone(),
            run_passive_why,
            semaphore: Arc::new(Semaphore::new(1)),
        }
    }

    /// Runs the checks described by `query` and returns the result as JSON. They run on a dedicated
    /// thread so that they never block steering.
    pub(super) async fn answer(&self, query: Option<&str>) -> anyhow::Result<Value> {
        let usage = "try /why?from=NETWORK&address=IP";
        let from = parameter(query, "from").context(usage)?;
        let address = parameter(query, "address")
            .and_then(|text| text.parse::<IpAddr>().ok())
            .context(usage)?;
        let permit = Arc::clone(&self.semaphore).acquire_owned().await?;
        let request = WhyRequest {
            connection: self.connection.clone(),
            state_dir: self.state_dir.clone(),
            from,
            address,
        };
        let run_passive_why = self.run_passive_why;
        let run_checks = move || -> anyhow::Result<Value> {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let report = async { timeout(TIMEOUT, run_passive_why(request)).await };
            runtime.block_on(report).context("the checks timed out")?
        };
        let (sender, receiver) = oneshot::channel();
        thread::Builder::new().name("why".into()).spawn(move || {
            // Hold the permit until the checks finish, even if the client disconnects.
            let _permit = permit;
            // Sending fails only if the client has gone.
            drop(sender.send(run_checks()));
        })?;
        receiver.await?
    }
}
