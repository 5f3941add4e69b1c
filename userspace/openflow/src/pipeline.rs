//! A long-lived connection for reading, monitoring and writing [`PipelineFlow`]s on OVN's
//! integration bridge.
//!
//! The agent uses it for the shared lookup: flows that let every gateway router on a bridge use one
//! router's MAC bindings.

use crate::{
    error::SwitchError,
    ids::Cookie,
    pipeline_flow::{CONTROLLER_ID, Fields, PipelineEvent, PipelineFlow},
    session::Session,
    switch::Switch,
    wire::{Events, Request, Version},
};

const ETHERNET_HEADER_LEN: usize = 14;

/// An open connection to the integration bridge.
#[derive(Debug)]
pub struct Pipeline {
    session: Session,
}

impl Pipeline {
    /// Connects to a bridge.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request, as do the other methods.
    pub async fn connect(switch: &Switch, bridge: &str) -> Result<Self, SwitchError> {
        let operation = "maintain the shared lookup";
        let mut session = switch.connect(bridge, operation, Version::V1_3).await?;
        session.pipeline_events = Some(Vec::new());
        Ok(Self { session })
    }

    /// Lists the flows whose match includes `fields`, optionally filtered by cookie. Call this
    /// before [`monitor`](Self::monitor), or monitor events will be mixed into the result.
    pub async fn dump(
        &mut self,
        cookie: Option<Cookie>,
        fields: &Fields,
    ) -> Result<Vec<PipelineFlow>, SwitchError> {
        self.request(Request::PipelineFlows(cookie, fields)).await?;
        let flows = self
            .take_events()
            .into_iter()
            .filter_map(|event| match event {
                PipelineEvent::Present(flow) => Some(flow),
                PipelineEvent::Deleted(_) | PipelineEvent::PacketIn(_) => None,
            });
        Ok(flows.collect())
    }

    /// Starts monitoring the flows in `table` whose match includes `fields`. By the time this
    /// returns, an event has been queued for each existing flow.
    pub async fn monitor(&mut self, table: u8, fields: &Fields) -> Result<(), SwitchError> {
        self.request(Request::PipelineEvents(table, fields)).await
    }

    /// Subscribes to packet-ins sent by `PipelineAction::PacketIn`.
    pub async fn watch_packet_ins(&mut self) -> Result<(), SwitchError> {
        self.session.send(Request::ControllerId(CONTROLLER_ID))?;
        self.session.send(Request::ChooseEvents(Events::Frames))?;
        self.session.send(Request::EnableEvents)?;
        self.request(Request::Barrier).await
    }

    /// Adds a meter limited to `rate` packets per second. It only applies to flows written after
    /// this call.
    pub async fn add_meter(&mut self, meter: u32, rate: u32) -> Result<(), SwitchError> {
        self.session.send(Request::AddMeter(meter, rate))?;
        self.request(Request::Barrier).await
    }

    /// Resubmits an empty Ethernet frame to a table (packet-out).
    pub async fn resubmit(&mut self, table: u8) -> Result<(), SwitchError> {
        let frame = &[0; ETHERNET_HEADER_LEN];
        self.session.send(Request::Resubmit { table, frame })?;
        self.request(Request::Barrier).await
    }

    /// Waits until at least one event is queued. Cancel-safe.
    pub async fn changed(&mut self) -> Result<(), SwitchError> {
        while self.is_queue_empty() {
            self.session.next_event().await?;
        }
        Ok(())
    }

    fn is_queue_empty(&self) -> bool {
        self.session
            .pipeline_events
            .as_ref()
            .is_none_or(Vec::is_empty)
    }

    /// Drains the events received since the last call.
    pub fn take_events(&mut self) -> Vec<PipelineEvent> {
        self.session
            .pipeline_events
            .replace(Vec::new())
            .unwrap_or_default()
    }

    /// Deletes and then adds flows in a single bundle. `idle_timeout` returns each flow's timeout
    /// in seconds, or 0 for no timeout.
    pub async fn write(
        &mut self,
        delete: &[&PipelineFlow],
        add: &[&PipelineFlow],
        idle_timeout: fn(&PipelineFlow) -> u16,
    ) -> Result<(), SwitchError> {
        self.session.send(Request::OpenBundle)?;
        for flow in delete {
            self.session.send(Request::DeletePipeline(flow))?;
        }
        for flow in add {
            self.session
                .send(Request::AddPipeline(flow, idle_timeout(flow)))?;
        }
        self.request(Request::CommitBundle).await
    }

    async fn request(&mut self, request: Request<'_>) -> Result<(), SwitchError> {
        self.session.restart_timeout();
        self.session.send_and_collect(request).await.map(drop)
    }
}
