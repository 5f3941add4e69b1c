//! Mirroring: the rows that give followers the source's bindings and the nodes' MACs.

pub mod mirror;
#[doc(hidden)]
pub mod shared_lookup;
pub mod statics;
pub mod writer;
