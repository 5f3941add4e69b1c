//! What the agent costs while hosts on the wire send much: a flood of forged neighbours, and a scrape of the metrics
//! with a full book.

use std::{
    net::Ipv4Addr,
    process::ExitCode,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use neighsteer::datapath::{DEFAULT_BPFFS, packet::PacketSocket};
use neighsteer_tests::{
    frames::{Mac, arp_reply},
    lab::{
        BRIDGE_MAC, EXTERNAL_INTERFACE, FlowSet, Lab, NODE_IPV4, end_labs_on_signals, wait_until,
    },
    monitoring::http_get,
    report::{Output, Times},
};
use serde::Serialize;
use serde_json::Value;

const HTTP: &str = "127.0.0.1:9477";
const TIMEOUT: Duration = Duration::from_secs(60);
/// So many neighbours a book has room for.
const NEIGHBOURS: u32 = 10_000;
const SCRAPES: usize = 20;
/// The agent's share of one CPU during a flood.
const CPU_TARGET: f64 = 0.5;
/// A scrape, ms.
const SCRAPE_TARGET_MS: f64 = 50.0;
/// What a full book adds to the agent's resident memory, MB.
const BOOK_TARGET_MB: f64 = 20.0;
/// The agent's resident memory during a flood, MB.
const MEMORY_TARGET_MB: f64 = 100.0;

/// Measures the agent while hosts on the wire send much.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The form of the report
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// ARP frames a second
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    rate: u32,
    /// How long, in seconds
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u32).range(4..))]
    seconds: u32,
    /// Forged senders
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u32).range(1..65_000))]
    senders: u32,
}

#[derive(Serialize)]
struct Report {
    /// With a full book.
    scrape: Times,
    /// `neighsteer incidents` and `neighsteer neighbors` in turn, during the flood.
    asked: Times,
    /// Frames that were sent, and those that the program counted.
    sent: u64,
    counted: u64,
    /// Frames a second that were sent.
    rate: f64,
    /// Of one CPU.
    agent_cpu: f64,
    /// Without neighbours, with a full book, and the most during the flood.
    agent_mb: [f64; 3],
    missed: Vec<String>,
}

/// Measures it.
///
/// # Errors
/// When something cannot be measured.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    end_labs_on_signals()?;
    let lab = Lab::builder()
        .for_measuring()
        .udns(2)
        .flows(FlowSet::Base)
        .start()?;
    let bpffs = format!("{DEFAULT_BPFFS}/neighsteer-bench-{}", lab.state().id);
    std::fs::create_dir_all(&bpffs)?;
    let measured = measure(&lab, &bpffs, &args);
    std::fs::remove_dir_all(&bpffs).context("the pins stay")?;
    let mut report = measured?;
    report.missed = missed(&report);
    Ok(args.output.finish(&report, &report.missed, print)?)
}

fn measure(lab: &Lab, bpffs: &str, args: &Args) -> anyhow::Result<Report> {
    let agent = lab.agent([
        "--enable-network-segmentation",
        "--disable-udn-arp-ndp-flood",
        "--http",
        HTTP,
        "--bpffs",
        bpffs,
    ])?;
    wait_until(TIMEOUT, "an agent that answers", || {
        http_get(lab.node_netns(), HTTP, "/readyz")
            .map_err(|error| error.to_string())
            .and_then(|answer| answer.contains("200 OK").then_some(()).ok_or(answer))
    })?;
    let before = agent.resident_bytes()?;
    send(lab, &frames(NEIGHBOURS), 5_000, NEIGHBOURS.into())?;
    let scrape = scrapes(lab)?;
    let full = agent.resident_bytes()?;

    let frames = frames(args.senders);
    let counted = counted(lab, bpffs)?;
    let start = (Instant::now(), agent.cpu()?);
    let total = u64::from(args.rate) * u64::from(args.seconds);
    let directory = lab.state_directory().display().to_string();
    let (most, asked, sent) = thread::scope(|scope| {
        // One sender alone does not reach the rate.
        let half = || send(lab, &frames, args.rate / 2, total / 2);
        let halves = [scope.spawn(half), scope.spawn(half)];
        let (mut most, mut asked) = (0, Vec::new());
        let mut commands = ["incidents", "neighbors"].into_iter().cycle();
        while !halves.iter().all(|it| it.is_finished()) {
            most = most.max(agent.resident_bytes()?);
            if let Some(command) = commands.next() {
                let start = Instant::now();
                let output = lab
                    .neighsteer(&[command, "--state-dir", &directory])?
                    .output()?;
                ensure!(!output.stdout.is_empty(), "{command}: {output:?}");
                asked.push(start.elapsed());
            }
            // The rate of samples.
            thread::sleep(Duration::from_millis(500));
        }
        let mut sent = 0;
        for half in halves {
            let half = half.join();
            sent += half.map_err(|_| anyhow::anyhow!("the flood ended early"))??;
        }
        anyhow::Ok((most, Times::of(asked), sent))
    })?;
    let (took, cpu) = (start.0.elapsed(), agent.cpu()? - start.1);
    let now = wait_for_count(lab, bpffs, counted + sent)?;
    Ok(Report {
        scrape,
        asked,
        sent,
        counted: now - counted,
        #[expect(clippy::cast_precision_loss, reason = "some millions")]
        rate: sent as f64 / took.as_secs_f64(),
        agent_cpu: cpu.as_secs_f64() / took.as_secs_f64(),
        agent_mb: [before, full, most].map(megabytes),
        missed: Vec::new(),
    })
}

