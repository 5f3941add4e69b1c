//! Checks that this build is compatible with the input, output and stored state of each release. Each release has a
//! folder of fixtures, which these tests recorded from its binary: see docs/contributing/compatibility.md.

mod chart;
mod command_line;
mod fixtures;
mod kubeconfigs;
#[path = "../kubectl/network.rs"]
#[expect(dead_code, reason = "the plugin's tests use more of it")]
mod network;
mod output;
#[path = "../lab_agent/rig.rs"]
#[expect(dead_code, reason = "the other tests with an agent use more of it")]
mod rig;
mod stored;
