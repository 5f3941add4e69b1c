//! Queries many agents at once, within a deadline.

pub(crate) mod agents;
mod calls;

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeSet,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use tokio::time::{Instant, timeout_at};

pub(crate) use self::{agents::Agent, calls::port_forward_or_exec};
use crate::{
    api::{Api, Error},
    args::Selection,
    merge::Coverage,
    text::Text,
};

/// The agents of a cluster.
pub(crate) struct Fleet {
    pub(crate) api: Api,
    /// All agents, sorted by node.
    agents: Vec<Agent>,
    /// The nodes that the user has selected; `None` means all nodes.
    selected: Option<BTreeSet<Text>>,
    parallel: usize,
    node_timeout: Duration,
    deadline: Instant,
    /// The API server's first refusal of a port-forward. The missing right applies to all nodes, so none is tried again.
    forward_refusal: OnceCell<Error>,
    /// The caveats that are not in a report yet.
    pending: RefCell<Coverage>,
}

impl Fleet {
    /// Applies the selection of nodes to these agents, and starts the deadline.
    pub(crate) async fn new(
        api: Api,
        agents: Vec<Agent>,
        selection: &Selection,
        node_timeout: Duration,
    ) -> anyhow::Result<Self> {
        let selected = agents::selected(&api, selection, &agents).await?;
        let nodes = selected.as_ref().map_or(agents.len(), BTreeSet::len);
        let rounds = u32::try_from(nodes.div_ceil(selection.parallel.into())).unwrap_or(1);
        let timeout = selection.timeout.unwrap_or(node_timeout * rounds.max(4));
        Ok(Self {
            selected,
            api,
            agents,
            parallel: selection.parallel.into(),
            node_timeout,
            deadline: Instant::now() + timeout,
            forward_refusal: OnceCell::new(),
            pending: RefCell::default(),
        })
    }

    /// Records caveats of a node's answer. The next [`Fleet::each`] that ends returns them in its coverage.
    pub(crate) fn add_caveats(&self, agent: &Agent, caveats: impl IntoIterator<Item = Text>) {
        self.pending.borrow_mut().add_caveats(&agent.node, caveats);
    }

    /// The agents of the selected nodes.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &Agent> {
        let is_selected = |node| {
            self.selected
                .as_ref()
                .is_none_or(|nodes| nodes.contains(node))
        };
        self.agents
            .iter()
            .filter(move |agent| is_selected(&agent.node))
    }

    /// The agents of the selected nodes, without those on the hosts of DPUs.
    pub(crate) fn agents_with_ovn(&self) -> impl Iterator<Item = &Agent> {
        self.agents().filter(|agent| !agent.is_dpu_host)
    }

    /// The agent of a node, selected or not.
    pub(crate) fn agent(&self, node: &Text) -> Option<&Agent> {
        let index = self.agents.binary_search_by(|agent| agent.node.cmp(node));
        self.agents.get(index.ok()?)
    }

    /// The selected nodes that have no agent; `None` if the nodes cannot be listed, which needs a right of its own.
    pub(crate) async fn nodes_without_agent(&self) -> Option<Vec<Text>> {
        let nodes = match &self.selected {
            Some(nodes) => nodes.clone(),
            None => agents::nodes(&self.api, None).await.ok()?,
        };
        let nodes = nodes.into_iter();
        Some(nodes.filter(|node| self.agent(node).is_none()).collect())
    }

    /// Runs `query` within the per-node timeout and the overall deadline. Fails at once if the agent's container is not
    /// running.
    pub(crate) async fn one<T>(
        &self,
        agent: &Agent,
        query: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if let Some(obstacle) = &agent.obstacle {
            return Err(obstacle.clone());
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

    /// Runs `query` for each agent, and passes each answer to `merge` as it arrives. Fails, at once, only on refused
    /// credentials or a missing right; other errors go into the coverage.
    pub(crate) async fn each<'a, T>(
        &self,
        agents: impl IntoIterator<Item = &'a Agent>,
        query: impl AsyncFn(&Agent) -> Result<T, Error>,
        mut merge: impl FnMut(&Agent, T),
    ) -> Result<Coverage, Error> {
        let mut agents: Vec<_> = agents.into_iter().collect();
        // Dead nodes must not use up the time of the others.
        agents.sort_by_key(|agent| !agent.is_ready);
        // The bar is drawn only on a terminal.
        let bar = ProgressBar::new(agents.len() as u64).with_finish(ProgressFinish::AndClear);
        if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos} of {len} nodes, {elapsed}")
        {
            bar.set_style(style);
        }
        bar.enable_steady_tick(Duration::from_millis(200));

        let query = &query;
        let answers = stream::iter(agents)
            .map(|agent| async move { (agent, self.one(agent, query(agent)).await) });
        let mut answers = answers.buffer_unordered(self.parallel);
        let mut coverage = Coverage::default();
        while let Some((agent, answer)) = answers.next().await {
            bar.inc(1);
            match answer {
                Ok(answer) => {
                    coverage.answered += 1;
                    merge(agent, answer);
                }
                Err(error) if error.is_access_denied() => return Err(error),
                Err(error) => {
                    let reason = Text::new(error.to_string());
                    coverage.unanswered.insert(agent.node.clone(), reason);
                }
            }
        }
        coverage.caveats = self.pending.take().caveats;
        Ok(coverage)
    }
}
