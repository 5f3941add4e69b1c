//! Tests topology discovery on fully and partially configured OVN-Kubernetes nodes.

mod egress_gateway;
mod groups;
mod host_ports;
mod recorded;
mod skipped;
mod thresholds;
mod uplinks;
