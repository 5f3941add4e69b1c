//! Wraps a bridge's OpenFlow flow and port monitors in a single event stream that reconnects
//! automatically.

use std::time::Duration;

use neighsteer_common::backoff::Backoff;
use neighsteer_openflow::{
    error::SwitchError,
    event::{FlowEvent, PortEvent},
    flow::Flow,
    matching::Match,
    switch::Switch,
    watch::{FlowWatch, PortWatch},
};
use tokio::time::{Instant, sleep_until};

/// The timeout for starting a bridge's OpenFlow flow monitor or port monitor.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The backoff between reconnects. It is short because a restarting switch is back within about a
/// second.
const BACKOFF: Backoff = Backoff {
    first: Duration::from_millis(20),
    longest: Duration::from_secs(1),
};

/// An event from the flow or port monitor.
#[derive(Debug)]
pub(super) enum Event {
    /// The watches have connected or reconnected. Earlier events may have been missed.
    Connected,
    /// The watches disconnected or failed to connect.
    Ended(SwitchError),
    /// A flow was added, changed or deleted.
    Flow(FlowEvent),
    /// A port was added, changed or deleted.
    Port(PortEvent),
}

/// A bridge's OpenFlow flow monitor and port monitor, which reconnect together with a backoff.
#[derive(Debug)]
pub(super) struct Watches {
    switch: Switch,
    bridge: String,
    /// The matches that select which flows are monitored.
    matches: Vec<Match>,
    state: State,
    /// Consecutive connection failures, for the backoff.
    failures: u32,
}

#[derive(Debug)]
enum State {
    /// Watching is disabled.
    Off,
    /// Disconnected until the next attempt, at this time.
    Waiting(Instant),
    Watching(Box<(FlowWatch, PortWatch)>),
}

impl Watches {
    /// Creates the watches, which stay disabled until [`Watches::set_matches`] is called.
    #[must_use]
    pub(super) fn new(switch: &Switch, bridge: &str) -> Self {
        Self {
            switch: switch.clone().with_timeout(CONNECT_TIMEOUT),
            bridge: bridge.to_owned(),
            matches: Vec::new(),
            state: State::Off,
            failures: 0,
        }
    }

    /// Watches the ports, and the flows whose match equals or narrows one in `matches` (all flows if
    /// it is empty). `None` stops watching.
    pub(super) fn set_matches(&mut self, matches: Option<Vec<Match>>) {
        let Some(matches) = matches else {
            self.state = State::Off;
            return;
        };
        if matches!(self.state, State::Off) || matches != self.matches {
            self.state = State::Waiting(Instant::now());
            self.failures = 0;
        }
        self.matches = matches;
    }

    /// Whether the watches are connected.
    #[must_use]
    pub(super) const fn is_watching(&self) -> bool {
        matches!(self.state, State::Watching(_))
    }

    /// Waits for the next event. Never completes while watching is disabled. Cancel-safe.
    pub(super) async fn next(&mut self) -> Event {
        let event = match &mut self.state {
            State::Off => std::future::pending().await,
            State::Waiting(until) => {
                sleep_until(*until).await;
                self.connect().await
            }
            State::Watching(watches) => {
                let (flows, ports) = &mut **watches;
                tokio::select! {
                    flow = flows.next() => flow.map(Event::Flow),
                    port = ports.next() => port.map(Event::Port),
                }
            }
        };
        event.unwrap_or_else(|error| {
            self.reconnect_later();
            Event::Ended(error)
        })
    }

    fn reconnect_later(&mut self) {
        self.failures += 1;
        let wait = BACKOFF.wait(self.failures, fastrand::f64());
        self.state = State::Waiting(Instant::now() + wait);
    }

    /// Writes flows in one round trip on the flow monitor's connection, or on a new connection if
    /// there is no monitor.
    pub(super) async fn write(&mut self, flows: &[Flow]) -> Result<(), SwitchError> {
        let State::Watching(watches) = &mut self.state else {
            return self.switch.add_flows(&self.bridge, flows).await;
        };
        let (flow_watch, _) = &mut **watches;
        flow_watch
            .write(&self.switch, flows)
            .await
            .inspect_err(|_| self.reconnect_later())
    }

    async fn connect(&mut self) -> Result<Event, SwitchError> {
        // Ignore the initial lists: the comparison after `Connected` reads them anyway.
        let (_, flows) = self.switch.watch_flows(&self.bridge, &self.matches).await?;
        let (_, ports) = self.switch.watch_ports(&self.bridge).await?;
        self.failures = 0;
        self.state = State::Watching(Box::new((flows, ports)));
        Ok(Event::Connected)
    }

    /// The next event if one has already arrived. Never waits.
    pub(super) async fn try_next(&mut self) -> Option<Event> {
        if !self.is_watching() {
            return None;
        }
        tokio::select! {
            biased;
            event = self.next() => Some(event),
            () = std::future::ready(()) => None,
        }
    }
}
