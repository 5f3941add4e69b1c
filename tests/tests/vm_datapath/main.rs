//! Tests the steering flows and the eBPF program on the Open vSwitch kernel datapath. These tests
//! only run in the VMs started by `cargo xtask vm run`.

mod bridge;
mod odd_frames;
mod offload;
mod steering;
mod tagged;
mod tags;
mod validate;
