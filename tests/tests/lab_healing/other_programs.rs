//! Tests the agent beside a TCX program that ends the chain, and so hides packets from later programs.

use std::{
    process::{Child, Stdio},
    sync::atomic::{AtomicBool, Ordering},
};

use aya::programs::{SchedClassifier, TcAttachType, XdpMode};
use neighsteer_tests::{
    healing::{assert_gateway_move_heals, assert_host_move_heals, healing_agent, routed_streams},
    kernel::{BENCH, Programs},
    lab::{AgentProcess, BRIDGE, GATEWAY_IPV4, Lab, Network, wait_until},
    other_program::{NAME, OtherProgram, assert_no_incident_so_far, wait_until_hidden},
    rig::{Rig, TIMEOUT, eventually},
    stream::with_background_task,
};

const HOOKS: [TcAttachType; 2] = [TcAttachType::Ingress, TcAttachType::Egress];

fn start_lab() -> Rig {
    Rig::from_lab(
        Lab::builder()
            .udns(1)
            .pods_on_networks([0, 1])
            .start()
            .unwrap(),
    )
}

/// Starts an agent with the chart's capabilities, which do not let it list TCX programs.
fn start_restricted_agent(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let capabilities = ["bpf", "perfmon", "net_admin", "net_raw"].map(str::to_owned);
    let pins = rig.bpffs().display().to_string();
    let flags = [flags, &["--bpffs", &pins]].concat();
    let agent = rig
        .lab
        .agent_with_capabilities(&capabilities, &flags)
        .unwrap();
    rig.wait_until_status("the program to be attached", |status| {
        status["datapath"][0]["mode"].is_string()
    });
    agent
}

/// Pings the gateway from a UDN. Unanswered pings would open `silent-host`.
fn start_pings(rig: &Rig, seconds: u32) -> Child {
    let mut ping = rig.lab.pod_netns(Network(1)).command("ping");
    ping.args([
        "-i",
        "0.2",
        "-w",
        &seconds.to_string(),
        &GATEWAY_IPV4.to_string(),
    ]);
    ping.stdout(Stdio::null()).spawn().unwrap()
}

/// The names and IDs of a hook's programs, in the order in which they run.
fn programs(rig: &Rig, hook: TcAttachType) -> Vec<(String, u32)> {
    let query = || {
        SchedClassifier::query_tcx(&rig.lab.uplink(), hook)
            .unwrap()
            .1
    };
    let programs = rig.lab.node_netns().enter(query).unwrap();
    programs
        .iter()
        .map(|it| (it.name_as_str().unwrap().to_owned(), it.id()))
        .collect()
}

fn wait_until_first(rig: &Rig, hook: TcAttachType) {
    eventually("our program to run first, and the other to stay", || {
        let names: Vec<_> = programs(rig, hook).into_iter().map(|it| it.0).collect();
        (names == ["tc_ingress", NAME])
            .then_some(())
            .ok_or(format!("{names:?}"))
    });
}

#[test]
fn programs_that_came_first_hide_nothing() {
    let rig = start_lab();
    let _others = HOOKS.map(|hook| OtherProgram::first(&rig, hook));
    let agent = healing_agent(&rig, &["--heal"]);
    assert_host_move_heals(&rig, Network(1));
    assert!(!agent.log().contains("misses packets"), "{}", agent.log());
}

#[test]
fn restricted_agent_gets_ahead_of_a_later_program_without_an_incident() {
    for (hook, mode) in HOOKS.into_iter().zip(["--heal", "--steer"]) {
        let rig = start_lab();
        let mut agent = start_restricted_agent(&rig, &[mode]);
        let mut pings = start_pings(&rig, 15);
        rig.ping(Network(1), GATEWAY_IPV4.into());
        let _other = OtherProgram::first(&rig, hook);
        wait_until_first(&rig, hook);
        agent
            .wait_for_log("sees the packets again", TIMEOUT)
            .unwrap();
        assert!(pings.wait().unwrap().success());
        assert_no_incident_so_far(&rig);
        assert_gateway_move_heals(&rig, Network(1));
    }
}

