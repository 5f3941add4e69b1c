//! Redirects: when a neighbour gets another MAC, flows rewrite the old one until all routers have the new one.
//!
//! ovn-controller takes up to a second for the rows of 500 routers; a few flows take milliseconds.
//!
//! * [`Announcement`]: a frame that OVN learns from.
//! * [`Redirects`]: which addresses of a bridge are redirected, and until when.
//! * [`Routing`]: where else routers send packets for off-link addresses.
//! * [`flows()`]: their flows.

mod announcement;
mod lifecycle;
#[cfg(test)]
mod proptests;
mod redirect_status;
mod rewrite_flows;
mod routing;
#[cfg(test)]
mod tests;

pub use self::{
    announcement::Announcement,
    lifecycle::{Bindings, Redirects},
    redirect_status::{End, Event, Redirect, Status},
    rewrite_flows::{COOKIE, RENEW_MS, TABLE, flows},
    routing::Routing,
};
