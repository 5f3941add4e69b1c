//! What `test` and `vm` share: the tiers, the seed, and the counts in the output of Rust's test harness.

mod outcome;
pub(crate) mod seed;
pub(crate) mod tiers;

pub(crate) use self::{
    outcome::{Counts, Reader, verdict},
    tiers::Tier,
};
