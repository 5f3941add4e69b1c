//! Takes, renews and gives up the leases of one bridge.

use std::{sync::Arc, time::Duration};

use tokio::task::JoinSet;

use crate::{
    agent::{errors::chain, tasks::pass_on_panic},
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
    /// The last deletion of the lease's flow.
    deletion: JoinSet<()>,
}

impl Holder {
    pub(super) fn new(lease: Lease, switch: &Switch, bridge: &Arc<str>) -> Self {
        Self {
            lease,
            switch: switch.clone(),
            bridge: Arc::clone(bridge),
            is_held: false,
            deletion: JoinSet::new(),
        }
    }

    /// Renews the lease if it is wanted, and else gives it up.
    ///
    /// The renewal uses the connection that serves the requests. So the lease ends if that
    /// connection is lost or stalls.
    pub(super) fn keep(
        &mut self,
        is_wanted: bool,
        connection: &mut FrameWatch,
    ) -> Result<(), SwitchError> {
        if is_wanted {
            self.is_held = true;
            let (table, frame) = renewal(self.lease);
            return connection.resubmit(table, &frame);
        }
        self.release();
        Ok(())
    }

    /// Starts deleting the lease's flow if this agent holds the lease. If that fails, the flow times out.
    ///
    /// This does not wait: until the flow is gone, requests go to the agent alone and must be served.
    pub(super) fn release(&mut self) {
        if !std::mem::take(&mut self.is_held) {
            return;
        }
        let switch = self.switch.clone();
        let bridge = Arc::clone(&self.bridge);
        let cookie = self.lease.cookie;
        self.deletion = JoinSet::new();
        self.deletion.spawn(async move {
            if let Err(error) = switch.delete_by_cookie(&bridge, cookie).await {
                tracing::debug!(%bridge, error = %chain(&error), "cannot delete a lease");
            }
        });
    }

    /// Like [`release`](Self::release), and returns a future that waits for the deletion.
    pub(super) fn released(&mut self) -> impl Future<Output = ()> + use<> {
        self.release();
        let mut deletion = std::mem::take(&mut self.deletion);
        async move {
            if let Some(Err(error)) = deletion.join_next().await {
                pass_on_panic(error);
            }
        }
    }
}
