//! `neighsteer status`: how the running agent stands.

pub(crate) mod nodes;

use std::io;

use serde_json::Value;

use crate::{
    agent::api::socket::{Command, request},
    cli::{
        args::connection::StateArgs,
        client::answer::{fill, items, shown},
        output::{Finding, Output},
    },
    scans::RATE,
};

/// The flags of `neighsteer status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit code 1 where there is a problem.

Examples:
  neighsteer status
  neighsteer status --output json | jq .mirror")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    state: StateArgs,
}

/// Prints what the agent says of itself; [`Finding::Found`] where there is a problem.
pub(crate) async fn run(args: &StatusArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let status = request(&args.state.state_dir, Command::Status).await?;
    let problems = problems(&status);
    output.report(&status, |output| {
        print(&status, output)?;
        output.lines("problem: ", &problems)
    })?;
    Ok(Finding::if_any(!problems.is_empty()))
}

/// The objects of a list, or of a map, whose keys are then their `bridge` or `name`.
fn objects<'a>(status: &'a Value, key: &str) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let value = &status[key];
    let map = value.as_object().into_iter().flatten();
    let map = map.map(|(name, value)| (name.as_str(), value));
    let list = items(value).iter();
    map.chain(list.map(|value| (value["bridge"].as_str().unwrap_or_default(), value)))
}

/// What is not as it should be.
pub(crate) fn problems(status: &Value) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, database) in objects(status, "databases") {
        if database["connected"] == false {
            let error = fill("{last_error}", database);
            problems.push(format!("database {name} is disconnected: {error}"));
        }
    }
    for (_, bridge) in objects(status, "steering") {
        for (is_so, template) in [
            (
                bridge["converged"] == false,
                "bridge {bridge} has not converged: {last_error}",
            ),
            (
                bridge["foreign_flows"].get(0).is_some(),
                "bridge {bridge} is left to another program: {foreign_flows} of its flows have the place of ours",
            ),
            (
                bridge["contended"] == true,
                "bridge {bridge} is contended: another program has removed {flows_lost} of our flows",
            ),
        ] {
            problems.extend(is_so.then(|| fill(template, bridge)));
        }
    }
    for (bridge, group) in objects(status, "groups") {
        let reasons = ["no_drop", "mac_trouble"].into_iter();
        let reasons = reasons.filter_map(|key| group[key].as_str());
        problems.extend(reasons.map(|reason| format!("bridge {bridge}: {reason}")));
    }
    if status["steering_gate"] != false
        && status["paused"] != true
        && objects(status, "groups").next().is_none()
    {
        let problem = "no bridge is steered: no gateway routers of this node share one, or something is missing (see `left out`)";
        problems.push(problem.to_owned());
    }
    problems.extend(lock_problem("mirror", &status["mirror_lock"]));
    for (bridge, mirror) in objects(status, "mirror") {
        // Older agents have no `mode`.
        let mode = &mirror["mode"];
        let is_unconnected = mode["packet_ins"] == false || mirror["recipients"] == "all";
        if is_unconnected && status["settled"] != false {
            problems.push(format!(
                "bridge {bridge} accepts no OpenFlow connection for packet-ins: followers that resolve one neighbour at the same time wait for each other"
            ));
        }
    }
    for (_, it) in objects(status, "datapath").filter(|(_, it)| !it["error"].is_null()) {
        problems.push(fill("interface {interface} is not attached: {error}", it));
    }
    problems.extend(nodes::problems(status));
    for (_, incident) in objects(status, "incidents") {
        problems.push(fill("{what}; {effect}; to do: {advice}", incident));
    }
    problems
}

/// What a database lock that is not ours means.
fn lock_problem(what: &str, lock: &Value) -> Option<String> {
    match lock.as_str()? {
        "waiting" => Some(format!(
            "another client holds the lock of the {what}, such as another agent of this chassis; this agent waits for it"
        )),
        "stolen" => Some(format!(
            "another client took the lock of the {what}; this agent writes nothing there until it has the lock again"
        )),
        _ => None,
    }
}

fn doing(status: &Value) -> &'static str {
    let mut bridges = objects(status, "steering").peekable();
    let is_left_to_others =
        bridges.peek().is_some() && bridges.all(|(_, bridge)| bridge["standing_down"] == true);
    let waits = objects(status, "steering").any(|(_, it)| it["waits_for_manager"] == true);
    match (status["steering_gate"] == false, status["paused"] == true) {
        (true, false) if is_left_to_others => "another program steers every bridge; observing",
        (true, false) => "observing",
        (true, true) => "observing, and paused (`neighsteer resume` ends that)",
        (false, true) => "paused (`neighsteer resume` ends that)",
        (false, false) if objects(status, "groups").next().is_none() => "nothing to steer",
        (false, false) if is_left_to_others => "another program steers every bridge; observing",
        (false, false) if waits => "waiting for the flows of ovnkube-node",
        (false, false) if status["settled"] == false => "steering, but not all is in place yet",
        (false, false) => "steering and mirroring",
    }
}