#[expect(clippy::cast_precision_loss, reason = "some millions")]
fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}

/// Replies to the node, each from a host of its own.
fn frames(hosts: u32) -> Vec<Vec<u8>> {
    let frame = |number: u32| {
        let [_, a, b, c] = number.to_be_bytes();
        let address = Ipv4Addr::from_bits(Ipv4Addr::new(172, 18, 1, 0).to_bits() + number);
        arp_reply(Mac([2, 0, 1, a, b, c]), address, BRIDGE_MAC, NODE_IPV4)
    };
    (0..hosts).map(frame).collect()
}

/// Sends frames in turn at a rate, and says how many left.
fn send(lab: &Lab, frames: &[Vec<u8>], rate: u32, total: u64) -> anyhow::Result<u64> {
    lab.external_netns().enter(|| {
        let socket = PacketSocket::open(EXTERNAL_INTERFACE)?;
        let (start, mut left) = (Instant::now(), 0);
        for (number, frame) in (0..total).zip(frames.iter().cycle()) {
            // 200 at a time: a pause is not shorter than some 50 µs.
            if number % 200 == 0 {
                let due = Duration::from_secs_f64(number as f64 / f64::from(rate));
                thread::sleep(due.saturating_sub(start.elapsed()));
            }
            left += u64::from(socket.try_send(frame)?);
        }
        anyhow::Ok(left)
    })?
}

fn scrapes(lab: &Lab) -> anyhow::Result<Times> {
    let scrape = || http_get(lab.node_netns(), HTTP, "/metrics");
    wait_until(TIMEOUT, "a full book", || {
        let text = scrape().map_err(|error| error.to_string())?;
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with("neighsteer_neighbours{"));
        let count = line.and_then(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
        match count {
            Some(count) if count >= f64::from(NEIGHBOURS) * 0.9 => Ok(()),
            count => Err(format!("{count:?} neighbours")),
        }
    })?;
    let mut times = Vec::new();
    for _ in 0..SCRAPES {
        let start = Instant::now();
        ensure!(scrape()?.contains("200 OK"), "the agent refuses");
        times.push(start.elapsed());
    }
    Ok(Times::of(times))
}

/// The replies that the program has counted.
fn counted(lab: &Lab, bpffs: &str) -> anyhow::Result<u64> {
    let mut stats = lab.neighsteer(&["stats", "--output", "json", "--bpffs", bpffs])?;
    let stats: Value = serde_json::from_slice(&stats.output()?.stdout)?;
    let interfaces = stats.as_array().into_iter().flatten();
    let counters = interfaces.filter_map(|interface| interface["counters"].as_array());
    let replies = counters
        .flatten()
        .filter(|it| it["kind"] == "arp-reply" && it["direction"] == "ingress");
    Ok(replies.filter_map(|it| it["packets"].as_u64()).sum())
}

/// Frames may still be on their way.
fn wait_for_count(lab: &Lab, bpffs: &str, expected: u64) -> anyhow::Result<u64> {
    let counted = || counted(lab, bpffs).map_err(|error| error.to_string());
    let reached = wait_until(
        Duration::from_secs(10),
        "the last frame",
        || match counted()? {
            now if now >= expected => Ok(now),
            now => Err(now.to_string()),
        },
    );
    match reached {
        Ok(now) => Ok(now),
        Err(_) => self::counted(lab, bpffs),
    }
}

fn missed(report: &Report) -> Vec<String> {
    let [empty, full, most] = report.agent_mb;
    let targets = [
        (report.agent_cpu <= CPU_TARGET, "the agent's CPU"),
        (full - empty <= BOOK_TARGET_MB, "the memory of a full book"),
        (most <= MEMORY_TARGET_MB, "the agent's memory"),
        (report.scrape.median_ms <= SCRAPE_TARGET_MS, "a scrape"),
        (
            report.counted == report.sent,
            "frames that were not counted",
        ),
    ];
    let missed = targets.into_iter().filter(|(holds, _)| !holds);
    missed.map(|(_, what)| what.to_owned()).collect()
}

fn print(report: &Report) {
    println!(
        "a scrape with {NEIGHBOURS} neighbours: {:.1} ms, at most {:.1}",
        report.scrape.median_ms, report.scrape.max_ms
    );
    println!(
        "incidents and neighbors in the flood: {:.0} ms, at most {:.0}",
        report.asked.median_ms, report.asked.max_ms
    );
    let [empty, full, most] = report.agent_mb;
    println!(
        "a flood: {} frames at {:.0} a second, {} counted; agent {:.0} % of a CPU",
        report.sent,
        report.rate,
        report.counted,
        report.agent_cpu * 100.0
    );
    println!(
        "the agent's memory: {empty:.0} MB, {full:.0} with a full book, at most {most:.0} during the flood"
    );
}
