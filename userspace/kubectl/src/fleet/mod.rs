//! Queries agents concurrently, enforcing a per-node timeout and an overall deadline, and tracks
//! which nodes failed to respond.

pub(crate) mod agents;
mod calls;
mod rollout;

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use neighsteer_contract::text::Text;
use tokio::time::{Instant, timeout_at};

use self::agents::Agent;
pub(crate) use self::calls::port_forward_or_exec;
use crate::{
    api::{Api, Error},
    args::Selection,
    merge::Coverage,
};

/// The default deadline allows one per-node timeout for each round of parallel queries, and for at
/// least this many rounds.
const MIN_ROUNDS: u32 = 4;

/// A handle for querying the agents in a cluster.
pub(crate) struct Fleet {
    pub(crate) api: Api,
    /// All agents, sorted by node.
    agents: Vec<Agent>,
    /// The nodes that the user has selected; `None` means all nodes.
    selected_nodes: Option<BTreeSet<Text>>,
    max_concurrency: usize,
    node_timeout: Duration,
    deadline: Instant,
    /// The first port-forward permission error. It would apply to every node, so no further
    /// port-forwards are attempted once this is set.
    forward_refusal: OnceCell<Error>,
    /// Caveats that haven't been added to a report yet.
    pending_caveats: RefCell<Coverage>,
}

impl Fleet {
    /// Creates a fleet with the node selection applied. The overall timeout starts now.
    pub(crate) async fn new(
        api: Api,
        agents: Vec<Agent>,
        selection: &Selection,
        node_timeout: Duration,
    ) -> anyhow::Result<Self> {
        let selected_nodes = agents::select_nodes(&api, selection, &agents).await?;
        let node_count = selected_nodes.as_ref().map_or(agents.len(), BTreeSet::len);
        let rounds = u32::try_from(node_count.div_ceil(selection.parallel.into())).unwrap_or(1);
        let timeout = selection
            .timeout
            .unwrap_or(node_timeout * rounds.max(MIN_ROUNDS));
        Ok(Self {
            selected_nodes,
            api,
            agents,
            max_concurrency: selection.parallel.into(),
            node_timeout,
            deadline: Instant::now() + timeout,
            forward_refusal: OnceCell::new(),
            pending_caveats: RefCell::default(),
        })
    }

    /// Records caveats for a node. The next [`Fleet::query_each`] call to complete returns them.
    pub(crate) fn add_caveats(&self, agent: &Agent, caveats: impl IntoIterator<Item = Text>) {
        self.pending_caveats
            .borrow_mut()
            .add_caveats(&agent.node, caveats);
    }

    /// Returns the agents on the selected nodes.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.agents
            .iter()
            .filter(|agent| self.is_selected(&agent.node))
    }

    fn is_selected(&self, node: &Text) -> bool {
        self.selected_nodes
            .as_ref()
            .is_none_or(|nodes| nodes.contains(node))
    }

    /// Returns the agents on the selected nodes, excluding DPU hosts.
    pub(crate) fn agents_with_ovn(&self) -> impl Iterator<Item = &Agent> {
        self.agents().filter(|agent| !agent.is_dpu_host)
    }

    /// Looks up the agent on `node`, ignoring the selection.
    pub(crate) fn agent(&self, node: &Text) -> Option<&Agent> {
        let index = self.agents.binary_search_by(|agent| agent.node.cmp(node));
        self.agents.get(index.ok()?)
    }

    /// Returns the selected nodes that have no agent, or `None` if listing nodes fails (it requires
    /// a separate permission).
    pub(crate) async fn nodes_without_agent(&self) -> Option<Vec<Text>> {
        let nodes = match &self.selected_nodes {
            Some(nodes) => nodes.clone(),
            None => agents::list_node_names(&self.api, None).await.ok()?,
        };
        Some(
            nodes
                .into_iter()
                .filter(|node| self.agent(node).is_none())
                .collect(),
        )
    }

    /// Runs `query` subject to the per-node timeout and the overall deadline. Fails immediately if
    /// the agent container isn't running.
    pub(crate) async fn query_one<T>(
        &self,
        agent: &Agent,
        query: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if let Some(unreachable_reason) = &agent.unreachable_reason {
            return Err(unreachable_reason.clone());
        }
        let now = Instant::now();
        let deadline = self.deadline;
        let end = deadline.min(now + self.node_timeout);
        let timeout_error = if end == deadline {
            Error::other("no answer before the deadline: raise --timeout or --parallel")
        } else {
            Error::Timeout(self.node_timeout)
        };
        if now >= end {
            return Err(timeout_error);
        }
        timeout_at(end, query).await.unwrap_or(Err(timeout_error))
    }

    /// Runs `query` for each agent and passes the responses to `merge` as they arrive.
    ///
    /// Authentication and authorisation errors abort the whole run. Other errors are recorded in
    /// the returned `Coverage`, which counts the nodes that answered and lists those that did not.
    pub(crate) async fn query_each<'a, T>(
        &self,
        agents: impl IntoIterator<Item = &'a Agent>,
        query: impl AsyncFn(&Agent) -> Result<T, Error>,
        mut merge: impl FnMut(&Agent, T),
    ) -> Result<Coverage, Error> {
        let mut agents: Vec<_> = agents.into_iter().collect();
        // Query ready agents first so that dead nodes don't eat up the time budget.
        agents.sort_by_key(|agent| !agent.is_ready);
        // The bar is drawn only on a terminal.
        let bar = ProgressBar::new(agents.len() as u64).with_finish(ProgressFinish::AndClear);
        if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos} of {len} nodes, {elapsed}")
        {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));

        let query = &query;
        let mut responses = stream::iter(agents)
            .map(|agent| async move { (agent, self.query_one(agent, query(agent)).await) })
            .buffer_unordered(self.max_concurrency);
        let mut coverage = Coverage::default();
        while let Some((agent, response)) = responses.next().await {
            bar.inc(1);
            match response {
                Ok(response) => {
                    coverage.answered += 1;
                    merge(agent, response);
                }
                Err(error) if error.is_access_denied() => return Err(error),
                Err(error) => {
                    let reason = Text::new(error.to_string());
                    coverage.unanswered.insert(agent.node.clone(), reason);
                }
            }
        }
        coverage.caveats = self.pending_caveats.take().caveats;
        Ok(coverage)
    }
}
