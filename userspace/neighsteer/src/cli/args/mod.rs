//! Flags that several commands share, and the configuration file.

pub(crate) mod agent;
pub(crate) mod config_file;
pub(crate) mod connection;
pub(crate) mod host;
pub(crate) mod nodes;
pub mod policy;
