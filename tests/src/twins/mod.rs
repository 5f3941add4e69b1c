//! Differential testing with twin labs. The same sequence of network events (a `History`) is
//! played on one lab without the agent and one with it.
//!
//! The agent must not cost pods or the node's own host any connectivity, add noticeable delay, or
//! make the node send more ARP requests or NS. `generate()`, [`judge()`] and `shrink()` are
//! pure, while [`Node`] plays a history on real OVN.

mod agent;
mod allowed_probes;
mod budget;
mod campaign;
mod command;
mod control;
mod diagnoses;
mod excuse;
mod faults;
mod generate;
mod history;
mod host_probes;
mod hosts;
mod judge;
mod limits;
mod linux_host;
mod load;
mod meter;
mod node;
mod packets;
mod pods;
mod ranks;
mod record;
mod sent;
mod shrink;
mod summary;
mod text;
mod traffic;
mod wire;

pub use self::campaign::{Campaign, Case};
pub use self::command::Options;
pub use self::diagnoses::diagnose;
#[cfg(test)]
pub(crate) use self::generate::generate;
pub use self::judge::{Kind, judge};
pub use self::node::{Mode, Node};
pub use self::summary::Summary;
