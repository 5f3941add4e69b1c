//! Recognises other programs' flows that affect ours.

use std::collections::BTreeMap;

use super::{BridgePlan, COOKIE, cookies::MANAGER_COOKIES, diff, is_steering};
use crate::openflow::InstalledFlow;

/// A summary of OVN-Kubernetes' flows on a bridge, such as `130 flows with cookie 0xdeff105, 2 with
/// 0x304`; `None` if there are none. A bridge with such flows has a manager, so
/// [`Install::Complete`](super::Install::Complete) is not for it.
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
    let others = by_cookie.iter().rev();
    let others = others.map(|(cookie, count)| format!(", {count} with {cookie}"));
    Some(std::iter::once(first).chain(others).collect())
}

/// Whether a bridge has at most one flow besides ours, as it has when ovs-vswitchd has just created
/// it.
///
/// A starting ovnkube-node installs its port-security flows on the default network's bridge only if that has no more than
/// one flow (`bootstrapOVSFlows`). Any flow of ours would keep it from that.
#[must_use]
pub fn awaits_manager(installed: &[InstalledFlow]) -> bool {
    let others = installed.iter().filter(|entry| !entry.flow.cookie.is_own());
    others.count() <= 1
}

/// Whether a flow with another cookie has the table and priority of steering flows, whatever its match. Its owner is
/// assumed to steer the bridge and to mirror the bindings.
#[must_use]
pub fn is_steered_by_others(installed: &[InstalledFlow]) -> bool {
    let mut flows = installed.iter().map(|entry| &entry.flow);
    flows.any(|flow| is_steering(flow) && flow.cookie != COOKIE)
}

/// Other programs' flows that have the table, priority and match of a planned flow, as text. They
/// show that another program steers the bridge, and ours would overwrite them. The catch-all does
/// not count.
#[must_use]
pub fn foreign_gate(plan: &BridgePlan, installed: &[InstalledFlow]) -> Vec<String> {
    let foreign = diff(&plan.flows, installed).foreign;
    foreign.iter().map(ToString::to_string).collect()
}
