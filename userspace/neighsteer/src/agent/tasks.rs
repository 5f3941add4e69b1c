//! Helpers for `select!` loops and their tasks.

/// Awaits `future`; never completes if it is `None`.
pub(super) async fn or_pending<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// Propagates a panic from an essential task so that the agent exits and is restarted. Cancellation
/// is ignored.
pub(crate) fn propagate_panic(error: tokio::task::JoinError) {
    if let Ok(panic) = error.try_into_panic() {
        std::panic::resume_unwind(panic);
    }
}
