//! Tests report generation and scenario selection in the benchmark suite, and checks that the
//! published figures match the committed results.
//!
//! A figure is one measurement of one variant, which is a setup under comparison. Its `x` is the
//! position on the chart, usually the number of networks.

use std::{fs, path::Path, process::Command, time::Duration};

use neighsteer_tests::performance::{
    DOCS_DIR, Figure, RUN_FILE, Run, SCENARIOS, X, select, variant,
};

/// A small benchmark run that exercises every report feature.
const SMALL_RUN: &str = r#"{
  "machine": {
    "date": "2026-12-31", "version": "1.2.3", "commit": "abc1234", "processor": "Some <processor>", "processors": 2, "memory_gb": 24,
    "system": "Debian 12", "kernel": "6.1.0", "open_vswitch": "3.5.0", "ovn": "25.03.0", "ovnkube": "v1.3", "busy": 3
  },
  "quick": true,
  "seconds": 540,
  "figures": [
    {"scenario": "lookups", "variant": "no agent", "x": 5, "unit": "", "median": 250, "spread": [250, 250], "rounds": 1, "samples": 3},
    {"scenario": "lookups", "variant": "no agent", "x": 200, "unit": "", "median": 4097, "spread": [4097, 4097], "rounds": 1, "samples": 3, "note": "Open vSwitch stopped at its limit of 4,096 resubmits"},
    {"scenario": "lookups", "variant": "neighsteer (default)", "x": 5, "unit": "", "median": 52, "spread": [52, 52], "rounds": 1, "samples": 3},
    {"scenario": "lookups", "variant": "neighsteer (default)", "x": 200, "unit": "", "median": 52, "spread": [52, 53], "rounds": 1, "samples": 3},
    {"scenario": "vswitchd-cpu", "variant": "no agent", "x": 5, "unit": "s", "median": 2.5, "spread": [2.25, 2.75], "rounds": 1, "samples": 3},
    {"scenario": "vswitchd-cpu", "variant": "no agent", "x": 200, "unit": "s", "median": 91.2, "spread": [84, 98.5], "rounds": 1, "samples": 3},
    {"scenario": "vswitchd-cpu", "variant": "neighsteer (default)", "x": 200, "unit": "s", "median": 0.9, "spread": [0.9, 0.9], "rounds": 1, "samples": 3},
    {"scenario": "failover", "variant": "no agent", "x": 200, "unit": "ms", "median": null, "spread": null, "rounds": 1, "samples": 3, "note": "81 of 201 routers"},
    {"scenario": "failover", "variant": "neighsteer (default)", "x": 200, "unit": "ms", "median": 31.5, "spread": [28, 44], "rounds": 1, "samples": 3},
    {"scenario": "program-tc", "variant": "empty", "x": "TCP/IPv4", "unit": "ns", "median": 9.5, "spread": [9.5, 9.5], "rounds": 1, "samples": 20},
    {"scenario": "program-tc", "variant": "neighsteer", "x": "TCP/IPv4", "unit": "ns", "median": 10.5, "spread": [10.5, 10.5], "rounds": 1, "samples": 20}
  ],
  "failures": [{"section": "hosts", "what": "200 networks", "error": "timed out: <script> | [a](b)"}]
}"#;

fn bench(arguments: &[&str]) -> std::process::Output {
    Command::new(env!("CARGO_BIN_EXE_neighsteer-bench"))
        .args(arguments)
        .output()
        .unwrap()
}

#[test]
fn a_run_always_gives_the_same_tables() {
    let run = Run::parse(SMALL_RUN).unwrap();
    insta::assert_snapshot!("text", run.text());
    let documents = run.documents().unwrap();
    insta::assert_snapshot!("performance.md", documents["docs/reference/performance.md"]);
}

