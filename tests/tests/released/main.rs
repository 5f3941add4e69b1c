//! Checks that this build is backwards compatible with every release's input, output and stored
//! state. Each release has a fixture directory, recorded by running these tests against its binary.
//! See docs/contributing/compatibility.md.

mod chart;
mod command_line;
mod dpf;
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
