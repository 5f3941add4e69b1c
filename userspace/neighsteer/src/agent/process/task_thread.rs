//! Runs latency-sensitive tasks on a dedicated thread so that the main loop cannot delay them.

use std::{io, sync::mpsc, thread, time::Duration};

use anyhow::anyhow;
use tokio::{
    runtime::{self, Handle},
    sync::oneshot,
    time::sleep,
};

use super::watchdog::{MAX_MISSED_CHECKS, PERIOD};

/// How long `drop` waits for the thread, in case it is hung.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A thread with its own runtime. Dropping this cancels the tasks and waits for the thread, so that
/// no task writes after the node's lock is released.
#[derive(Debug)]
pub(crate) struct TaskThread {
    name: &'static str,
    pub(crate) runtime: Handle,
    /// Signals shutdown. The thread acknowledges by dropping the enclosed sender once its tasks
    /// have been dropped.
    stop: Option<oneshot::Sender<mpsc::Sender<()>>>,
}

impl TaskThread {
    pub(crate) fn start(name: &'static str) -> io::Result<Self> {
        let (stop, stop_rx) = oneshot::channel();
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                // Hold the sender until the runtime is gone, since dropping it signals completion.
                let _ack_tx = runtime.block_on(stop_rx);
                drop(runtime);
            })?;
        Ok(Self {
            name,
            runtime: handle,
            stop: Some(stop),
        })
    }

    /// Spawns a task that is expected to run forever. The returned future resolves to an error if
    /// the task exits or the thread hangs.
    pub(crate) fn supervise(
        self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = anyhow::Error> {
        let name = self.name;
        let task = self.runtime.spawn(task);
        async move {
            tokio::select! {
                result = task => anyhow!("the {name} task has ended: {result:?}"),
                () = self.wait_for_hang() => anyhow!("the {name} thread has not run for {MAX_MISSED_CHECKS} s"),
            }
        }
    }

    async fn wait_for_hang(&self) {
        // An empty task finishes only if the thread is running.
        let mut probe = self.runtime.spawn(async {});
        let mut missed_checks = 0;
        while missed_checks < MAX_MISSED_CHECKS {
            sleep(PERIOD).await;
            missed_checks += 1;
            if probe.is_finished() {
                probe = self.runtime.spawn(async {});
                missed_checks = 0;
            }
        }
    }
}

impl Drop for TaskThread {
    fn drop(&mut self) {
        let (ack_tx, ack_rx) = mpsc::channel();
        if let Some(stop) = self.stop.take() {
            // Sending fails only if the thread has already exited.
            drop(stop.send(ack_tx));
        }
        let _result = ack_rx.recv_timeout(STOP_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn detects_task_panic() {
        let thread = TaskThread::start("test").unwrap();
        let error = thread.supervise(async { panic!("on purpose") }).await;
        assert!(error.to_string().contains("task has ended"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn detects_blocked_thread() {
        let (_sender, receiver) = mpsc::channel::<()>();
        let blocking_task = async move { receiver.recv().unwrap_or_default() };
        let error = TaskThread::start("test")
            .unwrap()
            .supervise(blocking_task)
            .await;
        assert!(error.to_string().contains("has not run"), "{error}");
    }
}