#[test]
fn html_report_inlines_charts_and_escapes_text() {
    let hostile = SMALL_RUN.replace(r#""empty""#, r#""a\n\n<script>""#);
    let page = Run::parse(&hostile).unwrap().html().unwrap();
    assert_eq!(page.matches("<div><svg").count(), 3);
    assert_eq!(page.matches("</svg></div>").count(), 3);
    assert!(page.contains("timed out: &lt;script&gt; | [a](b)"));
    assert!(!page.contains("<script") && !page.contains("<img"));
}

#[test]
fn every_chart_colour_has_dark_theme_override() {
    let documents = Run::parse(SMALL_RUN).unwrap().documents().unwrap();
    for (file, svg) in documents.iter().filter(|(file, _)| file.ends_with(".svg")) {
        for property in ["fill", "stroke"] {
            for after_hash in svg.split(&format!(" {property}=\"#")).skip(1) {
                let rule = format!("[{property}=\"#{}\"]", &after_hash[..6]);
                assert!(svg.contains(&rule), "{file} has no {rule}");
            }
        }
    }
}

#[test]
fn json_output_includes_ratios_and_round_trips() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(RUN_FILE);
    fs::write(&file, SMALL_RUN).unwrap();
    let output = bench(&["--output", "json", "--from", file.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1), "the run has a failure");
    let run: Run = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(run, Run::parse(SMALL_RUN).unwrap());
    let ratios: Vec<_> = run
        .figures
        .iter()
        .filter_map(|figure| figure.ratio)
        .collect();
    // Each ratio is a median divided by its baseline's, such as 52 / 250.
    assert_eq!(ratios, [0.208, 0.01269, 0.009868, 1.105]);
}

#[test]
fn failover_uses_reference_baseline_and_appears_in_readme_chart() {
    let mut run = Run::parse(SMALL_RUN).unwrap();
    run.figures = [
        (variant::NO_AGENT, 900.0),
        (variant::ON_DEMAND, 10.0),
        (variant::REFERENCE, 500.0),
    ]
    .map(|(variant, ms)| Figure::new("failover", variant, 500_u16, "ms", vec![ms]))
    .into_iter()
    .collect::<Vec<_>>();
    let documents = run.with_ratios().documents().unwrap();
    let rows = "| reference mirror | 500 |\n| no agent | 900 = 1.80× |\n| neighsteer (asked) | 10 = 0.020× |";
    assert!(documents["docs/reference/performance.md"].contains(rows));
    assert!(documents["docs/reference/performance/readme.svg"].contains("Failover"));
}

#[test]
fn figure_is_the_median_of_its_rounds_and_an_ended_wait_counts_as_longest() {
    let rounds = [
        (variant::NO_AGENT, None),
        (variant::DEFAULT, Some(2.0)),
        (variant::NO_AGENT, Some(50.0)),
        (variant::DEFAULT, None),
        (variant::NO_AGENT, None),
        (variant::DEFAULT, Some(3.0)),
    ]
    .map(|(variant, wait)| {
        Figure::of_waits(
            "stale-mac",
            variant,
            5_u16,
            "s",
            &[wait; 2],
            Duration::from_mins(1),
        )
    });
    let mut run = Run::parse(SMALL_RUN).unwrap();
    run.figures = Figure::merge_rounds(&rounds);
    let page = &run.documents().unwrap()["docs/reference/performance.md"];
    let table = "| no agent | over 60 s |\n| neighsteer (default) | 3 (2–3) |\n\nEach figure has 3 rounds and 6 samples.";
    assert!(page.contains(table), "{page}");
}

#[test]
fn carried_over_scenario_shows_original_commit() {
    let mut run = Run::parse(SMALL_RUN).unwrap();
    // Simulate two later runs that only measure `lookups` and keep the other scenarios.
    for commit in ["second", "third"] {
        let earlier = run.clone();
        run.machine.commit = commit.to_owned();
        run.figures = vec![Figure::new(
            "lookups",
            variant::DEFAULT,
            5_u16,
            "",
            vec![7.0],
        )];
        // Forget what was carried over before, as a new run would.
        run.earlier.clear();
        run.carry_over(&earlier);
    }
    let page = &run.documents().unwrap()["docs/reference/performance.md"];
    let versions =
        "(commit third). Scenarios kept from neighsteer 1.2.3 (commit abc1234): gateway, programs.";
    assert!(page.contains(versions), "{page}");
    let origin_note = "another run: neighsteer 1.2.3 (commit abc1234)";
    assert_eq!(page.matches(origin_note).count(), 2);
    assert_eq!(run.html().unwrap().matches(origin_note).count(), 2);
    // The old gateway figure is kept, but the CPU figure belongs to the scenario that ran again.
    assert!(page.contains("31.5"), "{page}");
    assert!(!page.contains("91.2"), "{page}");
}

