//! `neighsteer status`: how the running agent stands.

pub(crate) mod nodes;

use std::io;

use super::neighbors::or_dash;
use crate::{
    agent::{
        NodeMode,
        api::{
            socket::{Command, request_as},
            status::AgentStatus,
        },
    },
    cli::{
        args::connection::StateArgs,
        client::answer::Answer,
        output::{Finding, Output},
    },
    mirror::{self, Recipients},
    ovsdb::LockState,
    scans::RATE,
};

/// The flags of `neighsteer status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit code 1 where there is a problem.

Examples:
  neighsteer status
  neighsteer status --output json | jq .mirror")]
pub struct StatusArgs {
    #[command(flatten)]
    state: StateArgs,
}

/// Prints what the agent says of itself; [`Finding::Found`] where there is a problem.
pub(crate) async fn run(args: &StatusArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let status: Answer<AgentStatus> = request_as(&args.state.state_dir, Command::Status).await?;
    let problems = problems(&status);
    output.report(&status, |output| {
        print(&status, output)?;
        output.lines("problem: ", &problems)
    })?;
    Ok(Finding::if_any(!problems.is_empty()))
}

/// What is not as it should be.
pub(crate) fn problems(status: &AgentStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, database) in status.databases.iter().filter(|(_, it)| !it.connected) {
        let error = or_dash(database.last_error.as_ref());
        problems.push(format!("database {name} is disconnected: {error}"));
    }
    for steering in &status.steering {
        let bridge = &steering.bridge;
        if !steering.converged {
            let error = or_dash(steering.last_error.as_ref());
            problems.push(format!("bridge {bridge} has not converged: {error}"));
        }
        if let foreign @ 1.. = steering.foreign_flows.len() {
            problems.push(format!("bridge {bridge} is left to another program: {foreign} of its flows have the place of ours"));
        }
        if steering.contended {
            problems.push(format!(
                "bridge {bridge} is contended: another program has removed {} of our flows",
                steering.flows_lost
            ));
        }
    }
    for group in &status.groups {
        let reasons = group
            .no_drop
            .into_iter()
            .chain(group.mac_trouble.as_deref());
        problems.extend(reasons.map(|reason| format!("bridge {}: {reason}", group.bridge)));
    }
    if status.should_steer() && status.groups.is_empty() {
        let problem = "no bridge is steered: no gateway routers of this node share one, or something is missing (see `left out`)";
        problems.push(problem.to_owned());
    }
    problems.extend(status.mirror_lock.and_then(|it| lock_problem("mirror", it)));
    for (bridge, mirror) in &status.mirror {
        if lacks_packet_ins(mirror) && status.settled {
            problems.push(format!(
                "bridge {bridge} accepts no OpenFlow connection for packet-ins: followers that resolve one neighbour at the same time wait for each other"
            ));
        }
    }
    for datapath in &status.datapath {
        if let Some(error) = &datapath.error {
            problems.push(format!(
                "interface {} is not attached: {error}",
                datapath.interface
            ));
        }
    }
    problems.extend(status.nodes.iter().flat_map(nodes::problems));
    for it in status.incidents.iter().map(|incident| &incident.issue) {
        problems.push(format!("{}; {}; to do: {}", it.what, it.effect, it.advice));
    }
    problems
}

fn lacks_packet_ins(mirror: &mirror::Status) -> bool {
    match &mirror.mode {
        Some(mode) => !mode.packet_ins,
        // Older agents have no `mode`. The first release used no packet-ins, and has no limit of neighbours.
        None => mirror.recipients == Recipients::All && mirror.most_neighbours > 0,
    }
}

/// What a database lock that is not ours means.
fn lock_problem(what: &str, lock: LockState) -> Option<String> {
    match lock {
        LockState::Waiting => Some(format!(
            "another client holds the lock of the {what}, such as another agent of this chassis; this agent waits for it"
        )),
        LockState::Stolen => Some(format!(
            "another client took the lock of the {what}; this agent writes nothing there until it has the lock again"
        )),
        LockState::Unknown | LockState::Held => None,
    }
}

fn doing(status: &AgentStatus) -> &'static str {
    let bridges = &status.steering;
    let is_left_to_others = !bridges.is_empty() && bridges.iter().all(|it| it.standing_down);
    let waits = bridges.iter().any(|it| it.waits_for_manager);
    match (status.steering_gate, status.paused) {
        (false, false) if is_left_to_others => "another program steers every bridge; observing",
        (false, false) => "observing",
        (false, true) => "observing, and paused (`neighsteer resume` ends that)",
        (true, true) => "paused (`neighsteer resume` ends that)",
        (true, false) if status.groups.is_empty() => "nothing to steer",
        (true, false) if is_left_to_others => "another program steers every bridge; observing",
        (true, false) if waits => "waiting for the flows of ovnkube-node",
        (true, false) if !status.settled => "steering, but not all is in place yet",
        (true, false) => "steering and mirroring",
    }
}

