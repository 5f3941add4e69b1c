//! Flows on the integration bridge that let a follower fall back to the source's binding when it
//! lacks its own `MAC_Binding` row.
//!
//! OVN's `get_arp` and `get_nd` clear `eth.dst` and resubmit to a table with one flow per binding.
//! On a miss, our flows retry the lookup with the source's tunnel keys. They also send metered
//! packet-ins, which reveal the neighbours that each follower needs a row for.
//!
//! Table numbers and tunnel keys are read from the bridge's flows rather than the database, because
//! the bridge keeps using the old keys for a while after the database is rebuilt.

mod bridge_state;
mod lookup_flows;
mod ovn_flows;
#[cfg(test)]
mod tests;
mod used_pairs;
mod wanted;

pub use bridge_state::{Lookup, LookupError};
pub use lookup_flows::{
    COOKIE, LEASE_TABLE, METER_RATE, idle_timeout, is_exception, is_meter, meters,
};
#[cfg(test)]
pub(crate) use ovn_flows::PortKeys;
pub use ovn_flows::{binding_table, port_table};
#[cfg(test)]
pub(crate) use wanted::Exceptions;
pub use wanted::{Group, Groups, State, Status, groups};
