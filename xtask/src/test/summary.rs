//! The summary at the end of a test run.

use std::{process::ExitCode, time::Duration};

use crate::harness::{Counts, Tier, verdict};

/// The result of one `cargo test` call, or of the virtual machines.
pub(super) struct Row {
    pub(super) tier: Tier,
    pub(super) counts: Counts,
    pub(super) duration: Duration,
    /// The lines that name a failed test and the place of its panic.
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
    // Tiers run side by side, so a failure is hard to find in the output above.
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
