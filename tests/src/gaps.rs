//! How often flows of ours were missing, according to the bridge's flow monitor.

use std::{collections::HashSet, io, sync::mpsc, thread::JoinHandle, time::Duration};

use neighsteer::{
    openflow::{FlowEvent, FlowKey, FlowWatch, Switch, SwitchError},
    plan::COOKIE,
};
use tokio::sync::oneshot;

use crate::lab::Lab;

/// Why gaps could not be watched.
#[derive(Debug, thiserror::Error)]
pub enum GapsError {
    /// The Tokio runtime could not be created.
    #[error("cannot start the watch's runtime")]
    Runtime(#[from] io::Error),
    /// The bridge could not be watched, or not any more.
    #[error("cannot watch the bridge")]
    Switch(#[from] SwitchError),
    /// The thread of the watch panicked.
    #[error("the watch ended without a report")]
    Ended,
}

/// A flow monitor that is independent of the agent's.
#[derive(Debug)]
pub struct Gaps {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<Report, GapsError>>,
}

/// The changes of our flows that the monitor has seen.
#[derive(Debug, Default)]
pub struct Report {
    /// How often a flow of ours was deleted and added again.
    pub gaps: usize,
    /// Flows that were still missing at the end.
    pub missing: usize,
    /// How often a flow of ours replaced another of ours.
    pub replaced: usize,
}

impl Gaps {
    /// Watches a bridge of a lab from now on, in a thread of its own.
    ///
    /// # Errors
    /// If the bridge cannot be watched.
    pub fn watch(lab: &Lab, bridge: &'static str) -> Result<Self, GapsError> {
        let directory = lab.directory().to_owned();
        let (stop, stopped) = oneshot::channel();
        let (ready, wait) = mpsc::channel();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::spawn(move || {
            runtime.block_on(async {
                let switch = Switch::new(directory);
                let (_, flows) = switch.watch_flows(bridge, &[]).await?;
                // If the test has failed meanwhile, no thread waits for this.
                let _ = ready.send(());
                Ok(collect(flows, stopped).await?)
            })
        });
        let gaps = Self { stop, thread };
        match wait.recv() {
            Ok(()) => Ok(gaps),
            Err(_) => gaps.finish().and(Err(GapsError::Ended)),
        }
    }

    /// Ends the watch.
    ///
    /// # Errors
    /// If the watch has failed earlier.
    pub fn finish(self) -> Result<Report, GapsError> {
        // The thread may have exited already; its result then has the error.
        let _ = self.stop.send(());
        self.thread.join().unwrap_or(Err(GapsError::Ended))
    }
}

async fn collect(
    mut flows: FlowWatch,
    mut stopped: oneshot::Receiver<()>,
) -> Result<Report, SwitchError> {
    let mut report = Report::default();
    let mut lost: HashSet<FlowKey> = HashSet::new();
    let mut is_stopped = false;
    loop {
        let event = tokio::select! {
            biased;
            event = flows.next() => event?,
            _ = &mut stopped, if !is_stopped => {
                is_stopped = true;
                continue;
            }
            // Earlier events may still be queued in the socket. The runtime polls sockets before timers.
            () = tokio::time::sleep(Duration::from_millis(20)), if is_stopped => break,
        };
        match event {
            FlowEvent::Deleted(flow) if flow.cookie == COOKIE => {
                lost.insert(flow.key());
            }
            FlowEvent::Added(flow) if flow.cookie == COOKIE => {
                if lost.remove(&flow.key()) {
                    report.gaps += 1;
                } else {
                    // A flow that replaces another is reported as added.
                    report.replaced += 1;
                }
            }
            _ => {}
        }
    }
    report.missing = lost.len();
    Ok(report)
}
