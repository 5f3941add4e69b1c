//! Redirects: when a neighbour gets another MAC, flows rewrite the old one until all routers have the new one.
//!
//! ovn-controller takes up to a second for the rows of 500 routers; a few flows take milliseconds.
//!
//! * [`Announcement`]: a frame that OVN learns from.
//! * [`Redirects`]: which addresses of a bridge are redirected, and until when.
//! * [`Routing`]: where else routers send packets for off-link addresses.
//! * [`flows()`]: their flows.

mod lifecycle;
#[cfg(test)]
mod proptests;
mod redirect_status;
mod rewrite_flows;
#[cfg(test)]
mod route_tests;
#[cfg(test)]
mod tests;

pub use self::{
    lifecycle::Redirects,
    redirect_status::{End, Event, Redirect, Status},
    rewrite_flows::{COOKIE, RENEW_MS, TABLE, flows},
};
pub use crate::model::{
    gateway::{announcement::Announcement, known_macs::Bindings},
    routes::Routing,
};