#[test]
fn program_that_insists_on_the_first_place_is_named_and_causes_no_incident() {
    for flags in [&[][..], &["--heal"]] {
        let rig = start_lab();
        let _agent = rig.agent(flags);
        rig.wait_until_status("the program to be attached", |status| {
            status["datapath"][0]["mode"].is_string()
        });
        let _streams = routed_streams(&rig, Network(1));
        let mut pings = start_pings(&rig, 20);
        rig.ping(Network(1), GATEWAY_IPV4.into());
        let insist = |is_done: &AtomicBool| {
            let mut others = Vec::new();
            wait_until(4 * TIMEOUT, "the test's end", || {
                if programs(&rig, TcAttachType::Ingress)[0].0 != NAME {
                    others.push(OtherProgram::first(&rig, TcAttachType::Ingress));
                }
                is_done
                    .load(Ordering::Relaxed)
                    .then_some(())
                    .ok_or("it runs")
            })
            .unwrap();
            others.len()
        };
        let (places, ()) = with_background_task(insist, || {
            assert!(pings.wait().unwrap().success());
            let reason = wait_until_hidden(&rig);
            assert!(
                reason.contains(NAME) && reason.contains("ingress"),
                "{reason}"
            );
            assert_no_incident_so_far(&rig);
            let status = rig.query(&["status"]).output().unwrap();
            let text = String::from_utf8(status.stdout).unwrap();
            assert!(text.contains(&reason), "{text}");
            assert_eq!(status.status.success(), flags.is_empty(), "{text}");
            rig.wait_until_status("the uplink to count as one without evidence", |status| {
                status["need"][BRIDGE]["no_evidence"] == "other-program"
            });
        });
        // The agent moves at once, then after 15 s, and then after another 30 s.
        assert!((2..=3).contains(&places), "{places} places");

        rig.wait_until_status("the packets to be seen again", |status| {
            status["datapath"][0]["hidden"].is_null()
                && status["healing"][BRIDGE]["state"] != "unavailable"
        });
    }
}

#[test]
fn agent_moves_ahead_of_a_program_that_it_can_list_even_without_traffic() {
    let rig = start_lab();
    let _agent = healing_agent(&rig, &["--heal", "--check-interval", "1"]);
    let _other = OtherProgram::first(&rig, TcAttachType::Egress);
    wait_until_first(&rig, TcAttachType::Egress);
}

#[test]
fn agent_leaves_the_first_place_to_another_agents_program() {
    let rig = start_lab();
    let _agent = healing_agent(&rig, &["--heal", "--check-interval", "1"]);
    let pins = rig.bpffs().join("second");
    std::fs::create_dir(&pins).unwrap();
    let mut attach = rig
        .lab
        .neighsteer(&["attach", &rig.lab.uplink(), "--bpffs"])
        .unwrap();
    assert!(attach.arg(&pins).status().unwrap().success());
    let order = || HOOKS.map(|hook| programs(&rig, hook));
    let before = order();
    assert!(start_pings(&rig, 6).wait().unwrap().success());
    assert_eq!(order(), before);
}

#[test]
fn dead_gateway_is_reported_while_xdp_drops_all_that_arrives() {
    for is_restricted in [false, true] {
        let rig = start_lab();
        let start = if is_restricted {
            start_restricted_agent
        } else {
            healing_agent
        };
        let _agent = start(&rig, &["--heal"]);
        rig.ping(Network(1), GATEWAY_IPV4.into());
        let mut programs = Programs::open_unconfigured(BENCH).unwrap();
        let program = programs.load_xdp("xdp_drop").unwrap();
        let attach = || program.attach(&rig.lab.uplink(), XdpMode::Skb);
        rig.lab.node_netns().enter(attach).unwrap().unwrap();
        let mut pings = start_pings(&rig, 60);
        rig.wait_until_status("an incident, and no hidden packets", |status| {
            status["incidents"][0].is_object() && status["datapath"][0]["hidden"].is_null()
        });
        pings.kill().unwrap();
        pings.wait().unwrap();
    }
}
