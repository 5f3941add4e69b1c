//! The configuration file, and SIGHUP.

use std::fs;

use neighsteer_tests::lab::{AgentProcess, binary, wait_until};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use crate::rig::{Rig, TIMEOUT};

const GATES: &str = "enable-network-segmentation = true\ndisable-udn-arp-ndp-flood = true\n";

fn hang_up(agent: &AgentProcess) {
    let pid = Pid::from_raw(i32::try_from(agent.pid()).unwrap());
    kill(pid, Signal::SIGHUP).unwrap();
}

#[test]
fn at_sighup_the_agent_takes_new_settings_whole_or_keeps_the_former_ones() {
    let rig = Rig::start(2, &[]);
    let file = rig.lab.directory().join("config.toml");
    fs::write(&file, "check-interval = 5\n").unwrap();
    let path = file.display().to_string();
    let mut agent = rig.agent(&["--config", &path]);
    let steers =
        |wanted: bool| move |status: &Value| (status["steering_gate"] == wanted).then_some(());
    rig.wait_for_status("an agent that observes", steers(false));

    fs::write(&file, GATES).unwrap();
    hang_up(&agent);
    rig.wait_for_status("an agent that steers", steers(true));
    rig.wait_for_status("its flows", |status| {
        (status["steering"][0]["flows"] == rig.flows()).then_some(())
    });

    fs::write(&file, format!("{GATES}colour = 1\nmirror = \"some\"\n")).unwrap();
    hang_up(&agent);
    let fault =
        "colour is no setting of the agent; invalid value 'some' for '--mirror <auto|all|asked>'";
    agent.wait_for_log(fault, TIMEOUT).unwrap();
    rig.wait_for_status("the same agent", steers(true));

    // These can be read, but no agent would start with them.
    let theirs = "cookie=0xdeff105,priority=500,ip,nw_dst=192.0.2.1,actions=drop";
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[theirs]).unwrap();
    for (setting, fault) in [
        (
            "nodes = 'kubernetes'\nkubeconfig = '/nowhere'",
            "cannot read the kubeconfig /nowhere",
        ),
        ("flows = 'complete'", "is managed by OVN-Kubernetes"),
    ] {
        fs::write(&file, format!("{GATES}{setting}\n")).unwrap();
        hang_up(&agent);
        agent.wait_for_log(fault, TIMEOUT).unwrap();
        rig.wait_for_status("the same agent", steers(true));
    }
    assert_eq!(agent.log().matches("beginning anew").count(), 1);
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
        let found = shown.iter().find(|it| it["name"] == name).unwrap();
        [&found["value"], &found["from"]].map(|it| it.as_str().unwrap().to_owned())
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
    wait_until(TIMEOUT, "three reloads", || {
        hang_up(&agent);
        assert_eq!(agent.try_wait().unwrap(), None);
        let reloads = agent.log().matches("beginning anew").count();
        (reloads >= 3).then_some(()).ok_or(reloads)
    })
    .unwrap();
    assert!(agent.terminate(TIMEOUT).unwrap().success());
}
