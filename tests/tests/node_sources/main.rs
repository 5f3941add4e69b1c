//! Tests the Kubernetes source against a mock API server.

mod common;
mod events;
mod faults;
mod follow;
mod memory;
mod starting;
mod uplinks;
