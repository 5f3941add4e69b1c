//! Inspects flows installed by other programs to detect whether a bridge has a manager, is still
//! waiting for one, or is already being steered.
//!
//! A manager is the program that owns the bridge's flow table, normally ovnkube-node.

use std::collections::BTreeMap;

use neighsteer_openflow::flow::InstalledFlow;

use super::{BridgePlan, COOKIE, cookies::MANAGER_COOKIES, diff, is_steering};

/// Summarises the OVN-Kubernetes flows on a bridge, e.g.
/// `130 flows with cookie 0xdeff105, 2 with 0x304`, or returns `None` if there are none. Such flows
/// mean that the bridge has a manager, so [`Install::Complete`](super::Install::Complete) must not
/// be used.
#[must_use]
pub fn manager_flows(installed: &[InstalledFlow]) -> Option<String> {
    let mut by_cookie = BTreeMap::new();
    for InstalledFlow { flow, .. } in installed {
        if MANAGER_COOKIES.contains(&flow.cookie) {
            *by_cookie.entry(flow.cookie).or_insert(0_usize) += 1;
        }
    }
    let first = match by_cookie.pop_last()? {
        (cookie, 1) => format!("1 flow with cookie {cookie}"),
        (cookie, count) => format!("{count} flows with cookie {cookie}"),
    };
    let others = by_cookie
        .iter()
        .rev()
        .map(|(cookie, count)| format!(", {count} with {cookie}"));
    Some(std::iter::once(first).chain(others).collect())
}

/// Whether the bridge has at most one flow besides ours, which is the case just after ovs-vswitchd
/// creates it.
///
/// At startup, ovnkube-node only installs its port security flows on the default network's bridge
/// if it finds at most one flow there (see `bootstrapOVSFlows`). Adding any of our flows first
/// would make it skip that step.
#[must_use]
pub fn awaits_manager(installed: &[InstalledFlow]) -> bool {
    let others = installed.iter().filter(|entry| !entry.flow.cookie.is_own());
    others.count() <= 1
}

/// Whether a foreign flow uses the steering table and priority, regardless of its match. If so, we
/// assume that its owner steers the bridge and mirrors the bindings.
#[must_use]
pub fn is_steered_by_others(installed: &[InstalledFlow]) -> bool {
    installed
        .iter()
        .map(|entry| &entry.flow)
        .any(|flow| is_steering(flow) && flow.cookie != COOKIE)
}

/// Formats the foreign flows that have the same table, priority and match as a planned flow,
/// excluding the catch-all. They indicate that another program is steering the bridge, and
/// installing our flows would overwrite them.
#[must_use]
pub fn conflicting_flows(plan: &BridgePlan, installed: &[InstalledFlow]) -> Vec<String> {
    let foreign = diff(&plan.flows, installed).foreign;
    foreign.iter().map(ToString::to_string).collect()
}
