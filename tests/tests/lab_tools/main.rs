//! The lab itself, and the demo.

mod demo;
mod lab;
