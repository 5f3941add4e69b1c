//! The Kubernetes source against an API server of the tests' own.

mod common;
mod events;
mod faults;
mod follow;
mod memory;
mod starting;
mod uplinks;
