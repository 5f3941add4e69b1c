//! A node as OVN-Kubernetes makes it, and every way in which it can be half made.

mod egress_gateway;
mod groups;
mod recorded;
mod skipped;
mod thresholds;
mod uplinks;
