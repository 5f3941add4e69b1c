//! Cleans up running labs on Ctrl-C.

use std::{io, thread};

use tokio::signal::unix::{SignalKind, signal};

/// Makes SIGINT and SIGTERM abort every wait, so that labs are dropped and not left behind.
///
/// # Errors
/// If the signal handlers cannot be installed.
pub fn remove_labs_on_signals() -> io::Result<()> {
    // Use handlers, because child daemons would inherit a blocked signal mask.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let guard = runtime.enter();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    drop(guard);
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        });
        super::interrupt();
    });
    Ok(())
}
