//! The neighbour book: who claims which address on a bridge's external network, and what is wrong there.
//!
//! Pure: [`NeighborTable::read`] takes what the eBPF program has counted, [`examine()`] compares it with what routers
//! believe, and [`Incidents`] follows each finding from its start to its end.

mod examine;
mod failover;
mod forwarding;
mod limits;
mod list;
mod neighbor_table;
mod tracker;

#[cfg(test)]
mod tests;

pub use examine::{Evidence, examine};
pub use forwarding::{FdbKey, FdbSnapshot, Forwarding};
pub use limits::{KernelTable, MeterDrops};
pub use list::{Listed, ListedClaim, Role, list};
pub use neighbor_table::{Claim, NeighborTable, Neighbour, Rate, SenderCounts, VlanAddress};
pub use tracker::{Cause, Diagnosis, Incident, Incidents};

pub use crate::released::incidents::*;
