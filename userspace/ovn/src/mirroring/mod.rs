//! Mirroring: the rows that give followers the source's bindings and the nodes' MACs.

pub mod mirror;
pub mod statics;
pub mod writer;
