//! Read-only diagnostics: incident detection and the logic behind `why` and `audit`. No other
//! module depends on this one.

pub mod audit;
pub mod evidence;
pub mod incidents;
pub mod node_checks;
pub mod why;
