//! Implements `neighsteer status`, which queries the running agent and prints a health summary,
//! optionally followed by per-bridge details.

pub(crate) mod nodes;
mod summary;
mod wait;

use std::{io, time::Duration};

use clap::ValueEnum as _;
use neighsteer_contract::{
    health::Level,
    status::{TOO_OLD, is_too_old, shared_lookup_warning},
    words::count,
};
use neighsteer_ovn::{
    mirroring::{
        mirror,
        shared_lookup::{self, State},
    },
    steering::{plan::COOKIE, redirect},
};

use self::{
    summary::Verbosity,
    wait::{health_after_wait, wait_until_healthy},
};
use crate::{
    agent::{
        api::{agent_status::AgentStatus, problems::problems},
        ebpf::datapath_status::DatapathStatus,
        steering::{BridgeSteering, lasting::Lasting},
    },
    cli::{
        args::{connection::StateArgs, values::seconds},
        output::{Finding, print::Output},
    },
};

/// The flags of `neighsteer status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The output begins with OK, WARNING or NOT OK, and the worst finding.
The exit code is 1 if an agent problem or an incident is listed, and 2 if no agent answers.

Examples:
  neighsteer status
  neighsteer status --details
  neighsteer status --wait=2m
  neighsteer status --output json | jq .mirror")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    state: StateArgs,
    /// Also print the flows, the mirror's rows, all incidents, and why a bridge needs healing or steering
    #[arg(long)]
    details: bool,
    /// Wait until the agent itself is healthy and runs with the settings that its file has now, for
    /// 5 minutes or the given time. Incidents then do not change the exit code
    #[arg(long, value_name = "SECONDS", value_parser = seconds(0..=86_400))]
    #[arg(num_args = 0..=1, default_missing_value = "5m")]
    wait: Option<u64>,
}

/// Prints the agent's status and returns [`Finding::Found`] if there are any problems.
pub(crate) async fn run(args: &StatusArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let timeout = Duration::from_secs(args.wait.unwrap_or(0));
    let mut status = wait_until_healthy(&args.state.state_dir, timeout).await?;
    anyhow::ensure!(!is_too_old(status.version), TOO_OLD);
    let problems = problems(&status);
    status.set("problems", serde_json::to_value(&problems)?);
    let health = match args.wait {
        Some(seconds) => health_after_wait(&status, seconds),
        None => status.health(),
    };
    status.set("health", serde_json::to_value(&health)?);
    output.report(&status, |output| {
        let verbosity = if args.details {
            Verbosity::Detailed
        } else {
            Verbosity::Brief
        };
        output.lines("", summary::lines(&status, &health, verbosity))?;
        if args.details {
            print_details(&status, output)?;
        }
        Ok(())
    })?;
    Ok(Finding::found_if(health.level == Level::NotOk))
}

fn print_details(status: &AgentStatus, output: &mut Output<'_>) -> io::Result<()> {
    for group in &status.groups {
        let followers = count(group.followers.len(), "follower");
        let ports = count(group.external_ingress_ports.len(), "external-ingress port");
        let bridge = &group.bridge;
        let mac = group.bridge_mac;
        let source = &group.source;
        let host = &group.host;
        writeln!(
            output,
            "bridge {bridge} ({mac}): source {source}, {followers}, {ports}, host on port {host}"
        )?;
    }
    output.lines("", status.datapath.iter().filter_map(datapath_line))?;
    // Lasting flows are those that survive ovnkube-node's periodic `replace-flows`.
    let lasting_by_bridge = status.lasting_flows.as_ref();
    for steering in &status.steering {
        let lasting = lasting_by_bridge.and_then(|bridges| bridges.get(&*steering.bridge));
        output.lines(
            &format!("steering {}: ", steering.bridge),
            steering_lines(steering, lasting),
        )?;
    }
    for (bridge, mirror) in &status.mirror {
        output.lines(&format!("mirror {bridge}: "), mirror_lines(mirror))?;
    }
    for (bridge, lookup) in status.shared_lookup.iter().flatten() {
        if lookup.state != State::Unavailable {
            writeln!(output, "mirror {bridge}: {}", describe_lookup(lookup))?;
        }
    }
    for (bridge, redirects) in &status.redirects {
        output.lines(&format!("redirect {bridge}: "), redirect_lines(redirects))?;
    }
    output.lines("", nodes::lines(status))?;
    if status.bad_bindings > 0 {
        let rows = count(status.bad_bindings, "MAC_Binding row");
        writeln!(
            output,
            "since startup, the agent has ignored {rows} with an empty or invalid IP or MAC address"
        )?;
    }
    output.lines("left out: ", &status.skipped)
}

