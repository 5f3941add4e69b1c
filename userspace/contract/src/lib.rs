//! The JSON that the agent and its commands print, and that `neighsteer` and `kubectl neighsteer` read.
//!
//! A reader may be older or newer than the agent. So readers accept unknown fields and values, and a field that some
//! release lacks has a default. Other fields are required if their absence could make a broken node look healthy.
//!
//! The plugin reads from many nodes and prints to a terminal, and the type parameters default to its needs: [`Text`]
//! escapes control characters, [`First`] keeps the start of a list, and [`Count`] keeps only its length. The agent
//! uses plain strings and whole lists.
//!
//! This crate is for `neighsteer` and `kubectl neighsteer` only. The JSON is a released interface; the types are not.
#![doc(hidden)]
#![forbid(unsafe_code)]

pub mod audit;
pub mod bindings;
pub mod doctor;
pub mod dry_run;
pub mod incidents;
mod lists;
pub mod manifest;
pub mod need;
pub mod neighbors;
pub mod pause;
mod resubmits;
pub mod status;
mod text;
pub mod why;

pub use neighsteer_common::ids::Mac;

pub use self::{
    lists::{Count, First, List},
    text::Text,
};
