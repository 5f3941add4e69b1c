//! A thread for tasks that must not wait for the main loop.

use std::{io, sync::mpsc, thread, time::Duration};

use anyhow::anyhow;
use tokio::{
    runtime::{self, Handle},
    sync::oneshot,
    time::sleep,
};

use super::watchdog::{MAX_SILENT_CHECKS, PERIOD};

/// How long a drop waits for the thread, which may hang.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A thread with its own runtime. Dropping this cancels the tasks and waits for the thread, so that no task writes
/// after the node's lock is released.
#[derive(Debug)]
pub(crate) struct TaskThread {
    name: &'static str,
    pub(crate) runtime: Handle,
    /// Takes a sender, which the thread drops once its tasks are gone.
    stop: Option<oneshot::Sender<mpsc::Sender<()>>>,
}

impl TaskThread {
    pub(crate) fn start(name: &'static str) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                let _running = runtime.block_on(stopped);
                drop(runtime);
            })?;
        Ok(Self {
            name,
            runtime: handle,
            stop: Some(stop),
        })
    }

    /// Starts a task that must never end. The returned future completes if the task ends or the thread hangs.
    pub(crate) fn supervise(
        self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = anyhow::Error> {
        let name = self.name;
        let task = self.runtime.spawn(task);
        async move {
            tokio::select! {
                ended = task => anyhow!("the {name} task has ended: {ended:?}"),
                () = self.wait_for_hang() => anyhow!("the {name} thread has not run for {MAX_SILENT_CHECKS} s"),
            }
        }
    }

    async fn wait_for_hang(&self) {
        // An empty task finishes only if the thread is running.
        let mut probe = self.runtime.spawn(async {});
        let mut silent_checks = 0;
        while silent_checks < MAX_SILENT_CHECKS {
            sleep(PERIOD).await;
            silent_checks += 1;
            if probe.is_finished() {
                probe = self.runtime.spawn(async {});
                silent_checks = 0;
            }
        }
    }
}

impl Drop for TaskThread {
    fn drop(&mut self) {
        let (running, ended) = mpsc::channel();
        if let Some(stop) = self.stop.take() {
            drop(stop.send(running));
        }
        let _has_ended_or_hangs = ended.recv_timeout(STOP_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_task_that_panics_is_noticed() {
        let thread = TaskThread::start("test").unwrap();
        let error = thread.supervise(async { panic!("on purpose") }).await;
        assert!(error.to_string().contains("task has ended"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_blocks_its_thread_is_noticed() {
        let (_sender, receiver) = mpsc::channel::<()>();
        let blocks = async move { receiver.recv().unwrap_or_default() };
        let error = TaskThread::start("test").unwrap().supervise(blocks).await;
        assert!(error.to_string().contains("has not run"), "{error}");
    }
}
