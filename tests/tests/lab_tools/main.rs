//! Tests the lab harness that the other integration tests run on, and the demo built on top of it.

mod demo;
mod lab;
mod ovnkube;
mod recorded;
