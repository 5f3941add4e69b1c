//! Fetches the running agent's mirroring exclusions, so that `bindings` does not report those rows
//! as missing.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_ovn::{
    mirroring::{
        mirror::{self, GroupMembers},
        shared_lookup::State,
    },
    model::topology::BridgeGroup,
};

use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            socket::{Command, ControlError, request_as},
        },
        bindings::node_ips::NodeIps,
    },
    cli::args::connection::StateArgs,
};

/// The addresses and followers that the running agent excludes from mirroring. Empty if the agent
/// is unreachable.
#[derive(Clone, Debug, Default)]
pub(super) struct MirrorExclusions {
    /// Node IPs, keyed by bridge.
    nodes: BTreeMap<Arc<str>, NodeIps>,
    /// Mirror status, keyed by bridge.
    mirrors: BTreeMap<String, mirror::Status>,
    /// The bridges whose shared lookup is active, so that followers need no rows of their own.
    pub(super) shared_lookup_bridges: BTreeSet<Arc<str>>,
}

impl MirrorExclusions {
    /// Queries the running agent.
    pub(super) async fn query(state: &StateArgs) -> Self {
        let log_error = |error: &ControlError| tracing::debug!(%error, "cannot query the agent for what it mirrors");
        let nodes = request_as(&state.state_dir, Command::Nodes).await;
        let status = request_as::<AgentStatus>(&state.state_dir, Command::Status).await;
        Self::new(
            nodes.inspect_err(log_error).unwrap_or_default(),
            status.inspect_err(log_error).unwrap_or_default(),
        )
    }

    /// Builds the value from the agent's answers to `Nodes` and `Status`.
    pub(super) fn new(nodes: BTreeMap<Arc<str>, NodeIps>, status: AgentStatus) -> Self {
        let active = status
            .shared_lookup
            .into_iter()
            .flatten()
            .filter(|(_, lookup)| lookup.state == State::Active);
        Self {
            nodes,
            mirrors: status.mirror,
            shared_lookup_bridges: active.map(|(bridge, _)| bridge).collect(),
        }
    }

    /// Returns the group's members with the agent's exclusions applied. `extra_exclusions` holds
    /// the addresses passed to `--node-address`.
    pub(super) fn members(&self, group: &BridgeGroup, extra_exclusions: &[IpAddr]) -> GroupMembers {
        let mut node_ips = self.nodes.get(&group.bridge).cloned().unwrap_or_default();
        let mut unmirrored_ips = std::mem::take(&mut node_ips.not_mirrored);
        unmirrored_ips.extend(extra_exclusions);
        let mirror = self.mirrors.get(&*group.bridge);
        GroupMembers {
            nodes: Arc::new(node_ips.into_unconfirmed_static_ips()),
            recipients: mirror.map(|mirror| mirror.recipients).unwrap_or_default(),
            ..GroupMembers::for_group(group, Arc::new(unmirrored_ips))
        }
    }

    /// Returns the settings for evaluating a bridge's rows. While refreshes are queued behind the
    /// agent's rate limit, a row is only considered stale once it reaches the highest age to which
    /// a refresh can be postponed: three quarters of the age threshold.
    pub(super) fn settings(&self, bridge: &str) -> mirror::Settings {
        let is_refreshing = self
            .mirrors
            .get(bridge)
            .is_some_and(|mirror| mirror.queued.refresh > 0);
        mirror::Settings {
            cooldown_ms: if is_refreshing { Some(u64::MAX) } else { None },
            ..mirror::Settings::default()
        }
    }

    /// Returns how many neighbours on `bridge` exceed the mirror's limit and are not mirrored.
    pub(super) fn neighbours_over_limit(&self, bridge: &str) -> u64 {
        self.mirrors
            .get(bridge)
            .map_or(0, |mirror| mirror.left_out as u64)
    }
}
