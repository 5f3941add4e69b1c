#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod changes;
mod flow;
mod learn;
mod matching;
mod parse;
mod session;
mod switch;
pub mod unixctl;
mod watch;
pub mod wire;

pub use changes::{FlowChanges, diff};
pub use flow::{Action, Cookie, Flow, FlowKey, InstalledFlow, Port};
pub use learn::{LearnReply, Request};
pub use matching::{Match, Protocol};
pub use neighsteer_common::ids::{Mac, OfPort};
pub use parse::{ParseFlowError, parse_dump};
pub use switch::{Meter, PACKET_IN_RATE, PortDescription, Switch, SwitchError};
pub use watch::{FlowEvent, FlowWatch, FrameCopy, FrameWatch, PortEvent, PortWatch, Watch};
