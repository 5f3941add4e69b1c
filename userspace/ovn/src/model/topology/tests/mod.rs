//! Topologies of complete and of partly configured OVN-Kubernetes nodes.

mod egress_gateway;
mod groups;
mod recorded;
mod skipped;
mod thresholds;
mod uplinks;
