//! Checks the host's own interface and routes for `why`.

use std::{io, net::IpAddr};

use neighsteer_datapath::netlink::route_to;
use neighsteer_diagnosis::{
    node_checks::has_manager_synced,
    why::{Check, HostRoute, Part, Route},
};
use neighsteer_ovn::model::gateway::Path;
use nix::net::if_::if_indextoname;

use super::examiner::Examiner;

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
