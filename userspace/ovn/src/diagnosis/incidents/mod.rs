//! Incidents: who claims which address on a bridge's external network, and what is wrong there.
//!
//! Pure. [`NeighborTable`] and [`RequestTable`] take what the eBPF program has counted, an [`Inspection`] compares it
//! with the routers' [`Bindings`], and [`Incidents`] follows each finding from its start to its end.

mod added_cause;
mod addresses;
mod advice;
mod binding_growth;
mod bindings;
mod blind;
mod carrier;
mod destinations;
mod failover;
mod finding;
mod forwarding;
mod identity;
mod inspection;
mod kernel_table;
mod limits;
mod list;
mod meters;
mod neighbor_table;
mod neighbour;
mod own_addresses;
mod record;
mod replies;
mod requests;
mod resolution;
mod routes;
mod silent;
mod tracker;
mod uplink_counts;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use added_cause::{AddedCause, AnyCause};
#[doc(hidden)]
pub use binding_growth::{BindingGrowth, RowCounts};
pub use bindings::{BindingTable, Bindings};
#[doc(hidden)]
pub use blind::BlindSpot;
#[doc(hidden)]
pub use carrier::{Carrier, LinkState};
#[doc(hidden)]
pub use destinations::{Destination, Destinations};
pub use finding::{Cause, Diagnosis, Figures, Finding};
pub use forwarding::{FdbKey, FdbSnapshot, Forwarding};
pub use inspection::{AgentMode, Evidence, Inspection};
pub use kernel_table::KernelTable;
#[doc(hidden)]
pub use kernel_table::{BusiestInterface, HostEntries, KernelTableUse};
pub use list::{Listed, ListedClaim, Role};
pub use meters::{MeterDrops, MeterHistory};
pub use neighbor_table::{NeighborTable, Rate, SenderCounts, VlanAddress};
pub use neighbour::{Claim, Neighbour};
pub use own_addresses::OwnAddresses;
#[doc(hidden)]
pub use record::Record;
pub use requests::{RequestCounts, RequestTable};
pub use silent::Attempts;
pub use tracker::{Incident, Incidents};
pub use uplink_counts::{InterfaceSenders, UplinkCounts};

pub use crate::released::incidents::*;
