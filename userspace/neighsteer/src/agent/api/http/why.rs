//! `/why`: what `neighsteer why --passive` prints, for a user who may not run commands on the node.

use std::{net::IpAddr, path::PathBuf, pin::Pin, sync::Arc, thread, time::Duration};

use anyhow::Context as _;
use serde_json::Value;
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use super::query::parameter;
use crate::agent::{Config, Connection};

/// How long the checks of one request may take, not counting the wait for earlier requests.
pub(super) const TIMEOUT: Duration = Duration::from_secs(50);

/// What a request for `/why` wants checked, and where the node's databases and the agent's socket are.
pub(crate) struct WhyRequest {
    pub(crate) connection: Connection,
    pub(crate) state_dir: PathBuf,
    /// The network, router or pod that sends.
    pub(crate) from: String,
    pub(crate) address: IpAddr,
}

/// Makes the JSON of `neighsteer why --passive`. The checks belong to the command line, which passes this function in.
pub(crate) type PassiveWhy = fn(WhyRequest) -> Pin<Box<dyn Future<Output = anyhow::Result<Value>>>>;

/// Serves `/why`, one request at a time: each reads the databases and traces frames.
pub(super) struct Why {
    connection: Connection,
    state_dir: PathBuf,
    passive: PassiveWhy,
    turn: Arc<Semaphore>,
}

impl Why {
    pub(super) fn new(config: &Config, passive: PassiveWhy) -> Self {
        Self {
            connection: config.connection.clone(),
            state_dir: config.state_directory.clone(),
            passive,
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// The JSON for a request's query string. The checks run on a thread of their own, so that steering never waits for them.
    pub(super) async fn answer(&self, query: Option<&str>) -> anyhow::Result<Value> {
        let usage = "try /why?from=NETWORK&address=IP";
        let from = parameter(query, "from").context(usage)?;
        let address = parameter(query, "address").and_then(|text| text.parse::<IpAddr>().ok());
        let address = address.context(usage)?;
        let turn = Arc::clone(&self.turn).acquire_owned().await?;
        let request = WhyRequest {
            connection: self.connection.clone(),
            state_dir: self.state_dir.clone(),
            from,
            address,
        };
        let passive = self.passive;
        let examine = move || -> anyhow::Result<Value> {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            let report = async { timeout(TIMEOUT, passive(request)).await };
            runtime.block_on(report).context("no result in time")?
        };
        let (sender, report) = oneshot::channel();
        thread::Builder::new().name("why".into()).spawn(move || {
            // The turn lasts until the work ends, also if the client has left.
            let _turn = turn;
            drop(sender.send(examine()));
        })?;
        report.await?
    }
}
