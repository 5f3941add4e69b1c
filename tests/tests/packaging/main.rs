//! What comes with the program: the chart, alert rules, the format of bundles, the performance page, and the
//! programs that the tests run.

mod bundle;
mod manifests;
mod monitoring;
mod performance;
mod programs;
