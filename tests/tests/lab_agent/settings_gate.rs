//! Tests that `status --wait` judges the settings that the agent's file has now.

use std::{
    fs,
    net::TcpListener,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    plugin::{self, PluginOutput},
};
use nix::sys::signal::Signal;

use crate::rig::Rig;

/// Replaces the file as the kubelet does: the path is a link, and gets another target.
fn swap(file: &Path, text: &str) {
    let folder = file.parent().unwrap();
    let (_, target) = tempfile::NamedTempFile::new_in(folder)
        .unwrap()
        .keep()
        .unwrap();
    fs::write(&target, text).unwrap();
    symlink(target, folder.join("new-link")).unwrap();
    fs::rename(folder.join("new-link"), file).unwrap();
}

fn settings_file(rig: &Rig, text: &str) -> PathBuf {
    let file = rig.lab.directory().join("config.toml");
    swap(&file, text);
    file
}

/// Runs the gate, and checks its exit code and its first line.
#[track_caller]
fn expect_gate(rig: &Rig, wait: &str, code: i32, statement: &str) -> String {
    let output = rig.query(&["status", wait]).output().unwrap();
    let text = PluginOutput::from(output).expect(code, &[]).stdout;
    assert!(text.lines().next().unwrap().contains(statement), "{text}");
    text
}

#[test]
fn gate_passes_only_on_the_mode_that_the_file_has_now() {
    let rig = Rig::with_udns(1);
    let file = settings_file(&rig, "heal = false");
    let agent = rig.agent(&["--config", file.to_str().unwrap(), "--check-interval=5"]);
    expect_gate(&rig, "--wait=1m", EXIT_OK, "is observing");

    swap(
        &file,
        "# A flag overrides this.\ncheck-interval = 7\nheal = 'no'",
    );
    expect_gate(&rig, "--wait=0", EXIT_OK, "OK: agent");

    swap(&file, "heal = true");
    let unloaded = "NOT OK: the agent has not loaded the new settings";
    expect_gate(&rig, "--wait=0", EXIT_FAULT, unloaded);

    for (text, activity) in [
        ("heal = true", "is healing"),
        ("heal = false", "is observing"),
        ("steer = true", "is steering and mirroring"),
        ("heal = true", "is healing"),
    ] {
        swap(&file, text);
        agent.signal(Signal::SIGHUP).unwrap();
        expect_gate(&rig, "--wait=1m", EXIT_OK, activity);
    }
}

#[test]
fn rejected_settings_end_the_wait_and_reach_doctor_and_the_bundle() {
    let rig = Rig::with_udns(1);
    let file = settings_file(&rig, "");
    let agent = rig.agent(&["--config", file.to_str().unwrap()]);
    expect_gate(&rig, "--wait=1m", EXIT_OK, "is observing");

    // The systemd unit sends no SIGHUP for an invalid file.
    swap(&file, "colour = 1");
    let text = expect_gate(&rig, "--wait=1m", EXIT_FAULT, "colour is not a setting");
    assert!(!text.contains("after 60 s"), "{text}");

    let nodes = rig.lab.directory().join("kubeconfig");
    swap(
        &file,
        &format!("nodes = 'kubernetes'\nkubeconfig = {nodes:?}"),
    );
    agent.signal(Signal::SIGHUP).unwrap();
    let refused = ["the last reload was refused", "cannot read the kubeconfig"];
    let text = expect_gate(&rig, "--wait=1m", EXIT_FAULT, refused[1]);
    assert!(!text.contains("after 60 s"), "{text}");

    let doctor = PluginOutput::from(rig.run(&["doctor"]));
    let warning = format!("warning agent: {}", refused[0]);
    assert!(doctor.stdout.contains(&warning), "{doctor:?}");
    let bundle = rig.lab.directory().join("bundle.tar.gz");
    let recording = rig.run(&["bundle", bundle.to_str().unwrap()]);
    assert!(recording.status.success(), "{recording:?}");
    let mut check = std::process::Command::new(plugin::binary());
    let check = check.args(["check", "--from"]).arg(bundle).output();
    PluginOutput::from(check.unwrap()).expect(EXIT_OK, &refused);

    // The file has the running settings again, so nothing is left to reload.
    swap(&file, "");
    expect_gate(&rig, "--wait=0", EXIT_OK, "OK: agent");
    swap(&file, "heal = true");
    let text = expect_gate(&rig, "--wait=0", EXIT_FAULT, "has not loaded");
    assert!(!text.contains(refused[0]), "{text}");
}

#[test]
fn gate_waits_until_the_agent_listens_on_its_address() {
    let rig = Rig::with_udns(1);
    let address = "127.0.0.1:9555";
    let other_program = rig.lab.node_netns().enter(|| TcpListener::bind(address));
    let other_program = other_program.unwrap().unwrap();
    let _agent = rig.agent(&["--metrics", address]);
    rig.wait_until_status("the busy address", |status| {
        status["listen_errors"][address].is_string()
    });
    expect_gate(
        &rig,
        "--wait=0",
        EXIT_FAULT,
        "cannot listen on 127.0.0.1:9555",
    );

    drop(other_program);
    expect_gate(&rig, "--wait=1m", EXIT_OK, "OK: agent");
}
