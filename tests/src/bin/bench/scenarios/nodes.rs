//! Measures how long OVN takes to apply a change once the agent has written static MAC bindings for
//! all other nodes.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    process::ExitStatus,
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    demo::report_activity,
    lab::{
        AgentProcess, BRIDGE, Daemon, FlowSet, Lab, LabError, Network, OvnVersion, Release,
        STEERING, node_manifest, wait_until,
    },
    performance::Figure,
};
use serde_json::{Value, json};

/// The timeout for the agent to write all rows, and for OVN to apply a change.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Interval between status requests. Polling faster would slow the agent down.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An address in the masquerade subnet. The agent ignores rows in that subnet.
const UNMANAGED_IP: &str = "169.254.0.99";

/// Starts a separate lab, because static bindings would remain on a shared one.
pub(crate) fn start_lab(ovn: OvnVersion, ovnkube: Release, followers: u16) -> anyhow::Result<Lab> {
    Ok(Lab::builder()
        .udns(followers)
        .release(ovnkube)
        .flows(FlowSet::Base)
        .version(ovn)
        .start()?)
}

pub(crate) fn measure(
    lab: &Lab,
    ovn: OvnVersion,
    node_count: u16,
    figures: &mut Vec<Figure>,
) -> anyhow::Result<()> {
    // Each node has an IPv4 and an IPv6 address.
    let rows = u32::from(lab.state().udns) * u32::from(node_count) * 2;
    let manifests = lab.manifests()?;
    let directory = manifests.directory().display().to_string();
    // Lift the row limit that protects older northd versions.
    let flags = [
        "--nodes",
        &directory,
        "--node-bindings=static",
        "--node-static-rows=10000000",
    ];
    // The agent writes no static bindings until the host's neighbour table confirms a node's MAC.
    let (mac, ipv4, ipv6) = node_addresses(0);
    lab.add_host_neighbours(BRIDGE, [ipv4.into(), ipv6.into()], mac)?;
    let mut agent = lab.agent(STEERING.into_iter().chain(flags))?;
    wait_for_static_rows(lab, &mut agent, 0)?;
    lab.sync()?;

    report_activity(format_args!("writing {rows} rows"));
    let start = Instant::now();
    manifests.write_object("others", &node_list(node_count))?;
    wait_for_static_rows(lab, &mut agent, rows)?;
    // Retry, because a large node can take longer than a single `sync` timeout.
    while let Err(error) = lab.sync() {
        if !matches!(error, LabError::Deadline { .. }) || start.elapsed() > TIMEOUT {
            return Err(error.into());
        }
    }

    let start = Instant::now();
    add_one_row(lab)?;
    let (variant, seconds) = (format!("OVN {ovn}"), start.elapsed().as_secs_f64());
    figures.push(Figure::new(
        "static-one-more",
        &variant,
        rows,
        "s",
        vec![seconds],
    ));
    Ok(())
}

/// Returns the MAC and IP addresses for the given remote node.
fn node_addresses(number: u16) -> (Mac, Ipv4Addr, Ipv6Addr) {
    let [high, low] = number.to_be_bytes();
    (
        Mac([0x02, 0x42, 0xad, 0, high, low]),
        Ipv4Addr::new(172, 18, 32 + high, low),
        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 2, number),
    )
}

/// Builds a list of remote nodes in the format of `kubectl get nodes -o json`.
fn node_list(node_count: u16) -> Value {
    let items = (0..node_count).map(|number| {
        let (mac, ipv4, ipv6) = node_addresses(number);
        node_manifest(
            &format!("ovn-worker{number}.others"),
            &format!("chassis-other-{number}"),
            mac,
            ipv4,
            ipv6,
        )
    });
    json!({"apiVersion": "v1", "kind": "List", "items": items.collect::<Vec<_>>()})
}

/// Waits until the agent is idle and has this many static bindings.
fn wait_for_static_rows(lab: &Lab, agent: &mut AgentProcess, rows: u32) -> anyhow::Result<()> {
    enum Outcome {
        RowsWritten,
        AgentExited(ExitStatus),
    }

    let outcome = wait_until(TIMEOUT, format!("{rows} static bindings"), || {
        if let Ok(Some(exit)) = agent.try_wait() {
            return Ok(Outcome::AgentExited(exit));
        }
        thread::sleep(POLL_INTERVAL);
        let status = lab.status().map_err(|error| error.to_string())?;
        let static_rows = &status["nodes"]["static_rows"];
        let is_ready = status["settled"] == true && status["nodes"]["lock"] == "held";
        let is_idle = static_rows["waiting"] == false && static_rows["in_flight"] == 0;
        let has_converged = is_ready && is_idle && static_rows["synced"] == true;
        if has_converged && static_rows["ours"] == rows {
            Ok(Outcome::RowsWritten)
        } else {
            Err(static_rows.to_string())
        }
    })?;
    match outcome {
        Outcome::AgentExited(exit) => {
            anyhow::bail!("the agent exited with {exit}: {}", agent.log())
        }
        Outcome::RowsWritten => Ok(()),
    }
}

/// Inserts a row and increments `nb_cfg` in one transaction, so that one iteration of northd is
/// measured.
fn add_one_row(lab: &Lab) -> anyhow::Result<()> {
    let read_sequence_number = |column: &str| {
        let rows = lab.with_database(Daemon::Northbound, |northbound| {
            northbound.select("NB_Global", json!([]), &[column])
        })?;
        anyhow::Ok(rows.first().and_then(|row| row[column].as_i64()))
    };
    lab.with_database(Daemon::Northbound, |northbound| {
        northbound.transact(vec![
            json!({"op": "insert", "table": "Static_MAC_Binding", "row": {
                "logical_port": Network(1).external_port(), "ip": UNMANAGED_IP,
                "mac": "0a:58:a9:fe:00:63", "override_dynamic_mac": true,
            }}),
            json!({"op": "mutate", "table": "NB_Global", "where": [],
                "mutations": [["nb_cfg", "+=", 1]]}),
        ])
    })?;

    // `hv_cfg` catches up with `nb_cfg` once ovn-controller has applied the change.
    let target = read_sequence_number("nb_cfg")?;
    wait_until(
        TIMEOUT,
        "OVN to apply one more row",
        || match read_sequence_number("hv_cfg").map_err(|error| error.to_string())? {
            current if current >= target => Ok(()),
            current => Err(format!("hv_cfg is {current:?}, not {target:?}")),
        },
    )?;
    Ok(())
}