fn print(status: &AgentStatus, output: &mut Output<'_>) -> io::Result<()> {
    let mode = match status.mode {
        NodeMode::Full => String::new(),
        mode => format!("{mode}, "),
    };
    let (version, pid) = (status.version, status.pid);
    writeln!(output, "agent {version} pid {pid}, {mode}{}", doing(status))?;
    for it in &status.groups {
        writeln!(
            output,
            "bridge {} ({}): host {}, source {}, {} followers, {} external-ingress ports",
            it.bridge,
            it.bridge_mac,
            it.host,
            it.source,
            it.followers.len(),
            it.external_ingress_ports.len()
        )?;
    }
    for it in &status.datapath {
        writeln!(
            output,
            "datapath {}: {}, validate {}",
            it.interface,
            or_dash(it.mode),
            it.validate
        )?;
    }
    for it in &status.steering {
        let watched = if it.watched { "yes" } else { "no" };
        writeln!(
            output,
            "steering {}: {} flows, {} no-flood ports, watched: {watched}; since the start {} flows added, {} deleted, {} lost to others",
            it.bridge, it.flows, it.no_flood_ports, it.flows_added, it.flows_deleted, it.flows_lost
        )?;
    }
    for (bridge, mirror) in &status.mirror {
        output.lines(&format!("mirror {bridge}: "), mirror_lines(mirror))?;
        if let Some(warning) = mirror.mode.as_ref().and_then(|it| it.warning.as_ref()) {
            writeln!(
                output,
                "warning: bridge {bridge}: {warning}; to do: use --mirror auto"
            )?;
        }
    }
    for router in &status.limited_routers {
        writeln!(
            output,
            "limited: {router} has sent too many unanswered ARP requests, and may send {RATE} a second"
        )?;
    }
    output.lines("", nodes::lines(status))?;
    writeln!(output, "unreadable bindings: {}", status.bad_bindings)?;
    output.lines("left out: ", &status.skipped)
}

fn mirror_lines(mirror: &mirror::Status) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(mode) = &mirror.mode {
        lines.push(format!("mode {}: {}", word(mode.in_use), mode.why));
    }
    lines.push(format!(
        "{} bindings of {}, {} followers, {} rows known",
        mirror.bindings,
        or_dash(mirror.source.as_ref()),
        mirror.followers,
        mirror.rows
    ));
    lines.push(format!(
        "ARP requests and NS of followers: {}, unanswered now: {}",
        mirror.counters.questions, mirror.unanswered
    ));
    if let Some(lag_ms) = mirror.lag_ms {
        lines.push(format!("the followers' rows lag by {lag_ms} ms"));
    }
    if let [Some(median), Some(p99)] = [50, 99].map(|it| mirror.counters.answer.percentile(it)) {
        lines.push(format!(
            "from a request to its row: median {median} ms, p99 {p99} ms"
        ));
    }
    for moving in &mirror.moving {
        let [first, second] = moving.macs;
        lines.push(format!("{} moves between {first} and {second}", moving.ip));
    }
    lines
}

/// A value as it is written on the command line.
fn word(value: impl clap::ValueEnum) -> String {
    or_dash(value.to_possible_value().as_ref().map(|it| it.get_name()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub(super) fn read(json: Value) -> AgentStatus {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn a_pause_is_shown_with_the_gate_off_too() {
        let of = |steering_gate, paused| {
            let groups = json!([{}]);
            doing(&read(json!({
                "steering_gate": steering_gate, "paused": paused, "groups": groups, "settled": true,
            })))
        };
        assert!(of(false, true).contains("paused"));
        assert!(of(true, true).contains("paused"));
        assert_eq!(of(false, false), "observing");
        assert_eq!(of(true, false), "steering and mirroring");
    }

    #[test]
    fn a_node_that_should_be_steered_and_is_not_is_a_problem() {
        let of = |gate, groups: &[Value]| read(json!({ "steering_gate": gate, "groups": groups }));
        assert_eq!(problems(&of(false, &[])), Vec::<String>::new());
        assert_eq!(problems(&of(true, &[json!({})])), Vec::<String>::new());
        assert!(problems(&of(true, &[]))[0].contains("no bridge is steered"));
        assert_eq!(doing(&of(true, &[])), "nothing to steer");
    }

    #[test]
    fn a_bridge_without_packet_ins_is_a_problem() {
        let of = |mirror: Value| {
            problems(&read(
                json!({ "settled": true, "mirror": { "br-ex": mirror } }),
            ))
        };
        let fine = json!({ "recipients": "askers" });
        assert_eq!(of(fine), Vec::<String>::new());
        assert_eq!(of(json!({ "pinned": 0 })), Vec::<String>::new());
        for mirror in [
            json!({ "recipients": "all", "most_neighbours": 9 }),
            json!({ "mode": { "packet_ins": false } }),
        ] {
            assert!(of(mirror)[0].contains("packet-ins"));
        }
    }

    #[test]
    fn an_incident_is_a_problem() {
        let incident = json!({
            "bridge": "br-ex", "what": "a is claimed by b", "effect": "pods lose a", "advice": "find b",
        });
        let status = read(json!({ "incidents": [incident] }));
        assert_eq!(
            problems(&status),
            ["a is claimed by b; pods lose a; to do: find b"]
        );
    }
}
