//! Prints the summary table at the end of a test run.

use std::{process::ExitCode, time::Duration};

use crate::harness::{Counts, Tier, verdict};

/// Results from one `cargo test` invocation or from the VMs.
pub(super) struct Row {
    pub(super) tier: Tier,
    pub(super) counts: Counts,
    pub(super) duration: Duration,
    /// The `panicked at` lines, which identify each failed test and its location.
    pub(super) panics: Vec<String>,
}

/// Prints the table, the failures, the tests that were left out, and the total.
pub(super) fn print(rows: &[Row], left_out: &[String]) -> ExitCode {
    let mut total = Counts::default();
    println!(
        "\n{:<8} {:>7} {:>7} {:>8} {:>9}",
        "tier", "passed", "failed", "skipped", "seconds"
    );
    for row in rows {
        println!(
            "{:<8} {:>7} {:>7} {:>8} {:>9.1}",
            row.tier,
            row.counts.passed,
            row.counts.failed,
            row.counts.skipped,
            row.duration.as_secs_f64(),
        );
        total += row.counts;
    }
    // Repeat the failures, since they are hard to spot in the interleaved output above.
    for row in rows.iter().filter(|row| row.counts.failed > 0) {
        for panic in &row.panics {
            println!("{}: {panic}", row.tier);
        }
    }
    for line in left_out {
        println!("{line}");
    }
    verdict(total)
}
