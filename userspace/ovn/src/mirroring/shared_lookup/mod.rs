//! Lets a follower without a `MAC_Binding` row use its source's binding, by flows on the
//! integration bridge.
//!
//! OVN's `get_arp` and `get_nd` clear `eth.dst` and resubmit to a table that has a flow for each
//! binding. Our flows repeat a lookup that has missed, with the source's tunnel keys. They also
//! send metered packet-ins, which show the pairs of follower and neighbour that need a row.
//!
//! Tables and tunnel keys come from the bridge's own flows. The database would not do: after it
//! is rebuilt, the bridge keeps the old keys for a while.

mod bridge_state;
mod lookup_flows;
mod ovn_flows;
#[cfg(test)]
mod tests;
mod used_pairs;
mod wanted;

#[cfg(not(without_released))]
pub use crate::released::shared_lookup::*;
pub use bridge_state::{Check, Lookup, LookupError};
pub use lookup_flows::{
    COOKIE, LEASE_TABLE, METER_RATE, idle_timeout, is_exception, is_meter, meters,
};
pub use ovn_flows::{PortKeys, binding_table, port_table};
pub use wanted::{Exceptions, Group, Groups, State, Status, groups};
