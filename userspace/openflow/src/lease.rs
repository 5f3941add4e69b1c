//! Leases are learnt flows that expire unless they are renewed. A lease marks packets, so other
//! flows can match on the mark to apply only while the lease is held.

use std::fmt;

use crate::{flow::Action, ids::Cookie, learn::LearnArguments, matching::Match};

/// The packet mark set by a lease: `neig` in ASCII. We can't use a register, because older releases
/// would be unable to delete flows that match on it after a rollback.
const MARK: u32 = 0x6e65_6967;

/// A `learn` action that installs a flow to mark every packet in a table until a hard timeout
/// expires.
///
/// Running the action again resets the timeout and, unlike a flow-mod, doesn't trigger
/// revalidation. The switch deletes the learnt flow once the last flow with this action is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The table to add the learnt flow to.
    pub table: u8,
    /// The cookie of the learnt flow.
    pub cookie: Cookie,
    /// The learnt flow expires this many seconds after the last renewal.
    pub hard_timeout: u16,
}

impl Lease {
    /// Narrows a match to packets with the lease's mark, so that it matches only while the lease is
    /// held.
    #[must_use]
    pub const fn match_while_held(mut matches: Match) -> Match {
        matches.pkt_mark = Some(MARK);
        matches
    }

    /// Parses the exact [`Display`](fmt::Display) format. Returns `None` for anything else.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let LearnArguments {
            table,
            cookie,
            hard_timeout,
        } = LearnArguments::parse(text)?;
        let lease = Self {
            table,
            cookie,
            hard_timeout,
        };
        if lease.to_string() == text {
            Some(lease)
        } else {
            None
        }
    }
}

impl fmt::Display for Lease {
    /// Writes the lease's `learn` action as ovs-ofctl prints it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "learn(table={},hard_timeout={},delete_learned,cookie={},load:{MARK:#x}->NXM_NX_PKT_MARK[])",
            self.table, self.hard_timeout, self.cookie
        )
    }
}

impl From<Lease> for Action {
    /// Wraps the lease in [`Action::Other`], because a new variant would break callers that match
    /// on [`Action`].
    fn from(lease: Lease) -> Self {
        Self::Other(lease.to_string().into())
    }
}
