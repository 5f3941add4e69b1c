//! Receives the agent's signals in a way that loses none when the agent re-executes itself.
//!
//! A handler can run on any thread, and `exec` can end that thread after the kernel has given it
//! the signal. So all threads block the signals for good, and the agent uses `signalfd`. A blocked
//! signal stays pending across `exec`.

use std::{io, os::fd::AsFd as _};

use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        signal::{SigSet, Signal},
        signalfd::{SfdFlags, SignalFd},
    },
};
use tokio::io::{Interest, unix::AsyncFd};

/// SIGTERM and SIGINT, which stop the agent, and SIGHUP, which reloads it.
pub(super) struct Signals {
    /// Never read, so that the signal stays pending for the next process too.
    termination: AsyncFd<SignalFd>,
    hangup: AsyncFd<SignalFd>,
}

impl Signals {
    /// Blocks the signals. Call this before any thread starts, so that all inherit the mask.
    pub(super) fn block() -> io::Result<Self> {
        Ok(Self {
            termination: block_and_open(&[Signal::SIGTERM, Signal::SIGINT])?,
            hangup: block_and_open(&[Signal::SIGHUP])?,
        })
    }

    /// Whether SIGTERM or SIGINT has arrived.
    pub(super) fn is_terminated(&self) -> bool {
        let fd = self.termination.get_ref().as_fd();
        let mut fds = [PollFd::new(fd, PollFlags::POLLIN)];
        poll(&mut fds, PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
    }

    /// Waits for SIGTERM or SIGINT.
    pub(super) async fn termination(&self) -> io::Result<()> {
        let check = |_: &SignalFd| {
            if self.is_terminated() {
                Ok(())
            } else {
                Err(io::ErrorKind::WouldBlock.into())
            }
        };
        self.termination.async_io(Interest::READABLE, check).await
    }

    /// Waits for the next SIGHUP.
    pub(super) async fn hangup(&self) -> io::Result<()> {
        let read = |fd: &SignalFd| match fd.read_signal()? {
            Some(_) => Ok(()),
            None => Err(io::ErrorKind::WouldBlock.into()),
        };
        self.hangup.async_io(Interest::READABLE, read).await
    }
}

#[expect(
    deprecated,
    reason = "the replacement is unsafe; `SignalFd` never changes its descriptor"
)]
fn block_and_open(signals: &[Signal]) -> io::Result<AsyncFd<SignalFd>> {
    let set: SigSet = signals.iter().copied().collect();
    set.thread_block()?;
    let fd = SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
    AsyncFd::with_interest(fd, Interest::READABLE)
}
