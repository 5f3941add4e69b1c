//! The lab itself, and the demo.

mod demo;
mod lab;
mod ovnkube;
mod recorded;
