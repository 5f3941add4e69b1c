//! Builds the messages that `why` prints about next hops that are disabled by BFD, ignored by
//! northd, or dead but still in use.

use std::net::IpAddr;

use neighsteer_contract::words::names;
use neighsteer_ovn::model::{
    gateway::{Northbound, UnusedNextHop},
    topology::GatewayRouter,
};

use super::{Check, Part};

/// Returns a failed check if BFD has disabled every next hop for a route or policy. `fallback`
/// describes the path that packets take instead.
pub(super) fn check_outage(unused: &[UnusedNextHop], fallback: &str) -> Option<Check> {
    let down_hops = unused
        .iter()
        .filter(|hop| hop.is_bfd_down && !hop.has_alternative);
    let UnusedNextHop { router, rule, .. } = down_hops.clone().next()?;
    let hops = names(
        down_hops
            .filter(|hop| hop.rule == *rule)
            .map(|hop| hop.next_hop),
    );
    Some(Part::Route.failed(
        format!(
            "OVN has withdrawn {rule} of {router}, because BFD to {hops} is down. Instead, \
             {fallback}"
        ),
        "check the BFD daemon of each next hop, and that UDP port 3784 is not blocked; \
         `ovn-nbctl list BFD` shows the sessions",
    ))
}

/// Builds a suffix for the route check's message. It lists next hops whose BFD session is down, and
/// the first one that is unreachable from any router port.
pub(super) fn describe_unused(unused: &[UnusedNextHop]) -> String {
    let down = unused.iter().filter(|hop| hop.is_bfd_down);
    let down = names(down.map(|hop| hop.next_hop));
    let mut clauses = Vec::new();
    if !down.is_empty() {
        clauses.push(format!(
            "; BFD to {down} is down, so OVN sends nothing there"
        ));
    }
    if let Some(hop) = unused.iter().find(|hop| !hop.is_bfd_down) {
        let UnusedNextHop {
            router,
            rule,
            next_hop,
            ..
        } = hop;
        clauses.push(format!(
            "; northd ignores the next hop {next_hop} of {rule}, since no port of {router} leads \
             to it"
        ));
    }
    clauses.concat()
}

/// Explains why OVN still routes through the unresponsive next hop `dead`. Returns `None` if it is
/// the only next hop and its BFD session is absent or down.
#[must_use]
pub fn explain_dead_next_hop(
    northbound: &Northbound,
    router: &GatewayRouter,
    next_hops: &[IpAddr],
    dead: IpAddr,
) -> Option<Check> {
    let others = names(next_hops.iter().filter(|hop| **hop != dead));
    let mut clauses = Vec::new();
    if !others.is_empty() {
        clauses.push(format!(
            "ECMP sends some connections to {dead}, and the others to {others}"
        ));
    }

    let session = northbound.routes.session(&router.external_port, dead);
    if session.is_some_and(|session| !session.is_down) {
        clauses.push(format!(
            "the BFD row of {dead} does not say `down`: if this persists, check that \
             ovn-controller and northd are running"
        ));
    } else if !others.is_empty() {
        clauses.push(format!(
            "without BFD, OVN keeps the route through {dead} until it is deleted"
        ));
    }

    if clauses.is_empty() {
        return None;
    }
    Some(Part::Route.note(clauses.join("; ")))
}
