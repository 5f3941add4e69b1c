//! Inspects an agent's status and lists the agent's own faults.

use std::{collections::BTreeMap, fmt::Display};

use neighsteer_contract::words::count;
use neighsteer_ovn::mirroring::mirror;
use neighsteer_ovsdb::lock_state::LockState;

use crate::agent::{
    api::agent_status::AgentStatus,
    bindings::{node_ips::NodeBindingsStatus, obstacle::Obstacle},
    healing,
    steering::BridgeSteering,
};

type Problem = neighsteer_contract::status::Problem<String>;

impl AgentStatus {
    /// Fills in `problems`.
    pub(crate) fn with_problems(mut self) -> Self {
        self.problems = problems(&self);
        self
    }
}

pub(crate) const RESTORE_SYSTEM_ID: &str = "run `ovs-vsctl set Open_vSwitch . \
    external_ids:system-id=ID` with the node's annotation k8s.ovn.org/node-chassis-id, and then \
    restart ovnkube-node";

/// Returns all problems in `status`, including one per open incident. The list is empty on a
/// healthy node.
pub(crate) fn problems(status: &AgentStatus) -> Vec<Problem> {
    let suspensions = status
        .suspended
        .iter()
        .map(|(bridge, reason)| suspension(bridge, reason));
    let incidents = status.incidents.iter().map(|incident| {
        let issue = &incident.issue;
        Problem {
            is_incident: true,
            ..Problem::new(format!("{}; {}", issue.what, issue.effect)).with_advice(&issue.advice)
        }
    });
    suspensions
        .chain(agent_problems(status))
        .chain(incidents)
        .collect()
}

pub(super) fn suspension(bridge: &str, reason: &str) -> Problem {
    Problem::new(format!(
        "steering of {bridge} is suspended, so ARP and NDP frames are flooded, because the agent \
         cannot mirror: {reason}"
    ))
    .with_advice("fix the cause; steering will then resume automatically")
}

/// Returns the agent's own problems, except suspensions and what only repeats their reasons.
pub(super) fn agent_problems(status: &AgentStatus) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, database) in status
        .databases
        .iter()
        .filter(|(_, database)| !database.connected)
    {
        let message = format!("database {name} is disconnected");
        problems.push(Problem::with_cause(&message, database.last_error.as_ref()));
    }

    problems.extend(status.steering.iter().flat_map(bridge_problems));
    for group in &status.groups {
        let cannot_drop_reason = group.no_drop;
        let reasons = cannot_drop_reason.into_iter().chain(group.mac_mismatch());
        problems.extend(
            reasons.map(|reason| Problem::new(format!("bridge {}: {reason}", group.bridge))),
        );
    }
    let mut skipped = status.skipped.iter();
    if let Some(root) = skipped.find(|skipped| *skipped.object == *"Open_vSwitch") {
        problems.push(Problem::new(root.to_string()).with_advice(RESTORE_SYSTEM_ID));
    } else if status.should_steer() && status.groups.is_empty() {
        problems.push(Problem::new(if status.skipped.is_empty() {
            "no bridge is steered, because none has a gateway router for this node"
        } else {
            "no bridge is steered; `neighsteer topology` says what was left out, and why"
        }));
        for skipped in &status.skipped {
            if status
                .steering
                .iter()
                .any(|steering| *steering.bridge == *skipped.object)
            {
                problems.push(Problem::new(format!("bridge {skipped}")));
            }
        }
    }

    let no_lock = Obstacle::NoLock.to_string();
    if let Some(lock) = status.mirror_lock
        && !status.suspended.values().any(|reason| *reason == no_lock)
    {
        problems.extend(lock_problem("mirror", lock));
    }
    for (bridge, mirror) in &status.mirror {
        if lacks_packet_ins(mirror) && status.settled {
            problems.push(Problem::new(format!(
                "bridge {bridge} is not accepting OpenFlow connections for packet-ins, so \
                 followers that resolve the same neighbour at once have to wait for each other"
            )));
        }
    }

    for datapath in status
        .datapath
        .iter()
        .filter(|datapath| datapath.error.is_some())
    {
        let message = format!("the eBPF program is not attached to {}", datapath.interface);
        problems.push(Problem::with_cause(&message, datapath.error.as_ref()));
    }
    let unhealed = status.heal_needs_steering.iter();
    problems.extend(unhealed.filter_map(|bridge| healing_problem(status, bridge)));
    if let Some(nodes) = &status.nodes {
        problems.extend(node_problems(nodes, &status.node_advice));
    }
    if status.not_judged {
        let message = "the agent has not judged the node yet, and incidents were open before its restart or reload";
        problems.push(Problem::new(message).with_advice("run this command again in half a minute"));
    }
    for (bridge, message) in &status.not_checked {
        problems.push(Problem::new(format!("bridge {bridge}: {message}")));
    }
    problems
}

