//! What a long run is at: a bar on a terminal, lines elsewhere; always on standard error.

use std::fmt::Display;
use std::io::IsTerminal as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The bar that is on the terminal.
static SHOWN: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Says what is being done within a step: beside the bar if there is one.
pub fn say(what: impl Display) {
    match &*SHOWN.lock().unwrap_or_else(PoisonError::into_inner) {
        Some(bar) => bar.set_message(what.to_string()),
        None => eprintln!("{what}"),
    }
}

/// Announces steps.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    lines: bool,
    started: Instant,
    step: u64,
}

impl Progress {
    /// A bar if standard error is a terminal, lines if it is not.
    #[must_use]
    pub fn new() -> Self {
        Self {
            bar: ProgressBar::hidden(),
            lines: !std::io::stderr().is_terminal(),
            started: Instant::now(),
            step: 0,
        }
    }

    /// Begins with as many steps.
    pub fn begin(&mut self, steps: u64) {
        self.bar = ProgressBar::with_draw_target(
            Some(steps),
            if self.lines {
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
        if !self.lines {
            show(Some(self.bar.clone()));
        }
    }

    /// The next step.
    pub fn step(&mut self, what: impl Display) {
        self.step += 1;
        self.bar.set_position(self.step);
        self.bar.set_prefix(what.to_string());
        self.bar.set_message("");
        if self.lines {
            eprintln!("{:6.1} s  {what}", self.started.elapsed().as_secs_f64());
        }
    }

    /// All is done.
    pub fn end(&mut self) {
        show(None);
        self.bar.finish_and_clear();
        if self.lines {
            eprintln!("{:6.1} s  done", self.started.elapsed().as_secs_f64());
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
        show(None);
        self.bar.finish_and_clear();
    }
}

fn show(bar: Option<ProgressBar>) {
    *SHOWN.lock().unwrap_or_else(PoisonError::into_inner) = bar;
}
