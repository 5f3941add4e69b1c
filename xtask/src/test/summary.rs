//! Prints the summary table at the end of a test run.

use std::{process::ExitCode, time::Duration};

use crate::harness::{Counts, Tier, report_totals};

/// How many of the slowest tests the summary lists.
const SLOWEST_TESTS: usize = 30;

/// Results from one `cargo test` invocation or from the VMs.
pub(super) struct TierResult {
    pub(super) tier: Tier,
    pub(super) counts: Counts,
    pub(super) duration: Duration,
    /// The `panicked at` lines, which identify each failed test and its location.
    pub(super) panics: Vec<String>,
    /// The seconds and the name of each test. Empty for the VMs, whose clocks are emulated.
    pub(super) times: Vec<(f64, String)>,
}

/// Prints the slowest tests, the table, the failures, the tests that were left out, and the total.
pub(super) fn print(results: &[TierResult], skip_notices: &[String]) -> ExitCode {
    let mut times: Vec<_> = results.iter().flat_map(|result| &result.times).collect();
    times.sort_by(|(first, _), (second, _)| second.total_cmp(first));
    println!("\n seconds  slowest tests");
    for (seconds, name) in times.iter().take(SLOWEST_TESTS) {
        println!("{seconds:>8.1}  {name}");
    }

    let mut total = Counts::default();
    println!("\ntier      passed  failed  skipped   seconds");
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
