//! Tests how settings are read from flags, environment variables and the configuration file, and
//! how they are reloaded on SIGHUP.

use std::fs;

use neighsteer_tests::{exit_code::EXIT_ERROR, lab::binary};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::rig::{FLOW_COUNT, Rig, TIMEOUT, eventually};

/// The two feature gates that together turn steering on.
const GATES: &str = "enable-network-segmentation = true\ndisable-udn-arp-ndp-flood = true\n";

#[test]
fn sighup_applies_valid_settings_and_rejects_invalid_ones() {
    let rig = Rig::with_udns(2);
    let file = rig.lab.directory().join("config.toml");
    fs::write(&file, "check-interval = 5\n").unwrap();
    let path = file.display().to_string();
    let mut agent = rig.agent(&["--config", &path]);
    let wait_for_gate = |what: &str, is_on: bool| {
        rig.wait_until_status(what, |status| status["steering_gate"] == is_on);
    };
    wait_for_gate("steering to be off", false);

    fs::write(&file, GATES).unwrap();
    agent.signal(Signal::SIGHUP).unwrap();
    wait_for_gate("steering to be on", true);
    rig.wait_until_status("the steering flows", |status| {
        status["steering"][0]["flows"] == FLOW_COUNT
    });
    let healthy = rig.query(&["status", "--wait=1m"]).output().unwrap();
    assert!(healthy.status.success(), "{healthy:?}");

    fs::write(&file, format!("{GATES}colour = 1\nmirror = \"some\"\n")).unwrap();
    agent.signal(Signal::SIGHUP).unwrap();
    let expected_error = "colour is not a setting of the agent; invalid value 'some' for '--mirror <auto|all|asked>'";
    agent.wait_for_log(expected_error, TIMEOUT).unwrap();
    wait_for_gate("steering to stay on", true);
    // `status` must work although it finds the same invalid file.
    let refused = rig
        .query(&["status", "--wait=0", "--config", &path])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&refused.stdout);
    assert!(
        text.contains("reload was refused") && text.contains(expected_error),
        "{refused:?}"
    );
    assert_eq!(refused.status.code(), Some(1));

    // These settings parse, but an agent could not start with them.
    let ovnkube_flow = "cookie=0xdeff105,priority=500,ip,nw_dst=192.0.2.1,actions=drop";
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[ovnkube_flow])
        .unwrap();
    for (setting, expected_error) in [
        (
            "nodes = 'kubernetes'\nkubeconfig = '/nowhere'",
            "cannot read the kubeconfig /nowhere",
        ),
        ("flows = 'complete'", "is managed by OVN-Kubernetes"),
    ] {
        fs::write(&file, format!("{GATES}{setting}\n")).unwrap();
        agent.signal(Signal::SIGHUP).unwrap();
        agent.wait_for_log(expected_error, TIMEOUT).unwrap();
        wait_for_gate("steering to stay on", true);
    }
    assert_eq!(
        agent
            .log()
            .matches("restarting with the current settings")
            .count(),
        1
    );
}

#[test]
fn config_show_reports_origin_of_each_setting() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.toml");
    fs::write(&file, format!("{GATES}mirror = \"asked\"\n")).unwrap();
    let output = std::process::Command::new(binary().unwrap())
        .args([
            "config",
            "show",
            "--output",
            "json",
            "--check-interval",
            "9",
            "--config",
        ])
        .arg(&file)
        .env("NEIGHSTEER_MIRROR", "all")
        .output()
        .unwrap();
    let listing: Value = serde_json::from_slice(&output.stdout).unwrap();
    let setting = |name: &str| {
        let listing = listing.as_array().unwrap();
        let found = listing
            .iter()
            .find(|setting| setting["name"] == name)
            .unwrap();
        [&found["value"], &found["from"]].map(|field| field.as_str().unwrap().to_owned())
    };
    assert_eq!(setting("check-interval"), ["9", "command line"]);
    assert_eq!(setting("mirror"), ["all", "environment: NEIGHSTEER_MIRROR"]);
    let file = file.display().to_string();
    assert_eq!(setting("disable-udn-arp-ndp-flood"), ["true", &*file]);
    assert_eq!(setting("mirror-rows"), ["40", "default"]);
}

#[test]
fn signals_during_reload_are_neither_lost_nor_fatal() {
    let rig = Rig::with_udns(1);
    let mut agent = rig.steering_agent();
    eventually("three reloads", || {
        agent.signal(Signal::SIGHUP).unwrap();
        assert_eq!(agent.try_wait().unwrap(), None);
        let reloads = agent
            .log()
            .matches("restarting with the current settings")
            .count();
        if reloads >= 3 { Ok(()) } else { Err(reloads) }
    });
    assert!(agent.terminate(TIMEOUT).unwrap().success());
}

