//! Background traffic that runs while a test performs an action.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use neighsteer_datapath::packet::PacketSocket;

use crate::lab::{EXTERNAL_INTERFACE, Lab, wait_until};

/// Interval between frames, for a rate of at most 1,000 per second.
const FRAME_INTERVAL: Duration = Duration::from_millis(1);
/// The minimum number of frames before and after the action.
const MARGIN_FRAMES: u64 = 500;
/// Timeout for sending those frames, with headroom for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `task` in the background until `action` finishes. `task` must return once its flag is
/// set.
///
/// The flag is set even if `action` panics, so that the test fails instead of hanging.
///
/// # Panics
/// If either closure panics.
pub fn with_background_task<S: Send, T>(
    task: impl FnOnce(&AtomicBool) -> S + Send,
    action: impl FnOnce() -> T,
) -> (S, T) {
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let task_thread = scope.spawn(|| task(&stop));
        let stop_guard = SetOnDrop(&stop);
        let result = action();
        drop(stop_guard);
        (task_thread.join().unwrap(), result)
    })
}

/// Runs `action` while the external host sends `frame` 1,000 times a second. Returns the number of
/// frames sent, and the action's result.
///
/// # Panics
/// If a frame cannot be sent, or `action` panics.
pub fn during_stream<T>(lab: &Lab, frame: &[u8], action: impl FnOnce() -> T) -> (u64, T) {
    let sent = AtomicU64::new(0);
    let wait_for_total = |frames: u64| {
        wait_until(TIMEOUT, "more frames to be sent", || {
            match sent.load(Ordering::Relaxed) {
                count if count >= frames => Ok(count),
                count => Err(format!("{count} frames")),
            }
        })
        .unwrap()
    };
    let stream = |stop: &AtomicBool| {
        lab.external_netns().enter(|| {
            let socket = PacketSocket::open(EXTERNAL_INTERFACE).unwrap();
            while !stop.load(Ordering::Relaxed) {
                socket.send(frame).unwrap();
                sent.fetch_add(1, Ordering::Relaxed);
                // Pace the stream.
                thread::sleep(FRAME_INTERVAL);
            }
        })
    };

    let (stream_result, result) = with_background_task(stream, || {
        let sent_before = wait_for_total(MARGIN_FRAMES);
        let result = action();
        // The first wait also counts frames sent during the action. The second counts only
        // frames sent after it.
        let sent_after = wait_for_total(sent_before + MARGIN_FRAMES);
        wait_for_total(sent_after + MARGIN_FRAMES);
        result
    });
    stream_result.unwrap();
    (sent.into_inner(), result)
}
