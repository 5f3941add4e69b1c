//! End-to-end tests that run the agent on a lab node with real OVN databases, Open vSwitch, kernel
//! networking and pods.

mod busy;
mod dpu;
mod errors;
mod events;
mod exclusion;
mod handover;
mod hangs;
mod host_folders;
mod host_port;
mod layouts;
mod lifecycle;
mod mirroring;
#[path = "../kubectl/network.rs"]
#[expect(dead_code, reason = "the plugin's tests use more of it")]
mod network;
mod observing;
mod openshift;
mod pod_proxy;
mod probes;
mod replaced;
mod rig;
mod settings;
mod settings_gate;
mod starts;
mod steering;
mod watching;
