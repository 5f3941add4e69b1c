//! Monitors a bridge's flow table and counts gaps, where one of the agent's flows is deleted and
//! later restored.

use std::{collections::HashSet, io, sync::mpsc, thread::JoinHandle, time::Duration};

use neighsteer_openflow::{
    error::SwitchError, event::FlowEvent, flow::FlowKey, switch::Switch, watch::FlowWatch,
};
use neighsteer_ovn::steering::plan::COOKIE;
use tokio::sync::oneshot;

use crate::lab::Lab;

/// An error from the flow monitor.
#[derive(Debug, thiserror::Error)]
pub enum GapMonitorError {
    /// The Tokio runtime could not be created.
    #[error("cannot start the runtime for the flow monitor")]
    Runtime(#[from] io::Error),
    /// The monitor could not be started, or failed while running.
    #[error("cannot watch the bridge")]
    Switch(#[from] SwitchError),
    /// The monitor thread panicked.
    #[error("the flow monitor exited without a report")]
    Ended,
}

/// A flow monitor that is independent of the agent's.
#[derive(Debug)]
pub struct GapMonitor {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<Report, GapMonitorError>>,
}

/// Summary of the observed changes to the agent's flows.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of times an agent flow was deleted and re-added.
    pub gaps: usize,
    /// Flows that were still missing at the end.
    pub missing: usize,
    /// Number of times one agent flow replaced another.
    pub replaced: usize,
}

impl GapMonitor {
    /// Starts monitoring a lab bridge on a background thread.
    ///
    /// # Errors
    /// If the bridge cannot be watched.
    pub fn start(lab: &Lab, bridge: &'static str) -> Result<Self, GapMonitorError> {
        let directory = lab.directory().to_owned();
        let (stop, stop_rx) = oneshot::channel();
        let (ready_tx, ready_rx) = mpsc::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::spawn(move || {
            runtime.block_on(async {
                let switch = Switch::new(directory);
                let (_, flows) = switch.watch_flows(bridge, &[]).await?;
                // The receiver may have been dropped if the test has already failed.
                let _ = ready_tx.send(());
                Ok(count_gaps(flows, stop_rx).await?)
            })
        });
        let monitor = Self { stop, thread };
        match ready_rx.recv() {
            Ok(()) => Ok(monitor),
            Err(_) => {
                // The thread exited early. Prefer its own error, if it has one.
                monitor.finish()?;
                Err(GapMonitorError::Ended)
            }
        }
    }

    /// Stops monitoring and returns the report.
    ///
    /// # Errors
    /// If the monitor failed while running.
    pub fn finish(self) -> Result<Report, GapMonitorError> {
        // If the thread has already exited, `join` returns its error.
        let _ = self.stop.send(());
        self.thread.join().unwrap_or(Err(GapMonitorError::Ended))
    }
}

async fn count_gaps(
    mut flows: FlowWatch,
    mut stop_rx: oneshot::Receiver<()>,
) -> Result<Report, SwitchError> {
    let mut report = Report::default();
    let mut missing_flows: HashSet<FlowKey> = HashSet::new();
    let mut is_stopped = false;
    loop {
        let event = tokio::select! {
            biased;
            event = flows.next() => event?,
            _ = &mut stop_rx, if !is_stopped => {
                is_stopped = true;
                continue;
            }
            // Earlier events may still be queued in the socket. The runtime polls sockets before
            // timers, so they are read before this timer ends the loop.
            () = tokio::time::sleep(Duration::from_millis(20)), if is_stopped => break,
        };
        match event {
            FlowEvent::Deleted(flow) if flow.cookie == COOKIE => {
                missing_flows.insert(flow.key());
            }
            FlowEvent::Added(flow) if flow.cookie == COOKIE => {
                if missing_flows.remove(&flow.key()) {
                    report.gaps += 1;
                } else {
                    // A flow that replaces another is reported as added.
                    report.replaced += 1;
                }
            }
            _ => {}
        }
    }
    report.missing = missing_flows.len();
    Ok(report)
}
