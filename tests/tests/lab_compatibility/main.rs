//! Checks that this build keeps the flags, output and chart values of the last release, and takes
//! over the stored data of every release. Each release has a fixture directory, recorded by running
//! these tests against its binary. See docs/contributing/compatibility.md.

mod chart;
mod command_line;
mod dpf;
mod fixtures;
mod output;
mod removed;
#[path = "../lab_agent/rig.rs"]
#[expect(dead_code, reason = "the other tests with an agent use more of it")]
mod rig;
mod stored;
