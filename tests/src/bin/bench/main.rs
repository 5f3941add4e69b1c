//! Entry point for `cargo xtask bench`. Runs the selected scenarios, or loads a previous run, and
//! outputs the results as tables, JSON or an HTML report.

mod machine;
mod mirror;
mod node;
mod plan;
mod reference;
mod runner;
mod scenarios;

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use clap::Parser;
use neighsteer_tests::{
    lab::{OvnVersion, Release},
    performance::{DOCS_DIR, RUN_FILE, Run, select},
    report::Output,
};

use self::plan::Plan;

/// Checkpoint file, written to the report directory after each step. If the suite is killed, pass
/// it to `--from` to recover the results.
const CHECKPOINT_FILE: &str = "partial.json";

/// Measures neighsteer and a baseline side by side, and prints the figures with their ratios.
#[derive(Parser)]
#[command(name = "neighsteer-bench", bin_name = "cargo xtask bench")]
struct Args {
    /// Run only the scenarios whose name contains this text: frames, pings, hosts, rest, busy,
    /// programs, gateway, healing, start, nodes, churn
    #[arg(value_name = "SCENARIO", value_delimiter = ',')]
    names: Vec<String>,
    /// Use fewer sizes and rounds; finishes within 10 minutes unless --networks is given
    #[arg(long)]
    quick: bool,
    /// Measure with these numbers of UDNs
    #[arg(long, value_name = "NUMBER", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=500))]
    networks: Vec<u16>,
    /// OVN release [default: newest]
    #[arg(long, value_name = "RELEASE")]
    ovn: Option<OvnVersion>,
    /// OVN-Kubernetes release to model the external bridge on
    #[arg(long, value_enum, value_name = "RELEASE", default_value_t = Release::V1_3)]
    ovnkube: Release,
    /// The output format
    #[arg(long, short, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// Write a page with charts, and its data, instead of printing tables
    #[arg(long)]
    report: bool,
    /// Where to write the report; implies --report [default: target/performance]
    #[arg(long, value_name = "FOLDER")]
    to: Option<PathBuf>,
    /// Also write docs/reference/performance.md, its charts and its data; implies --report
    #[arg(long)]
    docs: bool,
    /// Read an earlier run from this file instead of measuring
    #[arg(long, value_name = "FILE", conflicts_with_all = ["names", "networks", "ovn", "ovnkube"])]
    from: Option<PathBuf>,
    /// Take any scenarios that the new run lacks from this earlier run; the report shows which
    /// version they were measured with
    #[arg(long, value_name = "FILE")]
    keep: Option<PathBuf>,
}

impl Args {
    fn output_dir(&self) -> &Path {
        self.to
            .as_deref()
            .unwrap_or(Path::new("target/performance"))
    }
}

fn main() -> anyhow::Result<ExitCode> {
    let mut argv: Vec<_> = std::env::args_os().collect();
    // The benchmarks re-execute this binary to run the baseline mirror. The subcommand takes the
    // place of the program name.
    if argv.get(1).is_some_and(|word| word == reference::COMMAND) {
        argv.remove(0);
        reference::run(reference::Args::parse_from(argv))?;
        return Ok(ExitCode::SUCCESS);
    }

    let args = Args::parse_from(argv);
    let earlier = args.keep.as_deref().map(load_run).transpose()?;
    let (mut run, mut json) = match &args.from {
        Some(file) => load_run(file)?,
        None => measure(&args)?,
    };
    if let Some((earlier, _)) = earlier {
        run.carry_over(&earlier);
        json = to_json(&run)?;
    }

    // Print the results first so that they are not lost if the report directory is unwritable.
    if args.output == Output::Json {
        println!("{}", serde_json::to_string(&run)?);
    }
    let wants_report = args.report || args.docs || args.to.is_some();
    let page = if wants_report {
        Some(write_report(&args, &run, &json)?)
    } else {
        None
    };
    match (args.output, page) {
        (Output::Text, None) => print!("{}", run.text()),
        (Output::Text, Some(page)) => println!("{}", page.display()),
        (Output::Json, Some(page)) => eprintln!("{}", page.display()),
        (Output::Json, None) => {}
    }

    for failure in &run.failures {
        eprintln!(
            "not measured: {}, {}: {}",
            failure.section, failure.what, failure.error
        );
    }
    Ok(if run.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Loads a previous run, returning both the parsed results and the raw JSON.
fn load_run(file: &Path) -> anyhow::Result<(Run, String)> {
    let name = file.display();
    let json = fs::read_to_string(file).with_context(|| format!("cannot read {name}"))?;
    let run = Run::parse(&json).with_context(|| format!("{name} is not a benchmark run"))?;
    Ok((run, json))
}

/// Runs the benchmarks, returning both the results and their JSON encoding.
fn measure(args: &Args) -> anyhow::Result<(Run, String)> {
    let mut scenarios = select(&args.names)?;
    if args.quick && args.names.is_empty() && args.networks.is_empty() {
        // These scenarios would exceed the 10-minute budget for `--quick`.
        let slow_scenarios = ["hosts", "rest", "busy", "healing", "nodes", "churn"];
        scenarios.retain(|name| !slow_scenarios.contains(name));
    }
    let ovn = match args.ovn {
        Some(ovn) => ovn,
        None => "newest".parse()?,
    };
    let checkpoint_file = args.output_dir().join(CHECKPOINT_FILE);
    let save_checkpoint = |run: &Run| {
        let json = serde_json::to_string(run).map_err(anyhow::Error::from);
        if let Err(error) = json.and_then(|json| write(&checkpoint_file, &json)) {
            eprintln!("{error:#}");
        }
    };
    let run = runner::run(
        Plan::new(args.quick, &args.networks, ovn, args.ovnkube),
        scenarios,
        save_checkpoint,
    )?;
    let json = to_json(&run)?;
    Ok((run, json))
}

fn to_json(run: &Run) -> serde_json::Result<String> {
    Ok(serde_json::to_string_pretty(run)? + "\n")
}

/// Writes the HTML report, plus the Markdown docs if `--docs` is set. Returns the path to the
/// report.
fn write_report(args: &Args, run: &Run, json: &str) -> anyhow::Result<PathBuf> {
    let output_dir = args.output_dir();
    let page = output_dir.join("index.html");
    write(&output_dir.join(RUN_FILE), json)?;
    write(&page, &run.html()?)?;
    if args.docs {
        write(&Path::new(DOCS_DIR).join(RUN_FILE), json)?;
        for (file, text) in run.documents()? {
            write(Path::new(&file), &text)?;
        }
    }
    Ok(page)
}

fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    let context = || format!("cannot write {}", file.display());
    if let Some(parent) = file.parent() {
        fs::create_dir_all(parent).with_context(context)?;
    }
    fs::write(file, text).with_context(context)
}
