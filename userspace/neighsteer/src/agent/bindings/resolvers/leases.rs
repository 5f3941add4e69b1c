//! Acquires, renews and releases the leases on one bridge. A lease is a flow that expires unless
//! the agent keeps renewing it.

use std::{sync::Arc, time::Duration};

use neighsteer_openflow::{error::SwitchError, lease::Lease, switch::Switch, watch::FrameWatch};
use neighsteer_ovn::steering::plan::renewal;
use tokio::task::JoinSet;

use crate::agent::{errors::format_error_chain, tasks::propagate_panic};

/// A stall of ovs-vswitchd expires a lease after the lease's timeout minus this interval, so rarer
/// renewals would end steering on a busy node. All renewals of a bridge leave in one write.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of packet-out bytes queued for ovs-vswitchd.
pub(super) const MAX_BACKLOG: usize = 256 << 10;

/// Returns `true` if ovs-vswitchd is draining packet-outs fast enough. If it isn't, the resolver
/// lease is released before any have to be dropped.
pub(super) fn is_keeping_up(connection: &FrameWatch) -> bool {
    connection.backlog() < MAX_BACKLOG / 2
}

/// Tracks whether this agent holds a lease. The lease flow is only deleted if this agent has
/// renewed it.
#[derive(Debug)]
pub(super) struct LeaseHolder {
    lease: Lease,
    switch: Switch,
    bridge: Arc<str>,
    pub(super) is_held: bool,
    /// The most recent task spawned to delete the lease flow.
    deletion: JoinSet<()>,
}

impl LeaseHolder {
    pub(super) fn new(lease: Lease, switch: &Switch, bridge: &Arc<str>) -> Self {
        Self {
            lease,
            switch: switch.clone(),
            bridge: Arc::clone(bridge),
            is_held: false,
            deletion: JoinSet::new(),
        }
    }

    /// Renews the lease if `is_wanted` is set, and releases it otherwise.
    ///
    /// Renewals are sent over the connection that serves requests, so the lease expires if that
    /// connection drops or stalls.
    pub(super) fn renew_or_release(
        &mut self,
        is_wanted: bool,
        connection: &mut FrameWatch,
    ) -> Result<(), SwitchError> {
        if is_wanted {
            self.is_held = true;
            // Sending this frame through the given table renews the lease flow.
            let (table, frame) = renewal(self.lease);
            return connection.resubmit(table, &frame);
        }
        self.release();
        Ok(())
    }

    /// Starts deleting the lease flow if this agent holds the lease. If the deletion fails, the
    /// flow simply expires.
    ///
    /// This returns immediately because, until the flow is gone, requests are delivered only to the
    /// agent and must still be served.
    pub(super) fn release(&mut self) {
        if !self.is_held {
            return;
        }
        self.is_held = false;

        let switch = self.switch.clone();
        let bridge = Arc::clone(&self.bridge);
        let cookie = self.lease.cookie;
        // Replacing the set aborts any earlier deletion that is still running.
        self.deletion = JoinSet::new();
        self.deletion.spawn(async move {
            if let Err(error) = switch.delete_by_cookie(&bridge, cookie).await {
                tracing::debug!(%bridge, error = %format_error_chain(&error), "cannot delete a lease");
            }
        });
    }

    /// Like [`release`](Self::release), but returns a future that completes when the deletion
    /// finishes.
    pub(super) fn release_and_wait(&mut self) -> impl Future<Output = ()> + use<> {
        self.release();
        let mut deletion = std::mem::take(&mut self.deletion);
        async move {
            if let Some(Err(error)) = deletion.join_next().await {
                propagate_panic(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::steering::plan::{idle_timeout, steering_lease_flow};

    use super::*;

    #[test]
    fn steering_lease_outlasts_a_stall_of_two_and_a_half_seconds() {
        let timeout = Duration::from_secs(idle_timeout(&steering_lease_flow()).into());
        assert!(timeout >= RENEW_INTERVAL + Duration::from_millis(2_500));
    }
}
