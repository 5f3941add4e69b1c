//! Reports progress on stderr, using a progress bar on a terminal and plain log lines otherwise.

use std::fmt::Display;
use std::io::IsTerminal as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The progress bar currently being displayed, if any.
static CURRENT_BAR: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Reports the current activity within a step, next to the bar if there is one.
pub fn report_activity(what: impl Display) {
    match &*CURRENT_BAR.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(bar) => bar.set_message(what.to_string()),
        None => eprintln!("{what}"),
    }
}

/// Reports progress through a sequence of steps.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    prints_lines: bool,
    start_time: Instant,
    step: u64,
}

impl Progress {
    /// Creates a reporter that draws a bar if stderr is a terminal and prints lines otherwise.
    #[must_use]
    pub fn new() -> Self {
        Self {
            bar: ProgressBar::hidden(),
            prints_lines: !std::io::stderr().is_terminal(),
            start_time: Instant::now(),
            step: 0,
        }
    }

    /// Starts a run with the given number of steps.
    pub fn begin(&mut self, steps: u64) {
        self.bar = ProgressBar::with_draw_target(
            Some(steps),
            if self.prints_lines {
                ProgressDrawTarget::hidden()
            } else {
                ProgressDrawTarget::stderr()
            },
        );
        let style = "{spinner} {bar:20} {pos}/{len} {elapsed} {prefix} {wide_msg:.dim}";
        if let Ok(style) = ProgressStyle::with_template(style) {
            self.bar.set_style(style);
        }
        self.bar.enable_steady_tick(Duration::from_millis(120));
        if !self.prints_lines {
            set_current_bar(Some(self.bar.clone()));
        }
    }

    /// Starts the next step.
    pub fn step(&mut self, what: impl Display) {
        self.step += 1;
        self.bar.set_position(self.step);
        self.bar.set_prefix(what.to_string());
        self.bar.set_message("");
        if self.prints_lines {
            eprintln!("{:6.1} s  {what}", self.start_time.elapsed().as_secs_f64());
        }
    }

    /// Finishes the run and clears the bar.
    pub fn end(&mut self) {
        set_current_bar(None);
        self.bar.finish_and_clear();
        if self.prints_lines {
            eprintln!("{:6.1} s  done", self.start_time.elapsed().as_secs_f64());
        }
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        set_current_bar(None);
        self.bar.finish_and_clear();
    }
}

fn set_current_bar(bar: Option<ProgressBar>) {
    *CURRENT_BAR.lock().unwrap_or_else(PoisonError::into_inner) = bar;
}
