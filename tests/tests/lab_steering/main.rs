//! Steering that is kept true, whatever else touches the bridge.

mod address;
mod bootstrap;
mod complete;
mod contention;
mod dry_run;
mod events;
mod fault;
mod manager;
mod pausing;
#[path = "../lab_agent/rig.rs"]
#[expect(dead_code, reason = "the other tests with an agent use more of it")]
mod rig;
mod seen;
mod services;
mod standing_down;
mod swap;
mod uplink_group;
