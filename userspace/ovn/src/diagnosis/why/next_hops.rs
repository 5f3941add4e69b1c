//! Routes that OVN does not use, and next hops that share a route.

use std::net::IpAddr;

use super::{Check, Part};
use crate::{
    base::text::names,
    model::{
        gateway::{Northbound, Unused},
        topology::GatewayRouter,
    },
};

/// A failed route check, if BFD has taken out every next hop of a route or policy. `instead` describes the path that
/// packets now take.
pub(super) fn check_outage(unused: &[Unused], instead: &str) -> Option<Check> {
    let lost = unused
        .iter()
        .filter(|hop| hop.is_bfd_down && !hop.is_replaced);
    let Unused { router, rule, .. } = lost.clone().next()?;
    let hops = names(lost.filter(|hop| hop.rule == *rule).map(|hop| hop.next_hop));
    Some(Part::Route.wrong(
        format!("OVN has taken out {rule} of {router}, because BFD to {hops} is down. Instead, {instead}"),
        "check the BFD daemon of each next hop, and that UDP port 3784 passes; `ovn-nbctl list BFD` shows the sessions",
    ))
}

/// Text to append to a route check: the next hops whose BFD is down, and the first that no router port leads to.
pub(super) fn describe(unused: &[Unused]) -> String {
    let down = unused.iter().filter(|hop| hop.is_bfd_down);
    let down = names(down.map(|hop| hop.next_hop));
    let down =
        (!down.is_empty()).then(|| format!("; BFD to {down} is down, so OVN sends nothing there"));
    let without_port = unused.iter().find(|hop| !hop.is_bfd_down).map(|hop| {
        let Unused { router, rule, next_hop, .. } = hop;
        format!("; northd ignores the next hop {next_hop} of {rule}, since no port of {router} leads to it")
    });
    down.into_iter().chain(without_port).collect()
}

/// A note on why OVN still sends to `dead`, one of `next_hops` that does not answer. `None` if it is the only next hop,
/// and its BFD session is absent or down.
#[must_use]
pub fn explain_dead_next_hop(
    northbound: &Northbound,
    router: &GatewayRouter,
    next_hops: &[IpAddr],
    dead: IpAddr,
) -> Option<Check> {
    let others = names(next_hops.iter().filter(|hop| **hop != dead));
    let share = (!others.is_empty())
        .then(|| format!("ECMP sends some connections to {dead}, and the others to {others}"));
    let cause = match northbound.routes.session(&router.external_port, dead) {
        Some(session) if !session.is_down => Some(format!(
            "the BFD row of {dead} does not say `down`: if it stays so, check that ovn-controller and northd run"
        )),
        _ => share.is_some().then(|| {
            format!("without BFD, OVN keeps the route through {dead} until it is deleted")
        }),
    };
    let clauses: Vec<_> = share.into_iter().chain(cause).collect();
    (!clauses.is_empty()).then(|| Part::Route.note(clauses.join("; ")))
}
