//! End-to-end tests that run the diagnostic commands (`audit`, `doctor`, `why`, `bundle` and
//! others) against a lab node.

mod agreement;
mod audit;
mod bpftool;
mod bundle;
mod doctor;
mod files;
mod kubectl;
mod page;
mod read_only;
mod readme;
mod running_agent;
mod verdict;
mod why;

use neighsteer_tests::rig;
