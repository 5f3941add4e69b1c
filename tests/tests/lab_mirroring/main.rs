//! The rows that the agent writes: copies of bindings, and static bindings of other nodes.

mod faults;
mod flood;
mod memory;
mod static_rows;

use neighsteer_tests::rig;
