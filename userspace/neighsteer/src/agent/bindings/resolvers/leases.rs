//! Takes, renews and gives up the leases of one bridge.

use std::{sync::Arc, time::Duration};

use crate::{
    agent::errors::chain,
    openflow::{FrameWatch, Lease, Switch, SwitchError},
    plan::renewal,
};

/// The interval between renewals: a quarter of the leases' timeout.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_millis(500);
/// The most bytes of packet-outs that may wait for ovs-vswitchd.
pub(super) const MAX_BACKLOG: usize = 256 << 10;

/// Whether ovs-vswitchd takes the packet-outs fast enough. If not, the resolver's lease is given up before any is dropped.
pub(super) fn is_keeping_up(connection: &FrameWatch) -> bool {
    connection.backlog() < MAX_BACKLOG / 2
}

/// One lease, and whether this agent renews it. The lease's flow is deleted only if this agent has renewed it.
#[derive(Debug)]
pub(super) struct Holder {
    lease: Lease,
    switch: Switch,
    bridge: Arc<str>,
    pub(super) is_held: bool,
}

impl Holder {
    pub(super) fn new(lease: Lease, switch: &Switch, bridge: &Arc<str>) -> Self {
        Self {
            lease,
            switch: switch.clone(),
            bridge: Arc::clone(bridge),
            is_held: false,
        }
    }

    /// Renews the lease if it is wanted, and else gives it up.
    ///
    /// The renewal uses the connection that serves the requests. So the lease ends if that
    /// connection is lost or stalls.
    pub(super) async fn keep(
        &mut self,
        is_wanted: bool,
        connection: &mut FrameWatch,
    ) -> Result<(), SwitchError> {
        if is_wanted {
            self.is_held = true;
            let (table, frame) = renewal(self.lease);
            return connection.resubmit(table, &frame);
        }
        self.release().await;
        Ok(())
    }

    /// Deletes the lease's flow if this agent holds the lease. If that fails, the flow times out.
    pub(super) async fn release(&mut self) {
        let bridge = &self.bridge;
        if std::mem::take(&mut self.is_held)
            && let Err(error) = self
                .switch
                .delete_by_cookie(bridge, self.lease.cookie)
                .await
        {
            tracing::debug!(%bridge, error = %chain(&error), "cannot delete a lease");
        }
    }
}