#[test]
fn no_thread_can_take_a_signal_that_a_reload_would_then_lose() {
    let rig = Rig::with_udns(1);
    let agent = rig.steering_agent();
    let signals = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM];
    let expected: u64 = signals.iter().map(|&signal| 1 << (signal as u64 - 1)).sum();

    let mut checked = 0;
    for thread in fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap() {
        // A thread of the blocking pool can end at any time, and then shows no signals.
        let status = fs::read_to_string(thread.unwrap().path().join("status")).unwrap_or_default();
        if status.is_empty() || status.contains("Threads:\t0\n") {
            continue;
        }
        let blocked = status
            .lines()
            .find_map(|line| line.strip_prefix("SigBlk:\t"));
        let blocked = u64::from_str_radix(blocked.unwrap(), 16).unwrap();
        assert_eq!(blocked & expected, expected, "{status}");
        checked += 1;
    }
    assert!(checked > 1, "only {checked} threads were checked");
}

// Empty inputs for `config_show`.
const NO_FLAGS: &str = "";
const NO_VARIABLES: &str = "";
const EMPTY_FILE: &str = "";

/// The output of `neighsteer config show`.
#[derive(Debug, PartialEq)]
struct ConfigOutput {
    /// The non-default settings as `name=value` pairs, or `None` if the command exited with code 2.
    settings: Option<String>,
    stderr: String,
}

/// Runs `neighsteer config show` with the given flags, environment and configuration file.
fn config_show(flags: &str, variables: &str, file: impl AsRef<[u8]>) -> ConfigOutput {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("config.toml"), file).unwrap();
    let output = std::process::Command::new(binary().unwrap())
        .args(["config", "show", "--config=config.toml"])
        .args(flags.split_whitespace())
        .env_clear()
        .envs(
            variables
                .split_whitespace()
                .map(|pair| pair.split_once('=').unwrap()),
        )
        .current_dir(directory.path())
        .output()
        .unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    let rows = table
        .lines()
        .skip(1)
        .filter(|row| !row.ends_with("default"));
    let stderr = String::from_utf8(output.stderr).unwrap();
    if output.status.code() == Some(EXIT_ERROR) {
        return ConfigOutput {
            settings: None,
            stderr,
        };
    }

    let settings: Vec<_> = rows
        .map(|row| row.split_whitespace().take(2).collect::<Vec<_>>().join("="))
        .collect();
    ConfigOutput {
        settings: Some(settings.join(" ")),
        stderr,
    }
}

/// Returns the result of a [`config_show`] that lists `settings` and prints nothing to stderr.
fn without_warnings(settings: &str) -> ConfigOutput {
    ConfigOutput {
        settings: Some(settings.to_owned()),
        stderr: String::new(),
    }
}

#[test]
fn config_show_lists_gates_implied_by_steer() {
    let expected = without_warnings(
        "steer=true enable-network-segmentation=true disable-udn-arp-ndp-flood=true",
    );
    assert_eq!(config_show("--steer", NO_VARIABLES, EMPTY_FILE), expected);
    assert_eq!(
        config_show(NO_FLAGS, "NEIGHSTEER_STEER=yes", "steer = false"),
        expected
    );
    assert_eq!(
        config_show(NO_FLAGS, NO_VARIABLES, "steer = true"),
        expected
    );
}

#[test]
fn alternative_spellings_and_encodings_are_equivalent() {
    let expected =
        without_warnings("enable-network-segmentation=true check-interval=120 mirror-neighbours=9");
    let flags = "--enable-network-segmentation=yes --check-interval 2m --mirror-neighbors 9";
    assert_eq!(config_show(flags, NO_VARIABLES, EMPTY_FILE), expected);
    let variables = "NEIGHSTEER_ENABLE_NETWORK_SEGMENTATION=On NEIGHSTEER_CHECK_INTERVAL=120s \
                     NEIGHSTEER_MIRROR_NEIGHBORS=9 NEIGHSTEER_HTTP=";
    assert_eq!(config_show(NO_FLAGS, variables, EMPTY_FILE), expected);

    let plain = "enable-network-segmentation = true\ncheck-interval = 120\nmirror-neighbours = 9\n";
    let byte_order_mark = 0xfeff;
    let utf16 = [byte_order_mark]
        .into_iter()
        .chain(plain.encode_utf16())
        .flat_map(u16::to_le_bytes);
    for file in [
        plain.into(),
        plain
            .replace("true", "\"true\"")
            .replace("120", "'2m'")
            .into_bytes(),
        plain
            .replace('-', "_")
            .replace("neighbours", "neighbors")
            .into_bytes(),
        format!("\u{feff}{}", plain.replace('\n', "\r\n")).into_bytes(),
        utf16.collect(),
    ] {
        assert_eq!(
            config_show(NO_FLAGS, NO_VARIABLES, &file),
            expected,
            "{}",
            file.escape_ascii()
        );
    }

    let context = config_show("--kube-context lab", NO_VARIABLES, "kubeconfig = '/file'");
    assert_eq!(
        context,
        without_warnings("kubeconfig=/file kube-context=lab")
    );
}

