//! The design's flows and the eBPF datapath on Open vSwitch's kernel datapath, in the virtual
//! machines of `cargo xtask vm run`.

mod bridge;
mod odd_frames;
mod offload;
mod steering;
mod tagged;
mod tags;
mod validate;
