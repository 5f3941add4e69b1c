//! Parses libtest output to count results and decide which lines to display.

use std::{env, fmt, ops::AddAssign, process::ExitCode};

/// A test prints a line with this prefix when it cannot run on this machine.
const SKIP_PREFIX: &str = "SKIPPED: ";

/// The prefix of a table row.
const TABLE_PREFIX: &str = "| ";

/// The numbers of passed, failed and skipped tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    pub(crate) skipped: usize,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (passed, failed, skipped) = (self.passed, self.failed, self.skipped);
        write!(f, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

/// A streaming parser for `cargo test … -- --show-output`.
#[derive(Debug, Default)]
pub(crate) struct OutputParser {
    /// Running totals.
    pub(crate) counts: Counts,
    /// The seconds and the name of each test, if libtest runs with `--report-time`.
    pub(crate) times: Vec<(f64, String)>,
    /// The number of tests in the current binary that passed by skipping themselves.
    self_skipped: usize,
    /// Whether the current test has already been counted as skipped.
    skip_recorded: bool,
    /// Whether the parser is in the section with the output of passing tests.
    in_successes: bool,
}

impl OutputParser {
    /// Parses a line and returns it if it should be displayed. Output from passing tests is hidden,
    /// except for skip reasons and measurement tables.
    pub(crate) fn parse_line<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        match line {
            "successes:" => {
                self.in_successes = true;
                return None;
            }
            "failures:" => self.in_successes = false,
            _ => {}
        }
        if let Some(result) = line.strip_prefix("test result: ") {
            self.in_successes = false;
            self.add_summary(result);
            return Some(line);
        }
        if !self.in_successes {
            self.times.extend(parse_time(line));
            return Some(line);
        }

        // This header starts the next test's output.
        if line.starts_with("---- ") {
            self.skip_recorded = false;
        }
        let is_skip_notice = line.starts_with(SKIP_PREFIX);
        if is_skip_notice && !self.skip_recorded {
            self.skip_recorded = true;
            self.self_skipped += 1;
        }
        if is_skip_notice || line.starts_with(TABLE_PREFIX) {
            Some(line)
        } else {
            None
        }
    }

    /// Adds a summary such as `ok. 3 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out;
    /// finished in 0.00s`.
    fn add_summary(&mut self, result: &str) {
        let count_of = |label: &str| {
            result
                .split([';', '.'])
                .filter_map(|part| part.trim().strip_suffix(label))
                .find_map(|number| number.trim().parse::<usize>().ok())
                .unwrap_or(0)
        };
        // libtest counts a test that skipped itself as passed.
        let self_skipped = std::mem::take(&mut self.self_skipped);
        self.counts += Counts {
            passed: count_of("passed").saturating_sub(self_skipped),
            failed: count_of("failed"),
            skipped: self_skipped + count_of("ignored"),
        };
    }
}

/// Parses a result such as `test a_vm_boots ... ok <0.003s>`.
fn parse_time(line: &str) -> Option<(f64, String)> {
    let (name, result) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let (_, seconds) = result.strip_suffix("s>")?.split_once('<')?;
    Some((seconds.parse().ok()?, name.to_owned()))
}

/// Prints the final totals and returns the corresponding exit code.
pub(crate) fn report_totals(sum: Counts) -> ExitCode {
    let skipped_in_ci = sum.skipped > 0 && env::var_os("CI").is_some_and(|value| value == "true");
    if skipped_in_ci {
        println!("\nskipped tests count as failures when CI=true");
    }
    println!("\n{sum}");
    if sum.failed > 0 || skipped_in_ci {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTPUT: &str = "
running 4 tests
test a_frame_is_counted ... ok
test a_vm_boots ... ok <61.500s>
test a_slow_one ... ignored
test a_flow_is_put_back ... FAILED

successes:

---- a_frame_is_counted stdout ----
failures:  none, says the program under test

---- a_vm_boots stdout ----
SKIPPED: no qemu
SKIPPED: and no image


successes:
    a_frame_is_counted
    a_vm_boots

failures:

---- a_flow_is_put_back stdout ----
no flow

failures:
    a_flow_is_put_back

test result: FAILED. 2 passed; 1 failed; 1 ignored; 0 measured; 0 filtered out; finished in 0.01s
";

    fn parse(output: &str) -> (Vec<&str>, OutputParser) {
        let mut parser = OutputParser::default();
        let shown = output
            .lines()
            .filter_map(|line| parser.parse_line(line))
            .collect();
        (shown, parser)
    }

    #[test]
    fn times_are_read_and_skipped_tests_are_not_counted_as_passed() {
        let (_, parser) = parse(OUTPUT);
        assert_eq!(parser.counts.to_string(), "1 passed, 1 failed, 2 skipped");
        assert_eq!(parser.times, [(61.5, "a_vm_boots".to_owned())]);
    }

    #[test]
    fn shows_only_failure_output_and_skip_reasons() {
        let (shown, _) = parse(OUTPUT);
        assert!(shown.contains(&"no flow"));
        assert!(shown.contains(&"SKIPPED: no qemu"));
        assert!(!shown.contains(&"failures:  none, says the program under test"));
    }

    #[test]
    fn counts_accumulate_across_binaries() {
        let (_, parser) = parse(&format!("{OUTPUT}{OUTPUT}"));
        assert_eq!(parser.counts.to_string(), "2 passed, 2 failed, 4 skipped");
    }
}