#[test]
fn invalid_file_or_variable_produces_one_line_error() {
    for (variables, file, cause) in [
        (
            NO_VARIABLES,
            "# a\nmirror = asked\n",
            "line 2, column 10: string values must be quoted",
        ),
        (NO_VARIABLES, "token: s3cret\n", "invalid TOML at line 1"),
        (
            NO_VARIABLES,
            "[agent]\nmirror = 'all'\n",
            "settings must be at the top level",
        ),
        (NO_VARIABLES, "miror = 'all'", "(did you mean mirror?)"),
        (
            NO_VARIABLES,
            "mirror_rows = 1\nmirror-rows = 2",
            "mirror-rows is set twice",
        ),
        // The error must name the variable even if the file also has a setting.
        (
            "NEIGHSTEER_MIRROR=some",
            "tag = 1",
            "variable NEIGHSTEER_MIRROR: invalid value 'some'",
        ),
        (
            "NEIGHSTEER_KEEP_ROWS=2",
            EMPTY_FILE,
            "expected true or false",
        ),
        (
            "NEIGHSTEER_LOG=kube=loud",
            EMPTY_FILE,
            "loud is not a log level",
        ),
    ] {
        let ConfigOutput {
            settings,
            stderr: error,
        } = config_show(NO_FLAGS, variables, file);
        assert_eq!(settings, None, "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
        assert!(error.contains(cause), "{error}");
        // The error must not contain escaped control characters or leak the file's secret.
        assert!(
            !error.contains("\\u00") && !error.contains("s3cret"),
            "{error}"
        );
    }
}

#[test]
fn ignored_variables_warn_unless_set_by_kubernetes_or_lab() {
    for (variables, expected_settings, warning) in [
        (
            "NEIGHSTEER_DATAPATH=xdp NEIGHSTEER_CHECK_INTERVAL=5 NEIGHSTEER_MATCH=mark",
            "datapath=xdp check-interval=5",
            "NEIGHSTEER_MATCH is unknown and ignored",
        ),
        (
            "NEIGHSTEER_MIROR=all",
            "",
            "NEIGHSTEER_MIROR is unknown and ignored (did you mean NEIGHSTEER_MIRROR?)",
        ),
        (
            "NEIGHSTEER_BINDINGS=x",
            "",
            "NEIGHSTEER_BINDINGS is unknown",
        ),
        ("NEIGHSTEER_PORT=9478", "", "NEIGHSTEER_PORT is unknown"),
        ("NEIGHSTEER_LOG=verbose", "", "verbose is not a log level"),
    ] {
        let ConfigOutput {
            settings,
            stderr: error,
        } = config_show(NO_FLAGS, variables, EMPTY_FILE);
        assert_eq!(settings.as_deref(), Some(expected_settings), "{error}");
        assert_eq!(error.lines().count(), 1, "{error}");
        assert!(error.contains(warning), "{error}");
    }
    let unrelated_variables = "NEIGHSTEER_SERVICE_HOST=10.96.0.9 NEIGHSTEER_PORT=tcp://10.96.0.9:9478 \
                     NEIGHSTEER_METRICS_SERVICE_HOST=10.96.0.8 NEIGHSTEER_METRICS_PORT_9478_TCP_PORT=9478 \
                     NEIGHSTEER_LAB_MEMBER=/lab NEIGHSTEER_TREES=/trees";
    assert_eq!(
        config_show(NO_FLAGS, unrelated_variables, EMPTY_FILE),
        without_warnings("")
    );
}

#[test]
fn log_level_warning_is_alias_for_warn() {
    // With JSON output, warnings are emitted as log records.
    for (level, warnings) in [("warning", 1), ("error", 0)] {
        // The unknown variable causes one warning.
        let log = config_show(
            "-o json",
            &format!("NEIGHSTEER_LOG={level} NEIGHSTEER_MIROR=all"),
            EMPTY_FILE,
        )
        .stderr;
        assert_eq!(log.matches("\"level\":\"WARN\"").count(), warnings, "{log}");
        assert_eq!(log.lines().count(), warnings, "{log}");
    }
}

#[test]
fn neighbors_command_accepts_both_spellings() {
    let [american, british] = ["neighbors", "neighbours"].map(|name| {
        let mut command = std::process::Command::new(binary().unwrap());
        command.args([name, "-h"]).output().unwrap()
    });
    assert!(american.status.success());
    assert_eq!(american, british);
}
