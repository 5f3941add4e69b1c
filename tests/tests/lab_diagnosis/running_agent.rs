//! Tests that diagnostic commands pick up their settings from the running agent and report its
//! state accurately, without false alarms on a healthy node.

use neighsteer_openflow::ids::Cookie;
use neighsteer_ovn::steering::plan::{COOKIE, FALLBACK_COOKIE, LEASE_COOKIE, OVERRIDE_COOKIE};
use neighsteer_tests::lab::{BRIDGE, Daemon, GATEWAY_IPV4, Lab, Network};

use crate::rig::{PING_TIMEOUT, Rig, eventually};

/// Reruns a command until it succeeds, and returns its output. Only the state directory is
/// configured, so all other settings must come from the agent.
fn successful_output(rig: &Rig, command_line: &str) -> String {
    let mut command = rig
        .lab
        .neighsteer(&command_line.split(' ').collect::<Vec<_>>())
        .unwrap();
    command.env("NEIGHSTEER_STATE_DIR", rig.lab.state_directory());
    eventually(command_line, || {
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("$ {command_line}\n{text}");
        if output.status.success() {
            Ok(text)
        } else {
            Err(text)
        }
    })
}

#[test]
fn commands_inherit_agent_settings_unless_overridden() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let _agent = rig.steering_agent_with(&["--steer", "--no-lasting-flows"]);
    rig.lab
        .ping(Network(1), GATEWAY_IPV4.into(), PING_TIMEOUT)
        .unwrap();
    for (command_line, expected, unexpected) in [
        ("doctor", "steering: on", "the agent observes"),
        ("doctor", "steering: on", "steering is off or paused"),
        // The mismatch is described in terms of steering, not of feature gates.
        (
            "doctor --steer=false",
            "the running agent has steering on, but the checked settings turn it off",
            "the gate ",
        ),
        ("audit", "no findings", "fan-out"),
        // Any flow that differed would be printed with its priority.
        ("flows --diff", "no difference", "priority"),
        (
            "trace --arp-reply --from 172.18.0.9/02:00:00:00:00:09",
            "steer-arp",
            "drop",
        ),
        // Outgoing frames are labelled by direction, not by the decision "undecided".
        ("stats", "egress", "undecided"),
        // A passive check sends no probe, so it must not describe actual replies.
        (
            "why tenant-1 172.18.0.1 --passive",
            "a reply would reach",
            "its replies",
        ),
        (
            "why tenant-1 172.18.0.1 --passive",
            "after that router sends a request",
            "they also reach",
        ),
        // The report says what happens to flooding, not just that flags are "restored".
        ("cleanup --dry-run", "flooding turned on again", "restored"),
    ] {
        let text = successful_output(&rig, command_line);
        assert!(
            text.contains(expected) && !text.contains(unexpected),
            "{command_line}: {text}"
        );
    }
}

#[test]
fn status_and_cleanup_report_correct_flow_counts() {
    let rig = Rig::with_udns(2);
    let _agent = rig.steering_agent();
    let count_flows = |cookie: Cookie| {
        rig.lab
            .flows(BRIDGE)
            .unwrap()
            .into_iter()
            .filter(|flow| flow.starts_with(&format!("cookie={cookie}")))
            .count()
    };

    // ovs-ofctl lists each "lasting" flow (one that survives ovnkube-node's flow sync) twice.
    let steering_count = count_flows(COOKIE) / 2;
    let status = successful_output(&rig, "status --details");
    let expected = format!(
        " {steering_count} steering flows with the cookie {COOKIE} (excluding fallback flows; \
         ovs-ofctl lists a lasting flow twice)"
    );
    assert!(status.contains(&expected), "{status}");

    let mut fallback_flows = rig.lab.normalised_flows(BRIDGE).unwrap();
    let cookies =
        [FALLBACK_COOKIE, OVERRIDE_COOKIE, LEASE_COOKIE].map(|cookie| format!("cookie={cookie}"));
    fallback_flows.retain(|flow| cookies.iter().any(|cookie| flow.starts_with(cookie)));
    let cleanup = successful_output(&rig, "cleanup --dry-run");
    let deleted_total = format!(
        "{BRIDGE}: {} flows deleted",
        steering_count + fallback_flows.len()
    );
    assert!(cleanup.contains(&deleted_total), "{cleanup}");
    assert!(!cleanup.contains("`status`"), "{cleanup}");
}

#[test]
fn database_disconnect_reports_active_socket() {
    let mut rig = Rig::with_udns(1);
    let active_remote = rig.lab.southbound_remote();
    // List eight sockets that never exist before the real one. Errors must name the real one.
    let missing_suffix = "never";
    let missing_remotes = (0..8).map(|number| format!("{active_remote}.{missing_suffix}{number},"));
    let mut agent = rig.lab.neighsteer(&["agent", "--datapath=none"]).unwrap();
    let remotes = missing_remotes.collect::<String>() + &active_remote;
    let flags = rig.lab.agent_flags();
    agent.args(flags.iter().map(|flag| {
        if *flag == active_remote {
            &remotes
        } else {
            flag
        }
    }));
    let log = rig.lab.directory().join("observer.log");
    agent
        .arg("--bpffs")
        .arg(rig.bpffs())
        .stderr(std::fs::File::create(&log).unwrap());
    let mut agent = agent.spawn().unwrap();
    rig.wait_for_status("the agent to start", |status| status["pid"].as_u64());

    rig.lab.kill_daemon(Daemon::Southbound).unwrap();
    let error = rig.wait_for_status("a failed reconnect", |status| {
        let error = status["databases"]["OVN_Southbound"]["last_error"].as_str()?;
        error.contains("socket").then(|| error.to_owned())
    });
    let line = eventually("the lost connection to be logged", || {
        let log = std::fs::read_to_string(&log).unwrap();
        log.lines()
            .find(|line| line.contains("lost the connection"))
            .map(str::to_owned)
            .ok_or(log)
    });
    agent.kill().unwrap();
    agent.wait().unwrap();
    assert!(!error.contains(missing_suffix), "{error}");
    assert!(
        line.contains(&active_remote) && !line.contains(missing_suffix),
        "{line}"
    );
}

#[test]
fn audit_and_doctor_mention_eight_follower_trace_limit() {
    let rig = Rig::with_udns(12);
    let _agent = rig.steering_agent();
    for command in ["audit", "doctor"] {
        let text = successful_output(&rig, command);
        assert!(text.contains("only 8 of 12 followers"), "{text}");
    }

    // Break every network. `audit` names those it traced, while the agent finds them all.
    let flow = "table=9,priority=999,arp,arp_op=2,actions=drop";
    rig.lab.ofctl_on("br-int", &["add-flow"], &[flow]).unwrap();
    let text = String::from_utf8(rig.run(&["audit"]).stdout).unwrap();
    assert!(text.contains("at least the networks default, "), "{text}");
    rig.wait_until_status("an incident for all networks", |status| {
        let Some(networks) = status["incidents"][0]["figures"]["networks"].as_array() else {
            return false;
        };
        // The 12 UDNs and the default network.
        networks.len() == 13
    });
}