#[test]
fn scenario_is_selected_by_full_or_partial_name() {
    let selected = |name: &str| {
        select(&[name.to_owned()])
            .unwrap()
            .into_iter()
            .collect::<Vec<_>>()
    };
    for scenario in SCENARIOS {
        assert_eq!(selected(scenario.name), [scenario.name]);
    }
    assert_eq!(selected("gate"), ["gateway"]);
    assert_eq!(select(&[]).unwrap().len(), SCENARIOS.len());
}

#[test]
fn unknown_scenario_error_lists_valid_names() {
    let output = bench(&["frames,typo"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(
        stderr.contains(r#""typo"; the scenarios are frames, pings"#),
        "{stderr}"
    );
}

#[test]
fn generated_docs_match_committed_run() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let data = fs::read_to_string(root.join(DOCS_DIR).join(RUN_FILE)).unwrap();
    let documents = Run::parse(&data).unwrap().documents().unwrap();
    for (file, text) in &documents {
        let committed = fs::read_to_string(root.join(file)).unwrap_or_default();
        assert!(
            committed == *text,
            "{file} does not match {DOCS_DIR}/{RUN_FILE}: \
             run `cargo xtask bench --report --docs --from {DOCS_DIR}/{RUN_FILE}`, and commit the result"
        );
    }
    for entry in fs::read_dir(root.join(DOCS_DIR)).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let file = format!("{DOCS_DIR}/{name}");
        assert!(
            name == RUN_FILE || documents.contains_key(&file),
            "{file} does not belong to the run: delete it"
        );
    }
}

#[test]
fn every_committed_figure_is_charted() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(DOCS_DIR)
        .join(RUN_FILE);
    let run: Run = Run::parse(&fs::read_to_string(data).unwrap()).unwrap();
    let charts: Vec<&str> = SCENARIOS
        .iter()
        .flat_map(|scenario| scenario.charts)
        .map(|chart| chart.name)
        .collect();
    for figure in &run.figures {
        let chart: &str = &figure.scenario;
        assert!(charts.contains(&chart), "{chart}");
    }
}

#[test]
fn readme_figures_match_committed_run() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap();
    let run = Run::parse(&read(&format!("{DOCS_DIR}/{RUN_FILE}"))).unwrap();
    let readme = read("README.md");
    let median = |chart: &str, variant: &str, x: &X| {
        let is_wanted = |figure: &&Figure| {
            figure.scenario == chart && figure.variant == variant && figure.x == *x
        };
        run.figures.iter().find(is_wanted).unwrap().median
    };

    let network_count = X::Size(500);
    let mut missing = Vec::new();
    let mut expect_row = |chart: &str, cells: [String; 2]| {
        let row = format!("| {} |", cells.join(" | "));
        if !readme.contains(&row) {
            missing.push(format!("{chart}: {row}"));
        }
    };

    for (chart, decimals, unit, timeout) in [
        ("failover", 0_usize, "ms", "10 s"),
        ("stale-mac", 1, "s", "60 s"),
        ("ping-paired", 0, "ms", "10 s"),
        ("ping-together", 0, "ms", "10 s"),
        ("ping-many", 0, "ms", "10 s"),
    ] {
        let cell = |variant: &str| match median(chart, variant, &network_count) {
            Some(value) => format!("{value:.decimals$} {unit}"),
            None => format!("over {timeout}"),
        };
        expect_row(chart, [variant::NO_AGENT, variant::DEFAULT].map(cell));
    }
    for (chart, decimals, unit) in [
        ("rest-agent-memory", 0_usize, "MB"),
        ("rest-agent-cpu", 1, "%"),
    ] {
        let value = median(chart, variant::DEFAULT, &X::from("500")).unwrap();
        expect_row(
            chart,
            ["–".to_owned(), format!("{value:.decimals$} {unit}")],
        );
    }
    for (chart, x, unit) in [
        ("vswitchd-cpu", network_count, "s"),
        ("rest-vswitchd", X::from("500"), "%"),
        ("rest-stall", X::from("500"), "ms"),
        ("busy-vswitchd", X::from("first contacts"), "s"),
    ] {
        let cell = |variant: &str| format!("{:.1} {unit}", median(chart, variant, &x).unwrap());
        expect_row(chart, [variant::NO_AGENT, variant::DEFAULT].map(cell));
    }
    assert!(missing.is_empty(), "the README is missing {missing:#?}");
}
