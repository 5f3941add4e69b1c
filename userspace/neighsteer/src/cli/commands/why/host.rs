//! Checks the host's own interface, routes and neighbour entries for `why`.

use std::{io, net::IpAddr};

use neighsteer_contract::why::Outcome;
use neighsteer_datapath::netlink::{all_neighbours, route_to};
use neighsteer_diagnosis::{
    node_checks::has_manager_synced,
    why::{Check, HostRoute, Part, Route},
};
use neighsteer_ovn::model::gateway::{Path, known_macs::share_load_balancing_group};
use nix::net::if_::if_indextoname;

use super::{examiner::Examiner, wire::ProbeResult};
use crate::agent::monitor::kernel::host_interface;

/// Returns the faults of the host's interface, and how the host's route differs from `route`.
pub(super) async fn checks(
    examiner: &Examiner<'_>,
    route: &Route,
    path: &Path,
) -> anyhow::Result<Vec<Check>> {
    let Examiner {
        data_source: source,
        group,
        ..
    } = *examiner;
    let links = source.host_links(group)?;
    if let Some(fault) = links.interface_fault(group) {
        let found = format!("{}; {}", fault.what, fault.effect);
        return Ok(vec![Part::Route.failed(found, fault.advice)]);
    }

    let mut checks = Vec::new();
    if let Some(fault) = links.lost_setup(group)
        && let Ok(flows) = source.flows(&group.bridge).await
        && has_manager_synced(group, &flows)
    {
        checks.push(Part::Route.note(format!(
            "{}; {}; to do: {}",
            fault.what, fault.effect, fault.advice
        )));
    }
    // A bundle has no routes, and those of a DPU are not its host's. A further bridge is there to
    // take pods another way than the host.
    if source.bundle().is_none()
        && group.is_default_bridge()
        && links.host_interface(group).is_some()
    {
        checks.extend(check_route(examiner, route, path, examiner.query.address));
    }
    Ok(checks)
}

/// In local gateway mode, continues `route` with the host's own, if that leaves by the bridge.
pub(super) fn follow_route(examiner: &Examiner<'_>, route: &mut Route) {
    let (group, address) = (examiner.group, examiner.query.address);
    if route.is_by_host
        && examiner.data_source.bundle().is_none()
        && let Ok(Some(found)) = route_to(address)
        && let Ok(interface) = if_indextoname(found.interface)
        && interface.as_bytes() == host_interface(group).as_bytes()
        && let neighbour = found.next_hop.unwrap_or(address)
        && examiner.gateway.role(neighbour).is_neighbor()
    {
        let way = match found.next_hop {
            Some(hop) => format!("through {hop}"),
            None => "directly".to_owned(),
        };
        route.neighbors = vec![neighbour];
        route.check = Part::Route.ok(format!(
            "pod traffic leaves through the host (gateway mode local), which reaches {address} \
             {way} on {}",
            interface.to_string_lossy()
        ));
    }
}

/// Checks the wire and the host's own neighbour entry, for packets that the host routes.
pub(super) async fn examine(
    examiner: &Examiner<'_>,
    neighbour: IpAddr,
) -> anyhow::Result<(ProbeResult, Vec<Check>)> {
    let Examiner { group, gateway, .. } = *examiner;
    let interface = host_interface(group);
    // Read the entry first, because the probe's reply may correct it.
    let entries = match examiner.data_source.bundle() {
        Some(_) => None,
        None => all_neighbours(&interface).ok(),
    };
    let entry = entries
        .as_ref()
        .and_then(|entries| entries.get(&neighbour).copied());
    let probe = examiner.probe_if_allowed(neighbour, entry).await?;

    let mut wire = probe.wire.check(group, gateway, neighbour);
    // The routers' rows may differ from the host's entry, but these packets do not use them.
    if wire.part == Part::Binding {
        wire.outcome = Outcome::Unknown;
    }
    let has_wire_failed = wire.outcome == Outcome::Wrong;
    let binding = match (entry, probe.wire.mac(gateway)) {
        (Some(entry), Some(mac)) if entry != mac && !share_load_balancing_group(entry, mac) => Some(Part::Binding.failed(
            format!(
                "the host had {entry} for {neighbour} on {interface}, but that address is at {mac}"
            ),
            format!("`ip neigh del {neighbour} dev {interface}` makes the kernel resolve it again"),
        )),
        _ if has_wire_failed || entries.is_none() => None,
        (Some(entry), _) => Some(Part::Binding.ok(format!(
            "the host has {entry} for {neighbour} on {interface}"
        ))),
        (None, _) => Some(Part::Binding.ok(format!(
            "the host had no MAC for {neighbour}, and will resolve it when a pod sends traffic"
        ))),
    };
    Ok((probe, std::iter::once(wire).chain(binding).collect()))
}

fn check_route(
    examiner: &Examiner<'_>,
    route: &Route,
    path: &Path,
    address: IpAddr,
) -> Option<Check> {
    let role = examiner.gateway.role(address);
    match (path, route_to(address)) {
        _ if role.is_own() => None,
        (Path::External { .. } | Path::NoRoute(_), Ok(Some(found))) => {
            let interface = if_indextoname(found.interface).ok()?;
            let host_route = HostRoute {
                interface: interface.to_string_lossy().into_owned(),
                next_hop: found.next_hop,
                is_default: found.is_default,
            };
            host_route.compare(examiner.group, route, address)
        }
        (Path::Host, Err(error)) if error.kind() == io::ErrorKind::NetworkUnreachable => {
            Some(Part::Route.note(format!(
                "the node has no default gateway, and the host has no other route to {address}"
            )))
        }
        _ => None,
    }
}
