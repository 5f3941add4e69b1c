//! Queries many agents at once, within a deadline.

mod agents;

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::agents::Agent;
use crate::{
    api::{Api, Error, Exit},
    args::Selection,
    merge::Coverage,
    text::Text,
};

/// The largest JSON answer of an agent. The status of a node with 500 networks and 200 incidents has a tenth of that.
const MAX_ANSWER_MIB: usize = 4;

/// The agents of a cluster.
pub(crate) struct Fleet {
    pub(crate) api: Api,
    /// By node.
    agents: Vec<Agent>,
    /// `None` = all nodes.
    selected: Option<BTreeSet<Text>>,
    parallel: usize,
    node_timeout: Duration,
    deadline: Instant,
}

impl Fleet {
    /// Finds the agents, and starts the deadline.
    pub(crate) async fn find(
        api: Api,
        selection: &Selection,
        node_timeout: Duration,
    ) -> anyhow::Result<Self> {
        let agents = agents::find(&api, selection).await?;
        Ok(Self {
            selected: agents::selected(&api, selection, &agents).await?,
            api,
            agents,
            parallel: selection.parallel.into(),
            node_timeout,
            deadline: Instant::now() + selection.timeout.unwrap_or(node_timeout * 4),
        })
    }

    /// The agents of the selected nodes.
    pub(crate) fn agents(&self) -> impl Iterator<Item = &Agent> {
        let is_selected = |node| self.selected.as_ref().is_none_or(|it| it.contains(node));
        self.agents.iter().filter(move |it| is_selected(&it.node))
    }

    /// Those of them that see a bridge.
    pub(crate) fn observers(&self) -> impl Iterator<Item = &Agent> {
        self.agents().filter(|it| !it.is_dpu_host)
    }

    /// The agent of a node, selected or not.
    pub(crate) fn agent(&self, node: &Text) -> Option<&Agent> {
        let index = self.agents.binary_search_by(|it| it.node.cmp(node));
        self.agents.get(index.ok()?)
    }

    /// The selected nodes that have no agent; `None` if the nodes cannot be listed, which needs a right of its own.
    pub(crate) async fn nodes_without_agent(&self) -> Option<Vec<Text>> {
        let nodes = match &self.selected {
            Some(nodes) => nodes.clone(),
            None => agents::nodes(&self.api, None).await.ok()?,
        };
        let nodes = nodes.into_iter();
        Some(nodes.filter(|it| self.agent(it).is_none()).collect())
    }

    /// Runs `query` for one agent, within the timeout and the deadline.
    pub(crate) async fn one<T>(
        &self,
        agent: &Agent,
        query: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        if let Some(obstacle) = &agent.obstacle {
            return Err(obstacle.clone());
        }
        let (now, deadline) = (Instant::now(), self.deadline);
        let end = deadline.min(now + self.node_timeout);
        let late = match end == deadline {
            true => Error::other("no answer before the deadline: raise --timeout or --parallel"),
            false => Error::Timeout(self.node_timeout),
        };
        match now < end {
            true => timeout_at(end, query).await.unwrap_or(Err(late)),
            false => Err(late),
        }
    }

    /// Runs `query` for each agent, and hands each answer to `merge` as it comes, so that only few are in memory.
    /// Fails only if the user lacks a right.
    pub(crate) async fn each<'a, T>(
        &self,
        agents: impl IntoIterator<Item = &'a Agent>,
        query: impl AsyncFn(&Agent) -> Result<T, Error>,
        mut merge: impl FnMut(&Agent, T),
    ) -> Result<Coverage, Error> {
        let mut agents = Vec::from_iter(agents);
        // Dead nodes must not use up the time of the others.
        agents.sort_by_key(|it| !it.is_ready);
        // It is drawn only on a terminal.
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
                Err(error) if error.is_of_user() => return Err(error),
                Err(error) => {
                    let reason = Text::new(error.to_string());
                    coverage.unanswered.insert(agent.node.clone(), reason);
                }
            }
        }
        Ok(coverage)
    }

    /// The output of a command, whatever its exit code.
    pub(crate) async fn output(
        &self,
        agent: &Agent,
        arguments: &[&str],
        max_mib: Option<usize>,
    ) -> Result<(Vec<u8>, Exit), Error> {
        let (mut stdout, max) = (Vec::new(), max_mib.unwrap_or(MAX_ANSWER_MIB));
        let exit = self.api.exec(&agent.container, arguments, &mut stdout, max);
        let exit = exit.await?;
        Ok((stdout, exit))
    }

    /// The JSON of a command, and its exit code. `why` prints its report also if it ends with 2.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        agent: &Agent,
        arguments: &[&str],
        max_mib: Option<usize>,
    ) -> Result<(T, u8), Error> {
        let arguments = [arguments, &["--output", "json"]].concat();
        let (stdout, exit) = self.output(agent, &arguments, max_mib).await?;
        match serde_json::from_slice(&stdout) {
            Ok(answer) => Ok((answer, exit.code)),
            Err(_) if exit.code > 1 => Err(exit.error()),
            Err(error) => Err(Error::other(format!("the answer is invalid: {error}"))),
        }
    }
}
