//! The time from a gateway's gratuitous ARP with a new MAC until the last gateway router forwards to that MAC.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer::ids::Mac;
use neighsteer_tests::{
    demo::{say, wait_until_idle},
    frames::arp_announcement,
    lab::{FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, LabError, wait_until},
    performance::{Figure, variant},
    southbound::now,
};

use crate::{
    mirror::{Kind, Mirror},
    node::{AGE_S, legacy},
    plan::Plan,
};

/// Between two flow dumps, each of which starts a program.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A router that does not have the new MAC by then never gets it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// For all routers to have the gateway's first MAC.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    legacy(lab)?;
    figures.push(rounds(lab, plan, variant::LEGACY, &mut Mirror::None)?);
    lab.set_flows(FlowSet::Base)?;
    for kind in [Kind::Reference, Kind::All, Kind::Asked] {
        lab.clear_mac_bindings()?;
        let mut mirror = Mirror::start(lab, kind, AGE_S)?;
        figures.push(rounds(lab, plan, kind.name(), &mut mirror)?);
    }
    Ok(())
}

fn rounds(
    lab: &Lab,
    plan: &Plan,
    variant: &str,
    mirror: &mut Mirror<'_>,
) -> anyhow::Result<Figure> {
    let routers = lab.networks().count();
    let (mut times, mut late) = (Vec::new(), Vec::new());
    let (mut mac, rounds) = (GATEWAY_MAC, plan.rounds.max(3));
    for round in 1..=rounds {
        say(format_args!("{variant}, round {round}"));
        let table = known_to_all(lab, mac)?;
        mirror.settle()?;
        wait_until_idle(lab)?;
        mac = Mac([0x02, 0xee, 0, 0, fastrand::u8(..), round]);
        match announce(lab, &table, mac)? {
            Ok(time) => times.push(time.as_secs_f64() * 1e3),
            Err(forward) => late.push(forward),
        }
        // The majority of the rounds decides.
        if late.len() * 2 > rounds.into() {
            times.clear();
            break;
        }
    }
    let note = late.iter().min().map(|least| {
        let seconds = TIMEOUT.as_secs();
        format!("{least} of {routers} routers had the new MAC after {seconds} s, in {} of {rounds} rounds", late.len())
    });
    let figure = Figure::new("gateway", variant, lab.state().udns, "ms", times);
    Ok(Figure {
        rounds: rounds.into(),
        ..figure.note(note)
    })
}

/// The time until all routers forward to this MAC, or else how many do at the timeout.
fn announce(lab: &Lab, table: &str, mac: Mac) -> anyhow::Result<Result<Duration, usize>> {
    let routers = lab.networks().count();
    let start = Instant::now();
    lab.send_from_outside(&[arp_announcement(mac, GATEWAY_IPV4)], Duration::ZERO)?;
    loop {
        let forward = binding_flows(lab, &[table], mac)?.len();
        if forward >= routers {
            return Ok(Ok(start.elapsed()));
        }
        if start.elapsed() > TIMEOUT {
            return Ok(Err(forward));
        }
        // `wait_until` polls too seldom to measure with.
        thread::sleep(POLL_INTERVAL);
    }
}

/// Gives every router the gateway's row, as on a node whose networks all have traffic. Returns the OpenFlow table of MAC
/// bindings as `table=N`: its number depends on OVN's release.
fn known_to_all(lab: &Lab, mac: Mac) -> anyhow::Result<String> {
    let gateway = GATEWAY_IPV4.to_string();
    let has = lab.mac_bindings(GATEWAY_IPV4.into())?;
    for network in lab.networks() {
        let port = network.external_port();
        match has.iter().find(|row| row.logical_port == port) {
            Some(row) if row.mac == mac.to_string() => continue,
            Some(_) => lab.delete_mac_binding(network, &gateway)?,
            None => {}
        }
        let timestamp = u64::try_from(now())?;
        match lab.insert_mac_binding(network, &gateway, &mac.to_string(), timestamp) {
            // The mirror was faster.
            Ok(()) | Err(LabError::Transaction { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let routers = lab.networks().count();
    let flows = wait_until(
        SETUP_TIMEOUT,
        "all routers to know the gateway",
        || match binding_flows(lab, &[], mac).map_err(|error| error.to_string())? {
            flows if flows.len() >= routers => Ok(flows),
            flows => Err(format!("{} of {routers}", flows.len())),
        },
    )?;
    let mut fields = flows.iter().flat_map(|flow| flow.split([' ', ',']));
    let table = fields.find(|field| field.starts_with("table="));
    Ok(table.context("the flows name no table")?.to_owned())
}

/// The flows, one for each router, that send packets for the gateway to this MAC.
fn binding_flows(lab: &Lab, filter: &[&str], mac: Mac) -> anyhow::Result<Vec<String>> {
    let flows = lab.ofctl_on("br-int", &["--no-stats", "dump-flows"], filter)?;
    let gateway = format!("reg0={:#x},", GATEWAY_IPV4.to_bits());
    let mac = mac.to_string();
    let is_binding = |flow: &&str| {
        let (matches, actions) = flow.split_once("actions=").unwrap_or_default();
        matches.contains(&gateway) && actions.contains(&mac)
    };
    Ok(flows
        .lines()
        .filter(is_binding)
        .map(str::to_owned)
        .collect())
}
