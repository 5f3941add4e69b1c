//! What goes on in one thread while a test does something in another.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use neighsteer::datapath::packet::PacketSocket;

use crate::lab::{EXTERNAL_INTERFACE, Lab, wait_until};

/// Between two frames of a stream: 1,000 a second, less if sleeping takes longer.
const PACE: Duration = Duration::from_millis(1);
/// How many frames come before something happens, and after it.
const MORE: u64 = 500;
/// How long they may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `stream` until `middle` has ended, also if that panics: the test then fails, and does not hang.
/// `stream` has to return once its flag is set.
///
/// # Panics
/// If either does.
pub fn beside<S: Send, T>(
    stream: impl FnOnce(&AtomicBool) -> S + Send,
    middle: impl FnOnce() -> T,
) -> (S, T) {
    struct SetAtTheEnd<'a>(&'a AtomicBool);
    impl Drop for SetAtTheEnd<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let stream = scope.spawn(|| stream(&stop));
        let end = SetAtTheEnd(&stop);
        let result = middle();
        drop(end);
        (stream.join().unwrap(), result)
    })
}

/// The external host sends a frame 1,000 times a second. In the middle of it, something is done: returns how many
/// frames that was, and what came of it.
///
/// # Panics
/// If a frame cannot be sent, or `middle` does.
pub fn in_a_stream<T>(lab: &Lab, frame: &[u8], middle: impl FnOnce() -> T) -> (u64, T) {
    let sent = AtomicU64::new(0);
    let after = |frames: u64| {
        wait_until(TIMEOUT, "the stream to go on", || {
            match sent.load(Ordering::Relaxed) {
                now if now >= frames => Ok(now),
                now => Err(format!("{now} frames")),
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
                // The stream's rate.
                thread::sleep(PACE);
            }
        })
    };
    let (ended, result) = beside(stream, || {
        let before = after(MORE);
        let result = middle();
        let now = after(before + MORE);
        after(now + MORE);
        result
    });
    ended.unwrap();
    (sent.into_inner(), result)
}
