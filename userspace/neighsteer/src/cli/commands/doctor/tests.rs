//! Tests the verdicts and output of `neighsteer doctor` without a running OVS or OVN.

use std::sync::Arc;

use neighsteer_contract::doctor::Verdict;
use neighsteer_openflow::{flow::InstalledFlow, parse::parse_dump};
use neighsteer_ovn::{
    fixtures::Node,
    model::topology::BridgeGroup,
    steering::plan::{Install, plan},
};

use super::{bridges::check_steering, report::Report, *};
use crate::cli::output::{Format, tests::printed_as};

const OVNKUBE_COOKIE: &str = "0xdeff105";

fn verdicts(report: &Report) -> Vec<(&str, Verdict)> {
    report
        .checks
        .iter()
        .map(|check| (&*check.check, check.verdict))
        .collect()
}

/// Parses `flags` as a `neighsteer doctor` command line.
fn arguments(flags: impl IntoIterator<Item = String>) -> DoctorArgs {
    let command = ["neighsteer", "doctor"]
        .map(str::to_owned)
        .into_iter()
        .chain(flags);
    let cli = <crate::cli::Cli as clap::Parser>::try_parse_from(command).unwrap();
    let crate::cli::Command::Doctor(args) = cli.command else {
        panic!("expected the doctor command");
    };
    *args
}

fn flags_report(text: &str) -> Report {
    let mut report = Report::default();
    let arguments = arguments(text.split_whitespace().map(str::to_owned));
    check_flags(&mut report, &arguments.settings);
    report
}

#[test]
fn dpu_warns_about_ipv6_and_dpu_host_rejects_steering() {
    let steering_flags = "--enable-network-segmentation --disable-udn-arp-ndp-flood";
    let dpu = flags_report(&format!("--mode dpu {steering_flags}"));
    assert_eq!(
        verdicts(&dpu),
        [("gates", Verdict::Ok), ("mode", Verdict::Warning)]
    );
    assert!(dpu.checks[1].found.contains("has no IPv6 address"));
    assert!(!dpu.has_errors());
    let host = flags_report(&format!("--mode dpu-host {steering_flags}"));
    assert!(host.has_errors());
    assert!(host.checks[0].found.contains("are on the DPU"));
    assert!(!flags_report("--mode dpu-host").has_errors());
    assert!(flags_report("--disable-udn-arp-ndp-flood").has_errors());
}

fn group() -> BridgeGroup {
    let leave_unchanged = |_: &mut neighsteer_ovn::fixtures::Network| {};
    let secondary_networks = [];
    let node = Node::with_two_followers(leave_unchanged, secondary_networks);
    node.topology().group("breth0").unwrap().clone()
}

/// Returns the steering flows as if the owner of `cookie` had installed them.
fn flows_with_cookie(cookie: &str) -> Vec<InstalledFlow> {
    let network_segmentation = true;
    let disable_udn_arp_ndp_flood = true;
    let plan = plan(
        &group(),
        Gates::new(network_segmentation, disable_udn_arp_ndp_flood).unwrap(),
        Install::Overlay,
    );
    let flows = plan.flows.iter().map(|flow| {
        let text = flow.to_string();
        let (_, rest) = text.split_once(", ").unwrap();
        format!("cookie={cookie}, {rest}\n")
    });
    parse_dump(&flows.collect::<String>()).unwrap()
}

#[test]
fn steering_verdict_depends_on_flow_owner() {
    let ours = format!("{}", neighsteer_ovn::steering::plan::COOKIE);
    let stopped_observer = ExpectedSteering {
        steering: false,
        is_agent_running: false,
        install: Install::Overlay,
    };
    let running_observer = ExpectedSteering {
        is_agent_running: true,
        ..stopped_observer
    };
    let stopped_steerer = ExpectedSteering {
        steering: true,
        ..stopped_observer
    };
    let running_steerer = ExpectedSteering {
        is_agent_running: true,
        ..stopped_steerer
    };
    for (flows, expected, verdict) in [
        (Vec::new(), stopped_observer, Verdict::Ok),
        (Vec::new(), stopped_steerer, Verdict::Warning),
        (flows_with_cookie(&ours), running_steerer, Verdict::Ok),
        (flows_with_cookie(&ours), running_observer, Verdict::Warning),
        // Our flows are installed, but no agent is running to mirror the source's bindings.
        (flows_with_cookie(&ours), stopped_steerer, Verdict::Error),
        (flows_with_cookie(&ours), stopped_observer, Verdict::Error),
        (
            flows_with_cookie(OVNKUBE_COOKIE),
            running_steerer,
            Verdict::Warning,
        ),
        (
            flows_with_cookie(OVNKUBE_COOKIE),
            stopped_observer,
            Verdict::Ok,
        ),
    ] {
        let mut report = Report::default();
        check_steering(&mut report, "steering", &group(), &flows, expected);
        assert_eq!(verdicts(&report), [("steering", verdict)], "{report:?}");
    }
    let mut report = Report::default();
    // With `--flows complete`, an observing agent's flows only fan out, so they need no mirror.
    let complete = ExpectedSteering {
        install: Install::Complete,
        ..stopped_observer
    };
    check_steering(
        &mut report,
        "fan-out",
        &group(),
        &flows_with_cookie(&ours),
        complete,
    );
    assert_eq!(verdicts(&report), [("fan-out", Verdict::Ok)], "{report:?}");
}

