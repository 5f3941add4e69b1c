//! Twin labs: one history of the external network, played on a lab without the agent and on one with it.
//!
//! With the agent, no pod may reach less or noticeably later, and the node may send no more ARP requests and NS.
//! [`generate()`], [`judge()`] and [`shrink()`] are pure; [`Node`] plays a history on real OVN.

mod agent;
mod campaign;
mod command;
mod control;
mod diagnoses;
mod excuse;
mod faults;
mod generate;
mod history;
mod hosts;
mod judge;
mod limits;
mod load;
mod meter;
mod node;
mod packets;
mod pods;
mod record;
mod shrink;
mod summary;
mod text;
mod wire;

pub use self::campaign::{Campaign, Case};
pub use self::command::Options;
pub use self::diagnoses::{Diagnoses, diagnose};
pub use self::excuse::Limit;
pub use self::generate::generate;
pub use self::history::History;
pub use self::judge::{Difference, Kind, Verdict, judge};
pub use self::node::{Mode, Node};
pub use self::record::Record;
pub use self::shrink::shrink;
pub use self::summary::{Finding, Outcome, Summary};
