//! Polls the statistics of meters on a connection that stays open.

use crate::{
    description::Meter,
    error::SwitchError,
    session::Session,
    switch::Switch,
    wire::{Message, Request, Version},
};

/// Reads meters again and again. A read wakes ovs-vswitchd once, where a new connection would wake
/// it three times.
#[derive(Debug, Default)]
pub struct MeterReader {
    /// The bridge and the connection of the last read, if that succeeded.
    last: Option<(String, Session)>,
}

impl MeterReader {
    /// Returns statistics for each meter on a bridge.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn read(&mut self, switch: &Switch, bridge: &str) -> Result<Vec<Meter>, SwitchError> {
        if let Some((_, mut session)) = self.last.take().filter(|(name, _)| name == bridge) {
            session.restart_timeout();
            match self.read_on(bridge, session).await {
                // ovs-vswitchd has restarted, or has closed a connection that was idle for long.
                Err(SwitchError::Closed { .. }) => {}
                result => return result,
            }
        }
        let session = switch
            .connect(bridge, "list the meters", Version::V1_3)
            .await?;
        self.read_on(bridge, session).await
    }

    async fn read_on(
        &mut self,
        bridge: &str,
        mut session: Session,
    ) -> Result<Vec<Meter>, SwitchError> {
        let parts = session.send_and_collect(Request::Meters).await?;
        self.last = Some((bridge.to_owned(), session));
        let meters = parts.into_iter().filter_map(|part| match part {
            Message::Meters(meters) => Some(meters),
            _ => None,
        });
        Ok(meters.flatten().collect())
    }
}

impl Switch {
    /// Returns statistics for each meter on a bridge.
    ///
    /// # Errors
    /// Fails if the bridge is unreachable or rejects a request.
    pub async fn meters(&self, bridge: &str) -> Result<Vec<Meter>, SwitchError> {
        MeterReader::default().read(self, bridge).await
    }
}
