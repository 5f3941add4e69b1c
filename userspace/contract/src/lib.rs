//! Types for the JSON produced by the agent and its commands, and consumed by `neighsteer` and
//! `kubectl neighsteer`.
//!
//! A client may be older or newer than the agent, so unknown fields and values are accepted, and
//! fields that are missing from some releases have defaults. Any other field is required if
//! omitting it could make a broken node look healthy.
//!
//! The default type parameters suit the plugin, which collects responses from many nodes and prints
//! them to a terminal: [`text::Text`] escapes control characters, [`lists::TruncatedList`]
//! truncates a list, and [`lists::Count`] keeps only its length. The agent uses plain strings and
//! full lists instead.
//!
//! This crate is internal to `neighsteer` and `kubectl neighsteer`. The JSON format is a public
//! interface, but the Rust types are not.
#![forbid(unsafe_code)]

pub mod audit;
pub mod bindings;
pub mod doctor;
pub mod dry_run;
pub mod health;
pub mod incidents;
pub mod lists;
pub mod manifest;
pub mod need;
pub mod neighbors;
pub mod pause;
pub mod resubmits;
pub mod status;
pub mod text;
pub mod why;
pub mod words;