/// Returns the problem if the agent was told to heal `bridge`, and cannot.
pub(crate) fn healing_problem(status: &AgentStatus, bridge: &str) -> Option<Problem> {
    let healing = status.healing.get(bridge)?;
    let is_steered_by_other = status
        .steering
        .iter()
        .any(|steering| *steering.bridge == *bridge && steering.standing_down);
    // Healing starts together with steering, so a bridge that waits for that has no problem.
    let will_steer = status.should_steer() && !is_steered_by_other;
    if healing.state != healing::State::Unavailable
        || !status.heal_needs_steering.contains(bridge)
        || will_steer
    {
        return None;
    }
    let reason = healing.reason.as_deref().unwrap_or("there is no evidence");
    let problem = cannot_heal_alone(bridge, reason);
    Some(if is_steered_by_other {
        problem
            .with_advice("remove --heal: here the agent heals only a bridge that it steers itself")
    } else {
        problem
    })
}

/// The problem of an agent with `--heal` that does not steer, on an uplink without evidence.
pub(crate) fn cannot_heal_alone(bridge: &str, reason: impl Display) -> Problem {
    Problem::new(format!(
        "--heal has no effect on bridge {bridge}, where stale MACs cannot be detected: {reason}"
    ))
    .with_advice("start the agent with --steer, which lets it heal next hops, or remove --heal")
}

fn bridge_problems(steering: &BridgeSteering) -> Vec<Problem> {
    let bridge = &steering.bridge;
    let mut problems = Vec::new();
    if !steering.converged {
        let message = format!("bridge {bridge} has not converged");
        problems.push(Problem::with_cause(&message, steering.last_error.as_ref()));
    }
    let foreign_flow_count = steering.foreign_flows.len();
    if foreign_flow_count > 0 && !steering.is_left_to_ovnkube() {
        problems.push(Problem::new(format!(
            "bridge {bridge} is left to another program, which has {} with the same match and \
             priority as ours",
            count(foreign_flow_count, "flow")
        )));
    }
    if steering.contended {
        problems.push(Problem::new(format!(
            "bridge {bridge} is contended: another program has removed {} of our flows",
            steering.flows_lost
        )));
    }
    problems
}

/// Returns `true` if the mirror should receive the followers' requests as OpenFlow packet-ins, but
/// cannot.
fn lacks_packet_ins(mirror: &mirror::Status) -> bool {
    mirror.mode.as_ref().is_some_and(|mode| !mode.packet_ins)
}

fn lock_problem(purpose: &str, lock: LockState) -> Option<Problem> {
    Some(Problem::new(match lock {
        LockState::Waiting => format!(
            "another client, such as a second agent of this chassis, holds the OVSDB lock for the \
             {purpose}; this agent is waiting for the lock"
        ),
        LockState::Stolen => format!(
            "another client took the OVSDB lock for the {purpose}; this agent has suspended those \
             writes until it regains the lock"
        ),
        LockState::Unknown | LockState::Held => return None,
    }))
}

fn node_problems(nodes: &NodeBindingsStatus, advice: &BTreeMap<String, String>) -> Vec<Problem> {
    let mut problems = Vec::new();
    // This source provides the Node objects (`--nodes`); it is not the source router.
    if let Some(source) = &nodes.source {
        let mut add =
            |message: &str| problems.push(Problem::with_cause(message, source.last_error.as_ref()));
        if !source.synced {
            add("the nodes have not been read yet, so no static bindings are written for them");
        } else if !source.nodes.current {
            add("the nodes cannot be read, so the agent is using the last known list");
        }
    }

    let awaiting_retry = nodes.static_rows.rows_in_backoff;
    let conflicting = nodes.static_rows.conflicting_rows;
    let with_invalid_ip = nodes.static_rows.unreadable;
    if awaiting_retry > 0 {
        problems.push(Problem::new(format!(
            "the agent will retry {} later, because the database refused the write or another \
             program overwrote it",
            count(awaiting_retry, "static binding")
        )));
    }
    if conflicting > 0 {
        let conflicting_rows = count(conflicting, "static binding");
        let message = format!(
            "followers get a wrong MAC for a node from {conflicting_rows} that neighsteer did \
             not write"
        );
        problems.push(
            Problem::new(message)
                .with_advice("`neighsteer doctor` prints the command that deletes each one"),
        );
    }
    if with_invalid_ip > 0 {
        problems.push(Problem::new(format!(
            "the agent ignores {} with an invalid IP address on this node's gateway routers",
            count(with_invalid_ip, "static binding")
        )));
    }

    let is_own = |warning: &&String| !nodes.object_warnings.contains(*warning);
    for warning in nodes.warnings.iter().filter(is_own) {
        problems.push(match advice.get(warning) {
            Some(advice) => Problem::new(warning).with_advice(advice),
            None => Problem::new(warning),
        });
    }
    if let Some(error) = &nodes.state_error {
        problems.push(Problem::with_cause(
            "static bindings cannot be written",
            Some(error),
        ));
    }
    problems.extend(lock_problem("static bindings", nodes.lock));
    problems
}
