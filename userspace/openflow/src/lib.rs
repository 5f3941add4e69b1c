#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod changes;
pub mod description;
pub mod error;
pub mod event;
pub mod extra_action;
pub mod flow;
pub mod ids;
pub mod lasting;
pub mod learn;
pub mod lease;
pub mod matching;
pub mod meter_reader;
pub mod packet_in_rate;
pub mod parse;
pub mod pipeline;
pub mod pipeline_flow;
pub mod rewrite;
pub mod rewrite_flow;
mod session;
mod socket;
pub mod switch;
pub mod unixctl;
pub mod watch;
pub mod wire;