/// Describes an interface's eBPF program. Returns `None` if attaching failed, since that is
/// reported as a problem instead.
fn datapath_line(datapath: &DatapathStatus) -> Option<String> {
    let validation = match datapath.validate {
        "off" => "NDP is not validated".to_owned(),
        "count" => "invalid NDP is counted".to_owned(),
        "drop" => "invalid NDP is dropped".to_owned(),
        other => format!("--validate is {other}"),
    };
    let state = match datapath.mode {
        Some(mode) => format!("the eBPF program is attached with {mode}; {validation}"),
        None if datapath.error.is_some() => return None,
        None => "the eBPF program is not attached yet".to_owned(),
    };
    Some(format!("datapath {}: {state}", datapath.interface))
}

/// Describes our flows on one bridge. `lasting` says whether they survive ovnkube-node's periodic
/// `replace-flows`.
fn steering_lines(steering: &BridgeSteering, lasting: Option<&Lasting>) -> Vec<String> {
    let flows = steering.flows;
    let ports = steering.no_flood_ports;
    let totals = if flows == 0 && ports == 0 {
        "the agent has no flows on this bridge".to_owned()
    } else {
        format!(
            "{} with the cookie {COOKIE} (excluding fallback flows; ovs-ofctl lists a lasting \
             flow twice), {}",
            count(flows, "steering flow"),
            count(ports, "no-flood port")
        )
    };
    let mut lines = vec![totals];

    let lasting_note = match lasting {
        Some(Lasting::Yes) => Some("no other program has removed these flows in the past minute"),
        Some(Lasting::No) => Some(
            "the flows do not last: another program removed some in the past minute, and steering has a \
             short gap each time",
        ),
        Some(Lasting::Off) => Some("lasting flows are off"),
        Some(Lasting::Unknown) | None => None,
    };
    if let Some(note) = lasting_note {
        lines.push(note.to_owned());
    }

    let addresses = steering.service_addresses;
    let excess = steering.service_addresses_over_max;
    if addresses > 0 && excess == 0 {
        lines.push(format!(
            "requests for {addresses} of the service addresses are not forwarded to followers"
        ));
    } else if addresses > 0 {
        lines.push(format!(
            "requests for {addresses} of the service addresses (the maximum) are not forwarded to \
             followers; requests for {excess} more reach every gateway router"
        ));
    }

    let added = steering.flows_added;
    let deleted = steering.flows_deleted;
    let lost = steering.flows_lost;
    if added > 0 || deleted > 0 || lost > 0 {
        let loss_note = if lost > 0 && matches!(lasting, Some(Lasting::Off) | None) {
            " (ovnkube-node regularly replaces all flows)"
        } else {
            ""
        };
        lines.push(format!(
            "since startup, the agent has added {} and deleted {deleted}; other programs have \
             removed {lost}{loss_note}",
            count(added, "flow")
        ));
    }
    if steering.flows > 0 && !steering.watched {
        lines.push(
            "no OpenFlow flow monitor is active, so a removed flow is not restored until the \
             next check (--check-interval)"
                .to_owned(),
        );
    }
    lines
}

/// Describes the mirror mode, which determines the neighbours copied to the followers.
pub(super) fn describe_mode(mode: &mirror::ModeStatus) -> String {
    let name = mode.setting.to_possible_value();
    let name = name.as_ref().map_or("", |value| value.get_name());
    format!("mode {name} ({})", mode.why)
}

/// Describes the state of the shared lookup, including the reason if it is not in use.
pub(super) fn describe_lookup(lookup: &shared_lookup::Status) -> String {
    let state = match lookup.state {
        State::Active => "in use: a follower without a row uses the source's binding",
        State::Starting => "starting",
        State::Off => "off",
        State::Unavailable => return shared_lookup_warning(lookup.reason.as_deref()),
    };
    let reason = lookup.reason.as_ref().map(|reason| format!(": {reason}"));
    format!("the shared lookup is {state}{}", reason.unwrap_or_default())
}

fn mirror_lines(mirror: &mirror::Status) -> Vec<String> {
    let mut lines: Vec<_> = mirror.mode.iter().map(describe_mode).collect();
    lines.push(format!(
        "{} has {} for {}; these routers have {} in total",
        mirror.source.as_deref().unwrap_or("the source"),
        count(mirror.bindings, "binding"),
        count(mirror.followers, "follower"),
        count(mirror.rows, "MAC_Binding row"),
    ));
    let requests = mirror.counters.requests;
    if requests > 0 {
        lines.push(format!(
            "followers have sent {requests} ARP requests and NS since startup, with {} currently \
             unanswered",
            mirror.unanswered
        ));
    }
    if let Some(lag_ms) = mirror.lag_ms {
        lines.push(format!("the followers' rows lag by {lag_ms} ms"));
    }
    let request_to_write_ms = &mirror.counters.answer;
    if let Some(median) = request_to_write_ms.percentile(50)
        && let Some(p99) = request_to_write_ms.percentile(99)
    {
        lines.push(format!(
            "a requested row is written within {median} ms (median) or {p99} ms (p99)"
        ));
    }
    for flapping in &mirror.flapping_neighbours {
        let [first, second] = flapping.macs;
        lines.push(format!(
            "{} moves between {first} and {second}",
            flapping.ip
        ));
    }
    lines
}

