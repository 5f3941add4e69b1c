//! Recorded bridges to audit, for the tests of this crate and its dependants.

use neighsteer_openflow::{ids::Port, unixctl::FdbEntry};
use neighsteer_ovn::{fixtures::Recorded, steering::plan::BridgePlan};

use crate::audit::{Observed, PortNames};

/// Returns the recorded bridge state to audit `plan` against. The FDB wasn't recorded, so we assume
/// it contains the planned static entry.
pub fn observed(node: &Recorded, plan: &BridgePlan) -> Observed {
    let fdb = plan.static_fdb.iter().map(|entry| FdbEntry {
        port: Some(Port::Local),
        vlan: entry.vlan,
        mac: entry.mac,
        is_static: true,
    });
    Observed {
        flows: node.flows(&plan.bridge),
        ports: node.ports(&plan.bridge),
        fdb: fdb.collect(),
        names: PortNames::from_rows(&node.rows(), &plan.bridge),
    }
}
