//! Prints the summary table at the end of a test run.

use std::{process::ExitCode, time::Duration};

use crate::harness::{Counts, Tier, report_totals};

/// Results from one `cargo test` invocation or from the VMs.
pub(super) struct TierResult {
    pub(super) tier: Tier,
    pub(super) counts: Counts,
    pub(super) duration: Duration,
    /// The `panicked at` lines, which identify each failed test and its location.
    pub(super) panics: Vec<String>,
}

/// Prints the table, the failures, the tests that were left out, and the total.
pub(super) fn print(results: &[TierResult], skip_notices: &[String]) -> ExitCode {
    let mut total = Counts::default();
    println!(
        "\n{:<8} {:>7} {:>7} {:>8} {:>9}",
        "tier", "passed", "failed", "skipped", "seconds"
    );
    for result in results {
        println!(
            "{:<8} {:>7} {:>7} {:>8} {:>9.1}",
            result.tier,
            result.counts.passed,
            result.counts.failed,
            result.counts.skipped,
            result.duration.as_secs_f64(),
        );
        total += result.counts;
    }
    // Repeat the failures, since they are hard to spot in the interleaved output above.
    for result in results.iter().filter(|result| result.counts.failed > 0) {
        for panic in &result.panics {
            println!("{}: {panic}", result.tier);
        }
    }
    for line in skip_notices {
        println!("{line}");
    }
    report_totals(total)
}