fn print(status: &Value, output: &mut Output<'_>) -> io::Result<()> {
    let mode = match status["mode"].as_str() {
        None | Some("full") => String::new(),
        Some(mode) => format!("{mode}, "),
    };
    let agent = fill("agent {version} pid {pid}", status);
    writeln!(output, "{agent}, {mode}{}", doing(status))?;
    for (key, template) in [
        (
            "groups",
            "bridge {bridge} ({bridge_mac}): host {host}, source {source}, {followers} followers, {external_ingress_ports} external-ingress ports",
        ),
        (
            "datapath",
            "datapath {interface}: {mode}, validate {validate}",
        ),
        (
            "steering",
            "steering {bridge}: {flows} flows, {no_flood_ports} no-flood ports, watched: {watched}; since the start {flows_added} flows added, {flows_deleted} deleted, {flows_lost} lost to others",
        ),
    ] {
        for (_, object) in objects(status, key) {
            writeln!(output, "{}", fill(template, object))?;
        }
    }
    for (bridge, mirror) in objects(status, "mirror") {
        let mode = &mirror["mode"];
        let mut templates = vec![
            "{bindings} bindings of {source}, {followers} followers, {rows} rows known",
            "ARP requests and NS of followers: {counters.questions}, unanswered now: {unanswered}",
        ];
        if !mode.is_null() {
            templates.insert(0, "mode {mode.in_use}: {mode.why}");
        }
        if !mirror["lag_ms"].is_null() {
            templates.push("the followers' rows lag by {lag_ms} ms");
        }
        if mirror
            .pointer("/counters/answer/p50")
            .is_some_and(Value::is_u64)
        {
            templates.push(
                "from a request to its row: median {counters.answer.p50} ms, p99 {counters.answer.p99} ms",
            );
        }
        for template in templates {
            writeln!(output, "mirror {bridge}: {}", fill(template, mirror))?;
        }
        if let Some(warning) = mode["warning"].as_str() {
            writeln!(
                output,
                "warning: bridge {bridge}: {warning}; to do: use --mirror auto"
            )?;
        }
        for (_, moving) in objects(mirror, "moving") {
            let macs = items(&moving["macs"]).iter();
            let macs: Vec<&str> = macs.filter_map(Value::as_str).collect();
            let (ip, macs) = (fill("{ip}", moving), macs.join(" and "));
            writeln!(output, "mirror {bridge}: {ip} moves between {macs}")?;
        }
    }
    for router in objects(status, "limited_routers").filter_map(|(_, it)| it.as_str()) {
        writeln!(
            output,
            "limited: {router} has sent too many unanswered ARP requests, and may send {RATE} a second"
        )?;
    }
    output.lines("", nodes::lines(status))?;
    writeln!(
        output,
        "unreadable bindings: {}",
        shown(&status["bad_bindings"])
    )?;
    let skipped = objects(status, "skipped").map(|(_, it)| fill("{object}: {reason}", it));
    output.lines("left out: ", skipped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_shown_with_the_gate_off_too() {
        let of = |steering_gate, paused| {
            let groups = serde_json::json!([{}]);
            doing(&serde_json::json!({
                "steering_gate": steering_gate, "paused": paused, "groups": groups,
            }))
        };
        assert!(of(false, true).contains("paused"));
        assert!(of(true, true).contains("paused"));
        assert_eq!(of(false, false), "observing");
        assert_eq!(of(true, false), "steering and mirroring");
    }

    #[test]
    fn a_node_that_should_be_steered_and_is_not_is_a_problem() {
        let of = |gate, groups: &[u8]| serde_json::json!({ "steering_gate": gate, "paused": false, "groups": groups });
        assert_eq!(problems(&of(false, &[])), Vec::<String>::new());
        assert_eq!(problems(&of(true, &[1])), Vec::<String>::new());
        assert!(problems(&of(true, &[]))[0].contains("no bridge is steered"));
        assert_eq!(doing(&of(true, &[])), "nothing to steer");
    }

    #[test]
    fn a_bridge_without_packet_ins_is_a_problem() {
        let of = |mirror: serde_json::Value| {
            problems(&serde_json::json!({ "steering_gate": false, "mirror": { "br-ex": mirror } }))
        };
        let fine = serde_json::json!({ "recipients": "askers" });
        assert_eq!(of(fine), Vec::<String>::new());
        assert!(of(serde_json::json!({ "recipients": "all" }))[0].contains("packet-ins"));
    }

    #[test]
    fn an_incident_is_a_problem() {
        let incident = serde_json::json!({
            "bridge": "br-ex", "what": "a is claimed by b", "effect": "pods lose a", "advice": "find b",
        });
        let status = serde_json::json!({ "steering_gate": false, "incidents": [incident] });
        assert_eq!(
            problems(&status),
            ["a is claimed by b; pods lose a; to do: find b"]
        );
    }
}
