//! Provides followers with the bindings that the source has learnt and with the MACs of other
//! nodes.

pub mod mirror;
pub mod shared_lookup;
pub mod statics;
pub mod writer;
