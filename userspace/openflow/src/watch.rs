//! Subscriptions to flow updates, port status and packet-ins.

use std::collections::VecDeque;

use neighsteer_common::ids::OfPort;

use crate::{
    description::PortDescription,
    error::SwitchError,
    event::{FlowEvent, FrameCopy, PortEvent},
    flow::Flow,
    matching::Match,
    session::{Rejection, Session},
    switch::{self, Switch},
    wire::{Events, Message, Request, Version},
};

/// A subscription to one kind of event on one bridge. Dropping it closes the connection.
#[derive(Debug)]
pub struct Watch<E> {
    session: Session,
    /// Events that were received but not returned yet.
    pending: VecDeque<E>,
    /// Extracts the events from a message; `None` for a message of another kind.
    extract_events: fn(Message) -> Option<Vec<E>>,
    /// The number of messages that contained no events of this kind.
    ignored: u64,
    /// The transaction ID of the last barrier request.
    barrier_xid: Option<u32>,
}

/// A subscription to a bridge's flow updates.
pub type FlowWatch = Watch<FlowEvent>;
/// A subscription to a bridge's port status messages.
pub type PortWatch = Watch<PortEvent>;
/// A subscription to a bridge's packet-ins, which can also send packet-outs.
pub type FrameWatch = Watch<FrameCopy>;

impl Switch {
    /// Lists a bridge's flows and subscribes to updates without missing any in between (Open
    /// vSwitch ≥ 3.0). Covers flows that are at least as specific as one of `matches`, or all flows
    /// if `matches` is empty. Does not filter by cookie.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request, or a match has a field in
    /// [`Match::other`].
    pub async fn watch_flows(
        &self,
        bridge: &str,
        matches: &[Match],
    ) -> Result<(Vec<Flow>, FlowWatch), SwitchError> {
        let everything = [Match::default()];
        let matches = if matches.is_empty() {
            &everything
        } else {
            matches
        };
        let mut session = self
            .connect(bridge, "watch the flows", Version::V1_3)
            .await?;
        let parts = session
            .send_and_collect(Request::FlowEvents(matches))
            .await?;
        let extract_events = |message| match message {
            Message::FlowEvents(events) => Some(events),
            _ => None,
        };
        let mut flows = Vec::new();
        let mut watch = Watch::new(session, extract_events);
        // The bridge reports its existing flows as additions.
        for event in parts.into_iter().filter_map(extract_events).flatten() {
            match event {
                FlowEvent::Added(flow) => flows.push(flow),
                event => watch.pending.push_back(event),
            }
        }
        Ok((flows, watch))
    }

    /// Lists a bridge's ports except LOCAL, and subscribes to their changes. No change is missed,
    /// but an event may repeat what the list already shows.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn watch_ports(
        &self,
        bridge: &str,
    ) -> Result<(Vec<PortDescription>, PortWatch), SwitchError> {
        let mut session = self
            .connect(bridge, "watch the ports", Version::V1_0)
            .await?;
        // Set the filter before enabling events, so that no packet-in arrives here.
        session.send(Request::ChooseEvents(Events::Ports))?;
        session.send(Request::EnableEvents)?;
        let parts = session.send_and_collect(Request::Ports).await?;
        let ports = switch::ports(&parts);
        let extract_events = |message| match message {
            Message::PortEvents(events) => Some(events),
            _ => None,
        };
        let mut watch = Watch::new(session, extract_events);
        watch.pending = parts
            .into_iter()
            .filter_map(extract_events)
            .flatten()
            .collect();
        Ok((ports, watch))
    }

    /// Subscribes to packet-ins sent by [`Action::Controller`](crate::flow::Action::Controller) with the
    /// given ID. Open vSwitch queues about a hundred unread packet-ins and drops the rest.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn watch_frames(&self, bridge: &str, id: u16) -> Result<FrameWatch, SwitchError> {
        let mut session = self
            .connect(bridge, "watch for frames", Version::V1_0)
            .await?;
        session.send(Request::ControllerId(id))?;
        session.send(Request::ChooseEvents(Events::Frames))?;
        session.send(Request::EnableEvents)?;
        if let Some(Rejection { error, .. }) = session.send_and_wait(Request::Barrier).await? {
            return Err(session.rejection_error("the subscription to packet-ins", &error));
        }
        Ok(Watch::new(session, |message| match message {
            Message::Frame(frame) => Some(vec![frame]),
            _ => None,
        }))
    }
}

