//! Redirects traffic when a neighbour's MAC changes, using temporary flows that rewrite the old MAC
//! until every router has learnt the new one.
//!
//! ovn-controller can take up to a second to apply the rows for 500 routers, whereas installing a
//! few flows takes milliseconds.
//!
//! * `Announcement` is a frame that OVN learns from.
//! * [`Redirects`] tracks which addresses on a bridge are redirected and for how long.
//! * `Routing` tracks the other next hops that routers use for off-link traffic.
//! * [`flows()`] builds the flows for a set of redirects.

mod lifecycle;
#[cfg(test)]
mod proptests;
mod redirect_status;
mod rewrite_flows;
#[cfg(test)]
mod route_tests;
#[cfg(test)]
mod tests;

pub(crate) use self::redirect_status::End;
pub use self::{
    lifecycle::Redirects,
    redirect_status::{Event, Redirect, Status},
    rewrite_flows::{COOKIE, RENEW_MS, TABLE, flows},
};
