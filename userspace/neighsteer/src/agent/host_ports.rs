//! Reads from ovs-vswitchd which port leads to the host, for the bridges whose rows leave it open.

use std::{collections::BTreeSet, path::Path, time::Duration};

use neighsteer_openflow::{matching::Match, switch::Switch, unixctl::UnixCtl};
use neighsteer_ovn::model::topology::{HostAnswers, HostEvidence, HostQuery, host_ports_in_flows};
use tokio::{sync::watch, time::timeout};

use super::model::Model;

/// How often the few flows for the node's MAC are read.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The FDB can only be listed whole, so it is read less often while it agrees with the flows.
const POLLS_PER_FDB_READ: u64 = 8;
/// How long a hung ovs-vswitchd can delay a command or the agent's start, for each bridge.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads the bridges for which `model` has no answer yet. Returns whether its groups have changed.
pub(crate) async fn read_missing(model: &mut Model, run_directory: &Path) -> bool {
    let mut has_new_answer = false;
    for query in &model.host_queries {
        if !model.host_answers.contains_key(query)
            && let Some(evidence) = read(run_directory, query, None).await
        {
            model.host_answers.insert(query.clone(), evidence);
            has_new_answer = true;
        }
    }
    has_new_answer && model.rebuild()
}

/// Reads one bridge, or returns `None` if it does not answer. Skips the FDB if the flows confirm
/// the `recent` evidence.
async fn read(
    run_directory: &Path,
    query: &HostQuery,
    recent: Option<&HostEvidence>,
) -> Option<HostEvidence> {
    let bridge = &query.bridge;
    let reading = async {
        let to_node = Match {
            dl_dst: Some(query.mac),
            ..Match::default()
        };
        let switch = Switch::new(run_directory);
        let installed = switch.dump_flows_matching(bridge, &to_node).await?;
        let flows = host_ports_in_flows(&installed, query.mac);
        if let Some(recent) = recent
            && recent.flows == flows
            && (flows.is_empty() || recent.fdb.is_subset(&flows))
        {
            return Ok(recent.clone());
        }
        let mut control = UnixCtl::for_vswitchd(run_directory)?.connect().await?;
        anyhow::Ok(query.evidence(flows, &control.fdb_show(bridge).await?))
    };
    // Debug level is enough, because the bridge's steering task reports a failing ovs-vswitchd.
    timeout(READ_TIMEOUT, reading)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
        .inspect_err(|error| tracing::debug!(%bridge, %error, "cannot read the host's port"))
        .ok()
}

/// Keeps reading the bridges in a task of its own, which ends when this is dropped.
pub(super) struct HostPortWatch {
    queries: watch::Sender<BTreeSet<HostQuery>>,
    pub(super) answers: watch::Receiver<HostAnswers>,
}

impl HostPortWatch {
    pub(super) fn start(model: &Model, run_directory: &Path) -> Self {
        let (queries, query_receiver) = watch::channel(model.host_queries.clone());
        let (answer_sender, answers) = watch::channel(model.host_answers.clone());
        let run_directory = run_directory.to_owned();
        tokio::spawn(async move { poll(&run_directory, query_receiver, answer_sender).await });
        Self { queries, answers }
    }

    /// Sets the bridges to read. A new one is read at once.
    pub(super) fn set_queries(&self, queries: &BTreeSet<HostQuery>) {
        if *self.queries.borrow() != *queries {
            self.queries.send_replace(queries.clone());
        }
    }
}

async fn poll(
    run_directory: &Path,
    mut queries: watch::Receiver<BTreeSet<HostQuery>>,
    answers: watch::Sender<HostAnswers>,
) {
    for round in 1..u64::MAX {
        let has_queries = !queries.borrow().is_empty();
        tokio::select! {
            changed = queries.changed() => if changed.is_err() {
                return;
            },
            () = tokio::time::sleep(POLL_INTERVAL), if has_queries => {}
        }
        let wanted = queries.borrow_and_update().clone();
        let previous = answers.borrow().clone();
        let mut current = HostAnswers::new();
        for query in wanted {
            let last = previous.get(&query);
            let recent = last.filter(|_| !round.is_multiple_of(POLLS_PER_FDB_READ));
            let evidence = read(run_directory, &query, recent).await;
            if let Some(evidence) = evidence.or_else(|| last.cloned()) {
                current.insert(query, evidence);
            }
        }
        if current != previous {
            answers.send_replace(current);
        }
    }
}
