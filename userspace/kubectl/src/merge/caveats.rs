//! Derives caveats, which warn that a node's response is incomplete or uncertain. Caveats are
//! printed but are not treated as findings.

use neighsteer_contract::{
    audit::Audit,
    incidents::Incidents,
    lists::Count,
    neighbors::Neighbor,
    status::{Status, shared_lookup_warning},
    text::Text,
    words::count,
};

/// Returns caveats for a status response. These cover bundles without a list of problems, bridges
/// without frame counters, mirror and shared lookup warnings, and objects excluded from the
/// topology.
pub(crate) fn for_status(status: &Status) -> Vec<Text> {
    let mut caveats = Vec::new();
    if status.problems.is_none() {
        let message = "a bundle of 0.1.0 lists no problems, so only its databases, its eBPF \
             programs, its convergence and its incidents are judged";
        caveats.push(message.to_owned());
    }
    for group in status.groups.iter() {
        let bridge = &group.bridge;
        if let Some(reason) = &group.not_counted {
            caveats.push(format!("frames of {bridge} are not counted: {reason}"));
        }
    }
    for (bridge, lookup) in &status.shared_lookup {
        if &*lookup.state == "unavailable" {
            let warning = shared_lookup_warning(lookup.reason.as_deref());
            caveats.push(format!("bridge {bridge}: {warning}"));
        }
    }
    let Count(skipped_count) = status.skipped;
    if skipped_count > 0 {
        let objects = count(skipped_count, "object");
        caveats.push(format!(
            "the topology leaves out {objects}; see `neighsteer topology`"
        ));
    }
    caveats.into_iter().map(Text::new).collect()
}

/// Returns a caveat for each bridge where incident detection is limited.
pub(crate) fn for_incidents(incidents: &Incidents) -> Vec<Text> {
    incidents
        .not_seen
        .iter()
        .map(|(bridge, reason)| Text::new(format!("{bridge}: {reason}")))
        .collect()
}

/// Returns a caveat if the agent hasn't read the rows for every gateway router.
pub(crate) fn for_neighbor(neighbor: &Neighbor) -> Option<Text> {
    let bridge = &neighbor.bridge;
    let routers = neighbor.routers_not_read;
    let text = format!("{bridge}: gateway routers whose rows were not read or compared: {routers}");
    if routers > 0 {
        Some(Text::new(text))
    } else {
        None
    }
}

/// Returns a caveat if the resolver flows are installed but no agent holds the lease.
pub(crate) fn for_audit(audit: &Audit) -> Option<Text> {
    let text = "no agent holds the resolver's lease, so each follower sends its own requests";
    if audit.resolver_lease == Some(false) {
        Some(Text::new(format!("{}: {text}", audit.bridge)))
    } else {
        None
    }
}
