//! The OVSDB wire protocol. These modules encode and decode messages without doing any I/O or
//! depending on timers.

pub mod condition;
pub mod frame;
mod json;
pub mod message;
pub mod monitor;
pub mod operation;
pub mod outcome;
pub mod schema;
