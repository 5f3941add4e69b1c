//! The JSON that the agent and its commands print, and that `neighsteer` and `kubectl neighsteer` read.
//!
//! A reader may be older or newer than the agent. So unknown fields and words are no error, and a field that some release
//! lacks has a default. A field that every release has is required if a node could look healthy without it.
//!
//! The type parameters default to what the plugin needs, which reads from many nodes and prints to a terminal: [`Text`]
//! escapes control characters, [`First`] keeps the start of a list, and [`Count`] only its length. On the node the
//! parameters are plain strings and whole lists.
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
pub mod status;
mod text;
pub mod why;

pub use neighsteer_common::ids::Mac;

pub use self::{
    lists::{Count, First, List},
    text::Text,
};
