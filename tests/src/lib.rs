//! Support code shared by the integration tests, the demo and the benchmarks.
//!
//! Start with [`lab`], which runs real Open vSwitch and OVN daemons in network namespaces. The
//! tests themselves are in `tests/tests`, and docs/contributing/testing.md explains how to run
//! them.
#![forbid(unsafe_code)]

pub mod apiserver;
pub mod browser;
pub mod bursts;
pub mod busy;
pub mod cable;
pub mod certificates;
pub mod chart;
pub mod cluster;
pub mod control_plane;
pub mod corpus;
pub mod database;
pub mod demo;
pub mod dummy_switch;
pub mod egress_nodes;
pub mod exit_code;
pub mod failovers;
pub mod flood;
pub mod frames;
pub mod gaps;
pub mod generate;
pub mod healing;
pub mod installed;
pub mod kernel;
pub mod kernel_switch;
pub mod kubernetes;
pub mod lab;
pub mod mirroring;
pub mod monitoring;
pub mod new_neighbours;
pub mod northbound;
pub mod oracle;
pub mod other_program;
pub mod own_process;
pub mod performance;
pub mod plugin;
pub mod redirects;
pub mod report;
pub mod responder;
pub mod rig;
pub mod seed;
pub mod skip;
pub mod southbound;
pub mod stale_macs;
pub mod static_rows;
pub mod stream;
pub mod tools;
pub mod twins;
pub mod vm;
