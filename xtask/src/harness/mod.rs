//! Code shared by the `test` and `vm` subcommands: test tiers, seed handling and libtest output
//! parsing.

mod outcome;
pub(crate) mod seed;
pub(crate) mod tiers;

pub(crate) use self::{
    outcome::{Counts, OutputParser, report_totals},
    tiers::Tier,
};