#[test]
fn tcx_support_does_not_follow_from_kernel_release() {
    for (release, has_tcx, found) in [
        ("6.1.0", false, "6.1.0: clsact instead of TCX"),
        ("5.14.0", true, "5.14.0: TCX"),
        (
            "5.4.0",
            false,
            "5.4.0: clsact instead of TCX; older than any tested kernel",
        ),
        ("6.12.9", true, "6.12.9: TCX"),
    ] {
        let mut report = Report::default();
        kernel::check_release(&mut report, release, Some(has_tcx));
        assert_eq!(report.checks[0].found, found);
    }
}

#[test]
fn text_and_json_include_verdict_finding_and_advice() {
    let mut report = Report::default();
    report.ok("kernel", "6.12.9: TCX");
    report.error("bpffs", "none", "mount it");
    let printed = |format| {
        let (_, text) = printed_as(format, |output| report.print(output));
        text
    };
    assert_eq!(
        printed(Format::Text),
        "ok      kernel: 6.12.9: TCX\nerror   bpffs: none; to do: mount it\n"
    );
    let json: serde_json::Value = serde_json::from_str(&printed(Format::Json)).unwrap();
    assert_eq!(
        json,
        serde_json::json!([
            {"check": "kernel", "verdict": "ok", "found": "6.12.9: TCX", "advice": null},
            {"check": "bpffs", "verdict": "error", "found": "none", "advice": "mount it"},
        ])
    );
}

#[tokio::test]
async fn empty_node_reports_each_missing_component() {
    let directory = tempfile::tempdir().unwrap();
    let socket_in_directory =
        |name: &str| format!("unix:{}", directory.path().join(name).display());
    let path = directory.path().display().to_string();
    let args = arguments([
        "--ovs-db".to_owned(),
        socket_in_directory("db.sock"),
        "--ovn-nb".to_owned(),
        socket_in_directory("nb.sock"),
        format!("--ovs-rundir={path}"),
        format!("--state-dir={path}"),
        format!("--bpffs={path}"),
    ]);
    let mut bytes = Vec::new();
    let mut output = Output::new(Format::Json, &mut bytes);
    assert_eq!(run(&args, &mut output).await.unwrap(), Finding::Found);
    let checks: Vec<serde_json::Value> = serde_json::from_slice(&bytes).unwrap();
    let verdict = |check: &str| -> Option<Arc<str>> {
        let line = checks.iter().find(|line| line["check"] == check)?;
        line["verdict"].as_str().map(Arc::from)
    };
    assert_eq!(verdict("ovs-vswitchd").as_deref(), Some("error"));
    assert_eq!(verdict("Open_vSwitch").as_deref(), Some("error"));
    assert_eq!(
        verdict("OVN_Northbound").as_deref(),
        Some("warning"),
        "not checked"
    );
    assert_eq!(verdict("bpffs").as_deref(), Some("warning"));
    assert_eq!(verdict("agent").as_deref(), Some("warning"));
}

#[test]
fn duplicate_agent_warnings_are_listed_once() {
    let status = serde_json::json!({
        "nodes": { "warnings": ["node a has no MAC", "node b has no MAC"] },
    });
    let mut report = Report::default();
    report.warn("nodes", "node a has no MAC", "correct it");
    let agent = Ok(serde_json::from_value(status).unwrap());
    running_agent::check(&mut report, &agent, &arguments([]).settings);
    let found: Vec<_> = report
        .checks
        .iter()
        .filter(|check| check.verdict == Verdict::Warning)
        .map(|check| &check.found)
        .collect();
    assert_eq!(found, ["node a has no MAC", "node b has no MAC"]);
}

#[test]
fn healing_is_named_like_the_other_modes() {
    for (flags, activity) in [
        ("", "observes"),
        ("--heal", "heals, without steering"),
        ("--steer", "and heals"),
        ("--steer --heal=false", "without healing"),
    ] {
        assert!(
            flags_report(flags).checks[0].found.ends_with(activity),
            "{flags}"
        );
    }
}
