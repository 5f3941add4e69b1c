//! Checks of the node itself. A pod's first packet to a neighbour needs running daemons, flows that name existing ports,
//! a path for the request and the reply, and on a steered bridge a program that mirrors.
//!
//! The agent, `audit`, `doctor` and `why` share these checks. Each check judges one moment; [`FaultHistory`] decides
//! when a fault has outlasted a restart.

mod budget;
mod daemons;
mod fault;
mod follower_replies;
mod history;
mod meters;
mod mirroring;
mod node_requests;
mod ports;
mod probes;
mod resubmits;
#[cfg(test)]
mod tests;
mod traces;
mod unchecked;
mod verdict;

pub use self::{
    budget::{Budget, Cost, Read, Urgency},
    daemons::{Daemon, DaemonState},
    fault::Fault,
    follower_replies::FollowerReply,
    history::{Check, FaultHistory},
    meters::Meters,
    mirroring::not_mirrored,
    node_requests::{node_request_cost, node_requests},
    ports::{KnownPorts, common_matches, follower_matches, port_faults},
    probes::{Probe, Subject},
    resubmits::Resubmits,
    traces::Traces,
    unchecked::{Input, Unchecked},
    verdict::{load, verdict},
};
#[cfg(not(without_released))]
pub use crate::released::node_checks::*;
