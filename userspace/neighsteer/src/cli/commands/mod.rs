//! The subcommand implementations, one per module.

pub(crate) mod agent;
pub(crate) mod audit;
pub mod bindings;
pub(crate) mod bundle;
pub(crate) mod classify;
pub(crate) mod cleanup;
pub(crate) mod config;
pub mod datapath;
pub(crate) mod doctor;
pub(crate) mod events;
pub(crate) mod flows;
pub(crate) mod incidents;
pub(crate) mod manual;
pub(crate) mod neighbors;
pub(crate) mod pause;
pub(crate) mod reference;
pub(crate) mod status;
pub(crate) mod top;
pub(crate) mod topology;
pub(crate) mod trace;
pub(crate) mod version;
pub(crate) mod why;
