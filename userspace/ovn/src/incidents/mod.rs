//! The neighbour book: who claims which address on a bridge's external network, and what is wrong there.
//!
//! Pure: [`NeighborTable::read`] takes what the eBPF program has counted, [`examine()`] compares it with what routers
//! believe, and [`Incidents`] follows each finding from its start to its end.

mod examine;
mod forwarding;
mod limits;
mod list;
mod neighbor_table;
mod tracker;

#[cfg(test)]
mod tests;

pub(crate) use examine::names;
pub use examine::{Evidence, examine};
pub use forwarding::{Forwarding, Look, Station};
pub use limits::{KernelTable, MeterDrops};
pub use list::{Listed, ListedClaim, Role, list};
pub use neighbor_table::{Claim, Claimed, NeighborTable, Neighbour, Place, Rate};
pub use tracker::{Cause, Incident, Incidents, Issue};

pub use crate::released::incidents::*;