impl FlowWatch {
    /// Adds `flows` in lasting or ordinary form, depending on how `switch` is configured, and
    /// deletes any copies in the other form. Their meters must already exist. A lasting flow is
    /// one that survives `ovs-ofctl replace-flows`.
    ///
    /// This takes a single bundle and round trip, and doesn't generate events on this watch.
    /// Timeouts are reset and counters are preserved.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request. Events may then be lost.
    pub async fn write(&mut self, switch: &Switch, flows: &[Flow]) -> Result<(), SwitchError> {
        self.session.restart_timeout();
        self.session.send(Request::OpenBundle)?;
        for flow in flows {
            // Add before deleting, so that the switch keeps any flows learnt by this one.
            let delete_other_form = if switch.has_lasting_flows() {
                vec![Request::Delete(flow)]
            } else {
                switch::delete_lasting_requests(flow)
            };
            for request in switch
                .add_requests(flow)
                .into_iter()
                .chain(delete_other_form)
            {
                self.session.send(request)?;
            }
        }
        let parts = self.session.send_and_collect(Request::CommitBundle).await?;
        let events = parts.into_iter().filter_map(self.extract_events);
        self.pending.extend(events.flatten());
        Ok(())
    }
}

impl FrameWatch {
    /// Queues a packet-out through `NORMAL`, as if the frame had arrived on the port `from`. It is
    /// sent while [`Watch::next`] is awaited.
    ///
    /// # Errors
    /// Fails if the frame is too long for a message.
    pub fn output_normal(&mut self, from: OfPort, frame: &[u8]) -> Result<(), SwitchError> {
        self.session
            .send(Request::OutputNormal { from, frame })
            .map(drop)
    }

    /// Queues a packet-out to one port. It is sent while [`Watch::next`] is awaited.
    ///
    /// # Errors
    /// Fails if the frame is too long for a message.
    pub fn output(&mut self, to: OfPort, frame: &[u8]) -> Result<(), SwitchError> {
        self.session.send(Request::Output { to, frame }).map(drop)
    }

    /// Like [`Self::output`], but sends to the bridge's LOCAL port.
    ///
    /// # Errors
    /// Fails if the frame is too long for a message.
    pub fn output_local(&mut self, frame: &[u8]) -> Result<(), SwitchError> {
        self.session.send(Request::OutputLocal(frame)).map(drop)
    }

    /// Queues a packet-out that resubmits the frame to a table. It is sent while [`Watch::next`] is
    /// awaited.
    ///
    /// # Errors
    /// Fails if the frame is too long for a message.
    pub fn resubmit(&mut self, table: u8, frame: &[u8]) -> Result<(), SwitchError> {
        self.session
            .send(Request::Resubmit { table, frame })
            .map(drop)
    }

    /// Queues a barrier request. Use [`Self::next_or_barrier`] to wait for the reply.
    ///
    /// # Errors
    /// Fails if the request cannot be encoded.
    pub fn barrier(&mut self) -> Result<(), SwitchError> {
        self.barrier_xid = Some(self.session.send(Request::Barrier)?);
        Ok(())
    }

    /// Returns how many queued bytes have not been written to the bridge yet.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.session.backlog()
    }
}

impl<E> Watch<E> {
    fn new(session: Session, extract_events: fn(Message) -> Option<Vec<E>>) -> Self {
        Self {
            session,
            pending: VecDeque::new(),
            extract_events,
            ignored: 0,
            barrier_xid: None,
        }
    }

    /// Waits for the next event. Cancel-safe. The bridge's echo requests are answered only during
    /// this call, so call it again within seconds.
    ///
    /// # Errors
    /// Fails if the connection is lost. Events may have been missed, so the caller must list
    /// everything again.
    pub async fn next(&mut self) -> Result<E, SwitchError> {
        loop {
            if let Some(event) = self.next_or_barrier().await? {
                return Ok(event);
            }
        }
    }

    /// Like [`Self::next`], but returns `None` for the reply to the last barrier request.
    ///
    /// # Errors
    /// Fails if the connection is lost.
    pub async fn next_or_barrier(&mut self) -> Result<Option<E>, SwitchError> {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Ok(Some(event));
            }
            let received = self.session.next_event().await?;
            if self.barrier_xid == Some(received.xid) {
                return Ok(None);
            }
            match (self.extract_events)(received.message) {
                Some(events) => self.pending.extend(events),
                None => self.ignored = self.ignored.saturating_add(1),
            }
        }
    }

    /// Returns the number of unexpected messages received. A non-zero count means that the bridge
    /// is ignoring the subscription filter or has rejected a packet-out.
    #[must_use]
    pub const fn ignored(&self) -> u64 {
        self.ignored
    }
}
