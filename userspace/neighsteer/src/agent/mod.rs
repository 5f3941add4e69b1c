//! The long-running node agent. This is the I/O layer, which connects the pure logic to clocks,
//! sockets and files.

pub mod api;
pub mod bindings;
pub mod clock;
pub(crate) mod config;
pub mod db;
pub(crate) mod dpu;
mod driver;
pub(crate) mod ebpf;
pub mod errors;
pub(crate) mod healing;
pub(crate) mod host_ports;
pub(crate) mod messages;
pub(crate) mod mode;
pub(crate) mod model;
pub(crate) mod monitor;
pub mod process;
pub mod state;
pub(crate) mod static_str;
pub(crate) mod steering;
pub(crate) mod tasks;
mod write_rate;

pub(crate) use driver::run;
