//! Settings from flags, variables and the configuration file, and SIGHUP.

use std::fs;

use neighsteer_tests::lab::binary;
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::rig::{FLOWS, Rig, TIMEOUT, eventually};

const GATES: &str = "enable-network-segmentation = true\ndisable-udn-arp-ndp-flood = true\n";

#[test]
fn at_sighup_the_agent_takes_new_settings_whole_or_keeps_the_former_ones() {
    let rig = Rig::start(2, &[]);
    let file = rig.lab.directory().join("config.toml");
    fs::write(&file, "check-interval = 5\n").unwrap();
    let path = file.display().to_string();
    let mut agent = rig.agent(&["--config", &path]);
    let wait_for_gate = |what: &str, is_on: bool| {
        rig.wait_until_status(what, |status| status["steering_gate"] == is_on);
    };
    wait_for_gate("an agent that observes", false);

    fs::write(&file, GATES).unwrap();
    agent.signal(Signal::SIGHUP).unwrap();
    wait_for_gate("an agent that steers", true);
    rig.wait_until_status("its flows", |status| {
        status["steering"][0]["flows"] == FLOWS
    });

    fs::write(&file, format!("{GATES}colour = 1\nmirror = \"some\"\n")).unwrap();
    agent.signal(Signal::SIGHUP).unwrap();
    let fault = "colour is not a setting of the agent; invalid value 'some' for '--mirror <auto|all|asked>'";
    agent.wait_for_log(fault, TIMEOUT).unwrap();
    wait_for_gate("the same agent", true);

    // These settings parse, but an agent could not start with them.
    let foreign = "cookie=0xdeff105,priority=500,ip,nw_dst=192.0.2.1,actions=drop";
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[foreign])
        .unwrap();
    for (setting, fault) in [
        (
            "nodes = 'kubernetes'\nkubeconfig = '/nowhere'",
            "cannot read the kubeconfig /nowhere",
        ),
        ("flows = 'complete'", "is managed by OVN-Kubernetes"),
    ] {
        fs::write(&file, format!("{GATES}{setting}\n")).unwrap();
        agent.signal(Signal::SIGHUP).unwrap();
        agent.wait_for_log(fault, TIMEOUT).unwrap();
        wait_for_gate("the same agent", true);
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
fn config_show_says_where_each_setting_comes_from() {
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
    let shown: Value = serde_json::from_slice(&output.stdout).unwrap();
    let setting = |name: &str| {
        let shown = shown.as_array().unwrap();
        let found = shown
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
fn signals_during_a_reload_are_neither_lost_nor_deadly() {
    let rig = Rig::start(1, &[]);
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

/// Runs `neighsteer config show` with these flags, variables and file. Returns the non-default settings as
/// `name=value` (`None` on exit code 2), and the standard error.
fn show(flags: &str, variables: &str, file: impl AsRef<[u8]>) -> (Option<String>, String) {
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
    if output.status.code() == Some(2) {
        return (None, stderr);
    }

    let settings: Vec<_> = rows
        .map(|row| row.split_whitespace().take(2).collect::<Vec<_>>().join("="))
        .collect();
    (Some(settings.join(" ")), stderr)
}

fn without_warnings(settings: &str) -> (Option<String>, String) {
    (Some(settings.to_owned()), String::new())
}

#[test]
fn config_show_names_the_gates_that_steer_sets() {
    let expected = without_warnings(
        "steer=true enable-network-segmentation=true disable-udn-arp-ndp-flood=true",
    );
    assert_eq!(show("--steer", "", ""), expected);
    assert_eq!(show("", "NEIGHSTEER_STEER=yes", "steer = false"), expected);
    assert_eq!(show("", "", "steer = true"), expected);
}

#[test]
fn a_setting_reads_the_same_in_each_usual_spelling() {
    let expected =
        without_warnings("enable-network-segmentation=true check-interval=120 mirror-neighbours=9");
    let flags = "--enable-network-segmentation=yes --check-interval 2m --mirror-neighbors 9";
    assert_eq!(show(flags, "", ""), expected);
    let variables = "NEIGHSTEER_ENABLE_NETWORK_SEGMENTATION=On NEIGHSTEER_CHECK_INTERVAL=120s \
                     NEIGHSTEER_MIRROR_NEIGHBORS=9 NEIGHSTEER_HTTP=";
    assert_eq!(show("", variables, ""), expected);

    let plain = "enable-network-segmentation = true\ncheck-interval = 120\nmirror-neighbours = 9\n";
    let utf16 = [0xfeff]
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
            .replace("bours", "bors")
            .into_bytes(),
        format!("\u{feff}{}", plain.replace('\n', "\r\n")).into_bytes(),
        utf16.collect(),
    ] {
        assert_eq!(show("", "", &file), expected, "{}", file.escape_ascii());
    }

    let context = show("--kube-context lab", "", "kubeconfig = '/file'");
    assert_eq!(
        context,
        without_warnings("kubeconfig=/file kube-context=lab")
    );
}

#[test]
fn a_bad_file_or_variable_is_refused_in_one_line_that_names_the_cause() {
    for (variables, file, cause) in [
        (
            "",
            "# a\nmirror = asked\n",
            "line 2, column 10: string values must be quoted",
        ),
        ("", "token: s3cret\n", "invalid TOML at line 1"),
        (
            "",
            "[agent]\nmirror = 'all'\n",
            "settings must be at the top level",
        ),
        ("", "miror = 'all'", "(did you mean mirror?)"),
        (
            "",
            "mirror_rows = 1\nmirror-rows = 2",
            "mirror-rows is set twice",
        ),
        (
            "NEIGHSTEER_MIRROR=some",
            "tag = 1",
            "variable NEIGHSTEER_MIRROR: invalid value 'some'",
        ),
        ("NEIGHSTEER_KEEP_ROWS=2", "", "expected true or false"),
        ("NEIGHSTEER_LOG=kube=loud", "", "loud is not a log level"),
    ] {
        let (settings, error) = show("", variables, file);
        assert_eq!((settings, error.lines().count()), (None, 1), "{error}");
        assert!(
            error.contains(cause) && !error.contains("\\u00") && !error.contains("s3cret"),
            "{error}"
        );
    }
}

#[test]
fn a_variable_that_has_no_effect_is_named_unless_it_is_of_kubernetes_or_the_lab() {
    for (variables, settings, warning) in [
        (
            "NEIGHSTEER_DATAPATH=xdp NEIGHSTEER_CHECK_INTERVAL=5 NEIGHSTEER_MATCH=mark",
            "datapath=xdp check-interval=5",
            "NEIGHSTEER_MATCH is deprecated and has no effect",
        ),
        (
            "NEIGHSTEER_NODE_BINDINGS=auto",
            "node-bindings=static",
            "auto is deprecated",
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
        let (shown, error) = show("", variables, "");
        assert_eq!(
            (shown.as_deref(), error.lines().count()),
            (Some(settings), 1),
            "{error}"
        );
        assert!(error.contains(warning), "{error}");
    }
    let unrelated_variables = "NEIGHSTEER_SERVICE_HOST=10.96.0.9 NEIGHSTEER_PORT=tcp://10.96.0.9:9478 \
                     NEIGHSTEER_METRICS_SERVICE_HOST=10.96.0.8 NEIGHSTEER_METRICS_PORT_9478_TCP_PORT=9478 \
                     NEIGHSTEER_LAB_MEMBER=/lab NEIGHSTEER_TREES=/trees";
    assert_eq!(show("", unrelated_variables, ""), without_warnings(""));
}

#[test]
fn the_log_level_warning_is_warn() {
    // With JSON output, a warning is a line of the log.
    for (level, warnings) in [("warning", 1), ("error", 0)] {
        let (_, log) = show(
            "-o json --match mark",
            &format!("NEIGHSTEER_LOG={level}"),
            "",
        );
        assert_eq!(log.matches("\"level\":\"WARN\"").count(), warnings, "{log}");
        assert_eq!(log.lines().count(), warnings, "{log}");
    }
}

#[test]
fn the_command_neighbors_has_both_spellings() {
    let help = ["neighbors", "neighbours"].map(|name| {
        let mut command = std::process::Command::new(binary().unwrap());
        command.args([name, "-h"]).output().unwrap()
    });
    assert!(help[0].status.success());
    assert_eq!(help[0], help[1]);
}
