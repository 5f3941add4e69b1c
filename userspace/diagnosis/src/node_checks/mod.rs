//! Health checks for the local node. For a pod's first packet to reach a neighbour, the daemons
//! must be running, flows must refer to existing ports, and both the request and the reply must get
//! through. On a steered bridge, something must also be mirroring bindings.
//!
//! These checks are shared by the agent, `audit`, `doctor` and `why`. Each looks at a single point
//! in time, and [`FaultHistory`] filters out transient faults caused by restarts.

mod budget;
mod changes;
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

pub(crate) use self::probes::Probe;
pub use self::{
    budget::{Budget, Cost, Read, Urgency},
    daemons::{Daemon, DaemonState},
    fault::Fault,
    follower_replies::FollowerReply,
    history::{Check, FaultHistory},
    meters::Meters,
    mirroring::not_mirrored,
    node_requests::{node_request_cost, node_requests},
    ports::{KnownPorts, common_matches, follower_matches, has_manager_synced, port_faults},
    probes::Subject,
    resubmits::Resubmits,
    traces::Traces,
    unchecked::{Input, Unchecked},
    verdict::{load, verdict},
};
