//! Defines the steering lease, a flow with an idle timeout that owns all the agent's other flows
//! except the fallback flows.
//!
//! Any flow table change makes ovs-vswitchd revalidate every datapath flow, so our other flows are
//! installed without timeouts and never renewed. Instead, the agent keeps the lease alive with a
//! packet-out, which does not modify any table. If the lease expires, ovs-vswitchd deletes the
//! flows it owns and traffic falls back to ovnkube-node's flows.
//!
//! Two mistakes make ovs-vswitchd abort:
//!
//! * **Installing the lease without its spacer.** While walking its list of flows with timeouts,
//!   ovs-vswitchd saves the next entry before expiring the current one. It aborts if the lease
//!   deletes that saved entry and the entry has also expired. The spacer is a flow that the lease
//!   does not own, added right after it in the same bundle so that it is the next entry. The
//!   tests `spacer::` of `lab_openflow` show the abort.
//! * **Deleting the lease in a bundle that adds flows.** This also deletes the partially added
//!   flows. The lease uses a separate cookie so that older releases do not delete it after a
//!   rollback.

use neighsteer_openflow::{
    extra_action::ExtraAction,
    flow::{Action, Flow},
    ids::Cookie,
    matching::Match,
};

use super::{
    cookies::{COOKIE, OVERRIDE_COOKIE},
    lease_flows::{RENEWAL_TABLE, renewal_frame},
    request_flows::{BROADCASTS_TABLE, REQUESTS_TABLE},
    steering_flows::arp,
};

/// The cookie for the leases and their spacers, on both the external and integration bridges.
pub const LEASE_COOKIE: Cookie = Cookie::own(*b"leas");

/// The lease's idle timeout in seconds, long enough to survive a handover to a new agent.
const IDLE_TIMEOUT_S: u16 = 3;
const SPACER_TABLE: u8 = 59;
/// The ARP opcode in renewal frames. Opcode 59 is taken by a flow in 0.4.0.
const RENEWAL_OPCODE: u8 = 58;

/// The (table, cookie) pairs that the lease owns. Learnt flows are deleted along with the flows
/// that created them.
const OWNED_FLOWS: [(u8, Cookie); 6] = [
    (0, COOKIE),
    (REQUESTS_TABLE, COOKIE),
    (BROADCASTS_TABLE, COOKIE),
    (RENEWAL_TABLE, COOKIE),
    // The overrides that mask the fallback flows while the agent runs.
    (0, OVERRIDE_COOKIE),
    (1, OVERRIDE_COOKIE),
];

/// Builds the steering lease. It passes the renewal frame on to the spacer and exits, so the `OwnsFlows`
/// actions never run and only declare which flows are deleted with the lease.
#[must_use]
pub fn steering_lease_flow() -> Flow {
    let mut actions = vec![Action::Resubmit(SPACER_TABLE), ExtraAction::Exit.into()];
    for (table, cookie) in OWNED_FLOWS {
        actions.push(ExtraAction::OwnsFlows(table, cookie).into());
    }
    renewable_flow(RENEWAL_TABLE, actions)
}

/// The lease and its spacer, in the order in which a bundle must add them.
#[must_use]
pub fn lease_and_spacer() -> [Flow; 2] {
    [
        steering_lease_flow(),
        renewable_flow(SPACER_TABLE, Vec::new()),
    ]
}

/// Returns the table and frame for a packet-out that renews the lease and its spacer.
#[must_use]
pub fn steering_renewal() -> (u8, [u8; 42]) {
    (RENEWAL_TABLE, renewal_frame(RENEWAL_OPCODE))
}

/// The idle timeout to install `flow` with, in seconds. Only leases and spacers have one, and
/// other flows get 0, meaning none.
#[must_use]
pub fn idle_timeout(flow: &Flow) -> u16 {
    if flow.cookie == LEASE_COOKIE {
        IDLE_TIMEOUT_S
    } else {
        0
    }
}

/// Builds a flow that matches the renewal frame, so that each renewal resets its idle timer.
fn renewable_flow(table: u8, actions: Vec<Action>) -> Flow {
    Flow {
        cookie: LEASE_COOKIE,
        table,
        priority: 1,
        matches: Match {
            arp_op: Some(RENEWAL_OPCODE.into()),
            ..arp(&Match::default())
        },
        actions,
    }
}
