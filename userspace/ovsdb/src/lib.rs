#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod cache;
pub mod client;
mod connection;
pub mod details;
mod driver;
pub mod error;
pub mod file;
pub mod lock;
pub mod lock_state;
pub mod options;
pub mod pending;
pub mod remote;
mod replica;
mod served;
mod session;
pub mod snapshot;
pub mod tls;
pub mod value;
pub mod wire;
