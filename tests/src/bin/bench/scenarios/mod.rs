//! Benchmark scenarios, one per module. See `neighsteer_tests::performance::SCENARIOS` for their
//! descriptions and charts.

pub(crate) mod busy;
pub(crate) mod churn;
pub(crate) mod frames;
pub(crate) mod gateway;
pub(crate) mod healing;
pub(crate) mod hosts;
pub(crate) mod nodes;
pub(crate) mod pings;
pub(crate) mod programs;
pub(crate) mod rest;
pub(crate) mod start;
