//! Flags that several commands share, and their sources: command line, environment and
//! configuration file.

pub(crate) mod agent;
mod command_groups;
pub(crate) mod config_file;
pub(crate) mod connection;
mod environment;
pub(crate) mod gates;
pub(crate) mod host;
pub(crate) mod nodes;
pub(crate) mod parse;
pub mod policy;
pub(crate) mod running_agent;
mod short_help;
mod spelling;
pub(crate) mod values;