fn redirect_lines(redirects: &redirect::Status) -> Vec<String> {
    let mut lines: Vec<_> = redirects.active.iter().map(ToString::to_string).collect();
    let started = redirects.started;
    let skipped = redirects.skipped;
    if started > 0 || skipped > 0 {
        let started = count(started, "redirect");
        lines.push(format!(
            "since startup, the agent has made {started} and skipped {skipped}"
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{agent::api::health::activity, cli::output::tests::printed};

    const GATE_ON: bool = true;
    const GATE_OFF: bool = false;

    pub(super) fn problems(status: &AgentStatus) -> Vec<String> {
        super::problems(status)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    pub(super) fn parse_status(json: Value) -> AgentStatus {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn details_pluralise_counts_and_omit_normal_state() {
        let status = parse_status(json!({
            "version": "1.0.0", "node": "a", "pid": 7, "steering_gate": true, "settled": true,
            "groups": [{ "bridge": "br-ex", "bridge_mac": "02:00:00:00:00:01", "host": "LOCAL",
                "source": "GR_a", "followers": ["GR_blue"], "external_ingress_ports": ["eth1"] }],
            "steering": [{ "bridge": "br-ex", "flows": 2, "no_flood_ports": 1, "watched": true }],
            "lasting_flows": { "br-ex": "yes" },
            "mirror": { "br-ex": { "source": "GR_a", "bindings": 1, "followers": 1, "rows": 2 } },
        }));
        assert_eq!(
            printed(|output| print_details(&status, output)),
            "\
bridge br-ex (02:00:00:00:00:01): source GR_a, 1 follower, 1 external-ingress port, host on port LOCAL
steering br-ex: 2 steering flows with the cookie 0x6e65696768737472 (excluding fallback flows; ovs-ofctl lists a lasting flow twice), 1 no-flood port
steering br-ex: no other program has removed these flows in the past minute
mirror br-ex: GR_a has 1 binding for 1 follower; these routers have 2 MAC_Binding rows in total
"
        );
    }

    #[test]
    fn shared_lookup_warns_only_when_unavailable() {
        for state in ["active", "starting", "off", "unavailable"] {
            let lookup = json!({ "state": state, "reason": "no table" });
            let status = parse_status(json!({ "shared_lookup": { "br-ex": lookup } }));
            let text = summary::lines(&status, &status.health(), Verbosity::Detailed).join("\n")
                + &printed(|output| print_details(&status, output));
            assert!(text.contains("no table"), "{text}");
            for phrase in ["warning: ", "may wait a second"] {
                assert_eq!(text.contains(phrase), state == "unavailable", "{text}");
            }
            assert_eq!(problems(&status), Vec::<String>::new());
        }
    }

    #[test]
    fn pause_is_shown_regardless_of_steering_gate() {
        let activity_with = |steering_gate, paused| {
            let groups = json!([{}]);
            activity(&parse_status(json!({
                "steering_gate": steering_gate, "paused": paused, "groups": groups, "settled": true,
            })))
        };
        let paused = |steering_gate| activity_with(steering_gate, true);
        let unpaused = |steering_gate| activity_with(steering_gate, false);
        assert!(paused(GATE_OFF).contains("paused"));
        assert!(paused(GATE_ON).contains("paused"));
        assert_eq!(unpaused(GATE_OFF), "observing");
        assert_eq!(unpaused(GATE_ON), "steering and mirroring");
    }

    #[test]
    fn steering_without_groups_is_a_problem() {
        let status = |gate, groups: &[Value]| {
            parse_status(json!({ "steering_gate": gate, "groups": groups }))
        };
        assert_eq!(problems(&status(GATE_OFF, &[])), Vec::<String>::new());
        assert_eq!(
            problems(&status(GATE_ON, &[json!({})])),
            Vec::<String>::new()
        );
        assert!(problems(&status(GATE_ON, &[]))[0].contains("no bridge is steered"));
        assert_eq!(
            activity(&status(GATE_ON, &[])),
            "idle: there is nothing to steer"
        );
    }

    #[test]
    fn missing_packet_ins_are_a_problem() {
        let problems_with = |mirror: Value| {
            problems(&parse_status(
                json!({ "settled": true, "mirror": { "br-ex": mirror } }),
            ))
        };
        let connected = json!({ "mode": { "packet_ins": true } });
        assert_eq!(problems_with(connected), Vec::<String>::new());
        let disconnected = json!({ "mode": { "packet_ins": false } });
        assert!(problems_with(disconnected)[0].contains("packet-ins"));
    }

    #[test]
    fn incidents_are_listed_as_problems() {
        let incident = json!({
            "bridge": "br-ex", "what": "a is claimed by b", "effect": "pods lose a", "advice": "find b",
        });
        let status = parse_status(json!({ "incidents": [incident] }));
        assert_eq!(
            problems(&status),
            ["a is claimed by b; pods lose a; to do: find b"]
        );
        assert_eq!(
            json!(super::problems(&status)),
            json!([{"found": "a is claimed by b; pods lose a", "advice": "find b", "is_incident": true}])
        );
    }
}
