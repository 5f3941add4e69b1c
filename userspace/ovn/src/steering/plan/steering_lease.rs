//! The steering lease: a flow with an idle timeout that owns all other flows of an agent, except the fallback flows.
//!
//! Each change of a flow table makes ovs-vswitchd revalidate all datapath flows. So our flows have no timeout, and are
//! never renewed. The agent renews the lease with a packet-out, which changes no table. If the lease expires,
//! ovs-vswitchd deletes the flows that it owns, and frames take the flows of ovnkube-node again.
//!
//! Two mistakes make ovs-vswitchd abort:
//!
//! * **Writing the lease without its spacer.** ovs-vswitchd walks its list of flows with a timeout, and remembers the
//!   next entry before it expires one. It aborts if the lease has deleted that entry, and the entry has expired too. The
//!   spacer is the lease's next entry, because it follows the lease in the same bundle, and the lease does not own it.
//! * **Deleting the lease in a bundle that adds flows.** The deletion takes the half-added flows with it. The lease has
//!   a cookie of its own, so that earlier releases do not delete it after a rollback.

use super::{
    cookies::{COOKIE, OVERRIDE_COOKIE},
    lease_flows::{RENEWAL_TABLE, renewal_frame},
    request_flows::{BROADCASTS_TABLE, REQUESTS_TABLE},
    steering_flows::arp,
};
use crate::openflow::{Action, Cookie, ExtraAction, Flow, Match};

/// The cookie of the leases on the external bridge and on the integration bridge, and of their spacers.
#[doc(hidden)]
pub const LEASE_COOKIE: Cookie = Cookie::own(*b"leas");

/// The lease's idle timeout in seconds. It outlasts a handover.
const TIMEOUT: u16 = 3;
const SPACER_TABLE: u8 = 59;
/// The ARP operation of a renewal. 0.4.0 uses 59 for a flow of its own.
const OPERATION: u8 = 58;

/// The tables and cookies of the flows that the lease owns. Learnt flows go with the flows that learn them.
const OWNED: [(u8, Cookie); 6] = [
    (0, COOKIE),
    (REQUESTS_TABLE, COOKIE),
    (BROADCASTS_TABLE, COOKIE),
    (RENEWAL_TABLE, COOKIE),
    (0, OVERRIDE_COOKIE),
    (1, OVERRIDE_COOKIE),
];

/// The steering lease.
#[doc(hidden)]
#[must_use]
pub fn steering_lease_flow() -> Flow {
    let mut actions = vec![Action::Resubmit(SPACER_TABLE), ExtraAction::Exit.into()];
    for (table, cookie) in OWNED {
        actions.push(ExtraAction::Owns(table, cookie).into());
    }
    flow(RENEWAL_TABLE, actions)
}

/// The lease and its spacer, in the order in which a bundle must add them.
pub(super) fn lease_and_spacer() -> [Flow; 2] {
    [steering_lease_flow(), flow(SPACER_TABLE, Vec::new())]
}

/// The table and the frame of the packet-out that renews the lease and its spacer.
#[doc(hidden)]
#[must_use]
pub fn steering_renewal() -> (u8, [u8; 42]) {
    (RENEWAL_TABLE, renewal_frame(OPERATION))
}

/// The idle timeout of a lasting flow, in seconds; 0 for none.
#[doc(hidden)]
#[must_use]
pub fn idle_timeout(flow: &Flow) -> u16 {
    if flow.cookie == LEASE_COOKIE {
        TIMEOUT
    } else {
        0
    }
}

fn flow(table: u8, actions: Vec<Action>) -> Flow {
    Flow {
        cookie: LEASE_COOKIE,
        table,
        priority: 1,
        matches: Match {
            arp_op: Some(OPERATION.into()),
            ..arp(&Match::default())
        },
        actions,
    }
}
