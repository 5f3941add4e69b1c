//! Tests that the agent keeps steering correct while other programs change the bridge.

mod address;
mod bootstrap;
mod complete;
mod contention;
mod crowded;
mod dry_run;
mod events;
mod fault;
mod lasting;
mod lease;
mod leaving;
mod manager;
mod pausing;
mod services;
mod standing_down;
mod stopping;
mod support;
mod suspension;
mod swap;
mod topology;
mod undecided;
mod uplink_group;

use neighsteer_tests::rig;
