//! From a gateway's new MAC on the wire to the last gateway router that forwards with it.

use std::{
    thread,
    time::{Duration, Instant},
};

use neighsteer::ids::Mac;
use neighsteer_tests::{
    demo::{say, wait_until_idle},
    frames::arp_announcement,
    lab::{FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, LabError, wait_until},
    performance::Figure,
    southbound::now,
};

use super::steps::{Plan, legacy};
use crate::{
    mirror::node::AGE_S,
    ways::{Mirror, Way},
};

/// Where ovn-controller puts the MACs of neighbours.
const TABLE: &str = "table=66";
/// Between two looks, each of which starts a program.
const PAUSE: Duration = Duration::from_millis(2);
/// Routers that have not followed by then will not.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long all routers may take to know the gateway at first.
const KNOWN: Duration = Duration::from_secs(60);

/// Measures today's node and all ways to mirror on one lab.
///
/// # Errors
/// When lab or mirror do not do their part.
pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    legacy(lab)?;
    figures.push(rounds(lab, plan, "legacy", &mut Mirror::Nobody)?);
    lab.set_flows(FlowSet::Base)?;
    for way in [Way::Usual, Way::All, Way::Asked] {
        lab.clear_mac_bindings()?;
        let mut mirror = Mirror::start(lab, way, AGE_S)?;
        figures.push(rounds(lab, plan, way.name(), &mut mirror)?);
    }
    Ok(())
}

fn rounds(lab: &Lab, plan: &Plan, way: &str, mirror: &mut Mirror<'_>) -> anyhow::Result<Figure> {
    let routers = lab.networks().count();
    let (mut times, mut late) = (Vec::new(), Vec::new());
    let (mut mac, rounds) = (GATEWAY_MAC, plan.rounds.max(3));
    for round in 1..=rounds {
        say(format_args!("{way}, round {round}"));
        known_to_all(lab, mac)?;
        mirror.settle()?;
        wait_until_idle(lab)?;
        mac = Mac([0x02, 0xee, 0, 0, fastrand::u8(..), round]);
        match announced(lab, mac)? {
            Ok(time) => times.push(time.as_secs_f64() * 1e3),
            Err(forward) => late.push(forward),
        }
        // Half of the rounds decide.
        if late.len() * 2 > rounds.into() {
            times.clear();
            break;
        }
    }
    let note = late.iter().min().map(|least| {
        let seconds = TIMEOUT.as_secs();
        format!("{least} of {routers} routers had the new MAC after {seconds} s, in {} of {rounds} rounds", late.len())
    });
    let figure = Figure::new("gateway", way, lab.state().udns, "ms", times);
    Ok(Figure {
        rounds: rounds.into(),
        ..figure.note(note)
    })
}

/// How long it takes until all routers forward with it; or how many do when time is over.
fn announced(lab: &Lab, mac: Mac) -> anyhow::Result<Result<Duration, usize>> {
    let routers = lab.networks().count();
    let start = Instant::now();
    lab.send_from_outside(&[arp_announcement(mac, GATEWAY_IPV4)], Duration::ZERO)?;
    loop {
        let forward = forwarding(lab, mac)?;
        if forward >= routers {
            return Ok(Ok(start.elapsed()));
        }
        if start.elapsed() > TIMEOUT {
            return Ok(Err(forward));
        }
        // Until the deadline above; `wait_until` looks too seldom to measure with.
        thread::sleep(PAUSE);
    }
}

/// Every network talks to the gateway, so every router has its row.
fn known_to_all(lab: &Lab, mac: Mac) -> anyhow::Result<()> {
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
            // The mirror was quicker.
            Ok(()) | Err(LabError::Transaction { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let routers = lab.networks().count();
    wait_until(
        KNOWN,
        "all routers to know the gateway",
        || match forwarding(lab, mac).map_err(|error| error.to_string())? {
            forward if forward >= routers => Ok(()),
            forward => Err(format!("{forward} of {routers}")),
        },
    )?;
    Ok(())
}

/// Gateway routers that send packets for the gateway to this MAC.
fn forwarding(lab: &Lab, mac: Mac) -> anyhow::Result<usize> {
    let flows = lab.ofctl_on("br-int", &["--no-stats", "dump-flows"], &[TABLE])?;
    let (gateway, mac) = (
        format!("reg0={:#x},", GATEWAY_IPV4.to_bits()),
        mac.to_string(),
    );
    let flows = flows.lines();
    Ok(flows
        .filter(|flow| flow.contains(&gateway) && flow.contains(&mac))
        .count())
}
