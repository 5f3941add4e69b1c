//! The commands that explain a node, on a lab.

mod audit;
mod bpftool;
mod bundle;
mod doctor;
mod files;
mod kubectl;
mod page;
mod read_only;
mod running_agent;
mod verdict;
mod why;

use neighsteer_tests::rig;
