//! Shows the progress of slow steps: a spinner on a terminal, plain lines elsewhere.

use std::{
    sync::mpsc::{self, RecvTimeoutError, Sender},
    thread,
    time::Duration,
};

use indicatif::{ProgressBar, ProgressStyle};

/// Maximum width of the output line shown next to the spinner.
const DETAIL_CHARS: usize = 70;

/// The interval between progress lines if there is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Starts a step, and displays its text.
pub(crate) fn step(text: impl Into<String>) -> Step {
    let text = text.into();
    let bar = ProgressBar::new_spinner();
    let (stop_tx, stop_rx) = mpsc::channel();
    if bar.is_hidden() {
        eprintln!("… {text}");
        let bar = bar.clone();
        let text = text.clone();
        thread::spawn(move || {
            while stop_rx.recv_timeout(LOG_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                eprintln!("… {text} ({} s) {}", bar.elapsed().as_secs(), bar.message());
            }
        });
    } else {
        let style = ProgressStyle::with_template("{spinner} {prefix} ({elapsed}) {msg:.dim}");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        bar.set_prefix(text.clone());
        bar.enable_steady_tick(Duration::from_millis(120));
    }
    Step {
        bar,
        text,
        _stop_tx: stop_tx,
    }
}

/// A running step. A failed step is dropped without a call to [`Step::done`].
pub(crate) struct Step {
    bar: ProgressBar,
    text: String,
    /// Dropping this sender stops the thread that prints progress lines.
    _stop_tx: Sender<()>,
}

impl Step {
    /// Shows the latest output line of the running program.
    pub(crate) fn detail(&self, line: &str) {
        let preview: String = line.trim().chars().take(DETAIL_CHARS).collect();
        self.bar.set_message(preview);
    }

    /// Reports that the step has succeeded, with its duration.
    pub(crate) fn done(self) {
        self.bar.finish_and_clear();
        let seconds = self.bar.elapsed().as_secs_f64();
        eprintln!("✓ {} ({seconds:.1} s)", self.text);
    }
}
