//! Integration tests for the rows the agent writes to OVN: mirrored MAC bindings, and static
//! bindings for other nodes.

mod faults;
mod flood;
mod memory;
mod static_rows;

use neighsteer_tests::rig;
