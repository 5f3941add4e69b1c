//! Works out which ports need their no-flood flag changed to match a plan.

use std::collections::BTreeMap;

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::description::PortDescription;

use super::BridgePlan;

/// No-flood flags to write, and ports that were not found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortChanges {
    /// The value to set on each port whose flag is currently wrong.
    pub no_flood: BTreeMap<OfPort, bool>,
    /// Ports that are in the plan but were not found on the bridge.
    pub missing: Vec<OfPort>,
}

/// Compares the planned no-flood flags with the bridge's ports. Ports that are not in the plan are
/// ignored.
#[must_use]
pub fn port_changes(plan: &BridgePlan, ports: &[PortDescription]) -> PortChanges {
    let current_flags: BTreeMap<OfPort, bool> = ports
        .iter()
        .map(|port| (port.ofport, port.no_flood))
        .collect();
    let planned_flags = plan
        .no_flood
        .iter()
        .map(|port| (*port, true))
        .chain(plan.flood.iter().map(|port| (*port, false)));

    let mut changes = PortChanges::default();
    for (port, no_flood) in planned_flags {
        match current_flags.get(&port) {
            Some(flag) if *flag == no_flood => {}
            Some(_) => {
                changes.no_flood.insert(port, no_flood);
            }
            None => changes.missing.push(port),
        }
    }
    changes
}
