//! A node as OVN-Kubernetes makes it, and every way in which it can be half made.

mod groups;
mod recorded;
mod skipped;
mod thresholds;
