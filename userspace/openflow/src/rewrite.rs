//! Installs and monitors a set of [`RewriteFlow`]s that share a cookie.

use std::collections::{BTreeMap, BTreeSet};

use neighsteer_common::ids::Mac;

use crate::{
    error::SwitchError,
    event::FlowEvent,
    ids::Cookie,
    lasting::Tci,
    rewrite_flow::{Rewrite, RewriteFlow},
    session::Session,
    switch::Switch,
    wire::{Message, Request, Version},
};

/// Manages the flows that rewrite destination MACs on a bridge under a given cookie. The OpenFlow
/// connection is kept open so that a write takes a single round trip.
#[derive(Debug)]
pub struct RewriteTable {
    session: Session,
    cookie: Cookie,
    table: u8,
    /// Whether flows are written so that they survive `replace-flows`; see [`crate::lasting`].
    is_lasting: bool,
    written: BTreeSet<RewriteFlow>,
    /// Whether one of our flows was reported deleted since `wait_for_deletion` last returned.
    has_deletion: bool,
}

impl Switch {
    /// Opens a connection for managing rewrite flows under `cookie` and starts monitoring `table`.
    /// If the table contains leftover flows with that cookie, the cookie is first purged from all
    /// tables.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn rewrite_table(
        &self,
        bridge: &str,
        cookie: Cookie,
        table: u8,
    ) -> Result<RewriteTable, SwitchError> {
        let mut session = self
            .connect(bridge, "write redirects", Version::V1_3)
            .await?;
        let messages = session
            .send_and_collect(Request::TableEvents(table))
            .await?;
        let is_leftover =
            |event: &FlowEvent| matches!(event, FlowEvent::Added(flow) if flow.cookie == cookie);
        if messages.iter().flat_map(flow_events).any(is_leftover) {
            session.send(Request::DeleteByCookie(cookie))?;
            session.send_and_collect(Request::Barrier).await?;
        }
        Ok(RewriteTable {
            session,
            cookie,
            table,
            is_lasting: self.has_lasting_flows(),
            written: BTreeSet::new(),
            has_deletion: false,
        })
    }

    /// Deletes all flows with this cookie.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn delete_by_cookie(&self, bridge: &str, cookie: Cookie) -> Result<(), SwitchError> {
        let mut session = self.connect(bridge, "delete flows", Version::V1_3).await?;
        session.send(Request::DeleteByCookie(cookie))?;
        session.send_and_collect(Request::Barrier).await.map(drop)
    }
}

impl RewriteTable {
    /// Returns `true` if nothing has been written yet or the last write was empty. Flow expiry is
    /// not taken into account.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.written.is_empty()
    }

    /// Replaces the previously written flows with `flows` in a single bundle. All timeouts are
    /// reset, and unchanged flows keep their counters.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request. Some flows may be left installed;
    /// reconnect to delete them.
    pub async fn write(&mut self, flows: BTreeSet<RewriteFlow>) -> Result<(), SwitchError> {
        if flows.is_empty() && self.is_empty() {
            return Ok(());
        }
        self.session.send(Request::OpenBundle)?;
        for flow in self.written.difference(&flows) {
            for tci in self.tci_matches(flow) {
                self.session
                    .send(Request::DeleteRewrite(self.cookie, flow, tci))?;
            }
        }
        for flow in &flows {
            for tci in self.tci_matches(flow) {
                self.session
                    .send(Request::AddRewrite(self.cookie, flow, tci))?;
            }
        }
        self.written = flows;
        self.request(Request::CommitBundle).await.map(drop)
    }

    /// Returns the number of packets rewritten by the installed flows, keyed by original
    /// destination MAC.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn packets(&mut self) -> Result<BTreeMap<Mac, u64>, SwitchError> {
        let mut packets = BTreeMap::<Mac, u64>::new();
        for message in self.request(Request::Flows(Some(self.cookie))).await? {
            let Message::Flows(flows) = message else {
                continue;
            };
            for installed in flows {
                if let Some(mac) = installed.flow.matches.dl_dst
                    && installed.flow.table == self.table
                    && !installed.flow.actions.is_empty()
                {
                    let sum = packets.entry(mac).or_default();
                    *sum = sum.saturating_add(installed.packets);
                }
            }
        }
        Ok(packets)
    }

    /// Waits until one of our flows in the monitored table expires or is deleted by any connection.
    /// Cancel-safe.
    ///
    /// # Errors
    /// Fails if the connection is lost.
    pub async fn wait_for_deletion(&mut self) -> Result<(), SwitchError> {
        while !self.has_deletion {
            let message = self.session.next_event().await?.message;
            self.record_deletions(&message);
        }
        self.has_deletion = false;
        Ok(())
    }

    /// Returns the `vlan_tci` match for each flow-mod needed to write `flow`. An ordinary
    /// (non-lasting) flow yields a single `None`.
    fn tci_matches(&self, flow: &RewriteFlow) -> Vec<Option<Tci>> {
        if !self.is_lasting {
            return vec![None];
        }
        match (flow.action, flow.matches.dl_vlan) {
            // Without a VLAN, a `Once` flow only matches untagged frames, so one match is enough.
            (Rewrite::Once(_), None) => vec![Some(Tci::UNTAGGED)],
            // Any other lasting flow is written twice, with matches that together cover its frames.
            (_, vlan) => Tci::split_by_pcp_bit(vlan).into_iter().map(Some).collect(),
        }
    }

    async fn request(&mut self, request: Request<'_>) -> Result<Vec<Message>, SwitchError> {
        self.session.restart_timeout();
        let messages = self.session.send_and_collect(request).await?;
        for message in &messages {
            self.record_deletions(message);
        }
        Ok(messages)
    }

    fn record_deletions(&mut self, message: &Message) {
        let is_our_deletion = |event: &FlowEvent| match event {
            FlowEvent::Deleted(flow) => flow.cookie == self.cookie,
            _ => false,
        };
        self.has_deletion |= flow_events(message).iter().any(is_our_deletion);
    }
}

fn flow_events(message: &Message) -> &[FlowEvent] {
    match message {
        Message::FlowEvents(flow_events) => flow_events,
        _ => &[],
    }
}
