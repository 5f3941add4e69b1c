//! Detects and tracks faults on a bridge's external network.
//!
//! An [`Inspection`] turns the evidence for one bridge into findings, using one submodule per cause
//! or group of causes. [`Incidents`] then tracks each finding from when it first appears until it
//! clears.

mod address_conflicts;
mod advice;
mod affected;
mod bfd_down;
mod binding_growth;
mod cause;
mod cut_off;
mod fdb_faults;
mod finding;
mod flood;
mod foreign_sources;
mod inspection;
mod kernel_table;
mod lookup_limit;
mod merge_findings;
mod mirror_full;
mod neighbor_list;
mod neighbor_record;
mod no_answer;
mod no_carrier;
mod node_identity;
mod old_mac;
mod other_interfaces;
mod rate_limit;
mod scan;
mod serving_macs;
mod silent_host;
mod static_binding;
#[cfg(test)]
mod tests;
mod tracker;
mod unrepaired;

pub(crate) use self::{affected::Affected, finding::Figures};
pub(super) use self::{affected::Scope, rate_limit::meter_applies_to};
pub use self::{
    binding_growth::{BindingGrowth, RowCounts},
    cause::Cause,
    finding::{Diagnosis, Finding},
    inspection::{AgentMode, Evidence, Inspection},
    kernel_table::{BusiestInterface, HostEntries, KernelTable, KernelTableUse},
    neighbor_list::Neighbor,
    no_carrier::{Carrier, LinkState},
    rate_limit::{MeterDrops, MeterHistory},
    tracker::{Incident, Incidents},
    unrepaired::Unrepaired,
};
