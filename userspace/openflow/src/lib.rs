#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod changes;
mod description;
mod error;
mod event;
mod extra_action;
mod flow;
mod ids;
mod lasting;
mod learn;
mod lease;
mod matching;
mod meter_reader;
mod packet_in_rate;
mod parse;
pub mod pipeline;
mod pipeline_flow;
mod rewrite;
mod rewrite_flow;
mod session;
mod socket;
mod switch;
pub mod unixctl;
mod watch;
pub mod wire;

pub use changes::{FlowChanges, diff};
pub use description::{Meter, PortDescription};
pub use error::SwitchError;
pub use event::{FlowEvent, FrameCopy, PortEvent};
pub use extra_action::ExtraAction;
pub use flow::{Action, Flow, FlowKey, InstalledFlow};
pub use ids::{Cookie, Port};
pub use lasting::{HardTimeout, pcp_flow};
pub use learn::{LearnReply, Request};
pub use lease::Lease;
pub use matching::{Match, Protocol};
pub use meter_reader::MeterReader;
pub use neighsteer_common::ids::{Mac, OfPort};
pub use packet_in_rate::PACKET_IN_RATE;
pub use parse::{ParseFlowError, parse_dump};
pub use rewrite::RewriteTable;
pub use rewrite_flow::{Rewrite, RewriteFlow};
pub use switch::Switch;
pub use watch::{FlowWatch, FrameWatch, PortWatch, Watch};
