//! Diagnosis: incidents, `why` and `audit`. It only reads, and no other module depends on it.

pub mod audit;
mod evidence;
pub mod incidents;
pub mod node_checks;
pub mod why;
