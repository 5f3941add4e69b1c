//! The part of a flow that is decoded before its match and actions.

use crate::ids::Cookie;

/// A flow's table, priority and cookie.
#[derive(Clone, Copy)]
pub(super) struct FlowHeader {
    pub(super) table: u8,
    pub(super) priority: u16,
    pub(super) cookie: Cookie,
}
