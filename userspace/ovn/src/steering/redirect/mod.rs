//! Redirects: when a neighbour gets another MAC, flows rewrite the old one until all routers have the new one.
//!
//! ovn-controller takes up to a second for the rows of 500 routers; a few flows take milliseconds.
//!
//! * [`Announcement`]: a frame that OVN learns from.
//! * [`Redirects`]: which addresses of a bridge are redirected, and until when.
//! * [`Routing`]: where else routers send packets for off-link addresses.
//! * [`flows()`]: their flows.

mod announcement;
mod flows;
mod machine;
#[cfg(test)]
mod proptests;
mod report;
mod routing;
#[cfg(test)]
mod tests;

pub use self::{
    announcement::Announcement,
    flows::{COOKIE, RENEW_MS, TABLE, flows},
    machine::{Bindings, Redirects},
    report::{End, Event, Redirect, Status},
    routing::Routing,
};
