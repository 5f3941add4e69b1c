//! The verdict, against what one announcement and ordinary requests really do to a node.

use std::{net::IpAddr, ops::Range, time::Duration};

use neighsteer_tests::{
    browser::Browser,
    control_plane,
    frames::{Mac, arp_announcement, neighbor_solicitation, who_has},
    lab::{
        BRIDGE, BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab,
        NODE_IPV4, NODE_IPV6, Release, wait_until,
    },
};
use serde_json::Value;

use crate::{
    page::{HTTP, texts},
    rig::{Rig, eventually, now_ms},
};

const LOGGED: &str = "over 4096 resubmit actions";
const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);

fn node(release: Release, udns: u16) -> Rig {
    let builder = Lab::builder().release(release).manager(false).udns(udns);
    Rig::on(builder.start().unwrap())
}

fn verdict(rig: &Rig) -> Value {
    let (audits, code) = rig.json_and_code(&["audit"]);
    assert_eq!(code, Some(1), "the bridge is not steered");
    audits[0]["verdict"].clone()
}

/// The verdict's limit and room for the frames that routers must get.
fn resubmit_limit(rig: &Rig) -> (String, u16) {
    let verdict = verdict(rig);
    serde_json::from_value(serde_json::json!([verdict["limit"], verdict["room"]])).unwrap()
}

fn begins_with(rig: &Rig, words: &str) {
    eventually(words, || {
        let text = String::from_utf8(rig.run(&["audit"]).stdout).unwrap();
        text.starts_with(words).then_some(()).ok_or(text)
    });
}

fn the_predicted_networks_fit_and_no_more(release: Release) {
    let add_udn = |rig: &mut Rig, id| {
        rig.lab.add_udn(id).unwrap();
        rig.lab.set_flows(FlowSet::Legacy).unwrap();
    };
    let mut rig = node(release, 0);
    let (limit, without_udns) = resubmit_limit(&rig);
    assert_eq!(limit, "below");
    add_udn(&mut rig, 1);
    let (_, room) = resubmit_limit(&rig);
    let words = "verdict: br-ex does not need steering: it has room for about 23 more networks";
    begins_with(&rig, words);
    let most = 1 + room;
    assert!(without_udns.abs_diff(most) <= 1, "{without_udns}, {most}");
    drop(rig);

    let mut rig = node(release, most);
    assert_eq!(resubmit_limit(&rig), ("near".to_owned(), 0));
    add_udn(&mut rig, most + 1);
    assert_eq!(resubmit_limit(&rig), ("over".to_owned(), 0));
    begins_with(&rig, "verdict: br-ex needs steering\n");
    let _agent = rig.steering_agent();
    begins_with(&rig, "verdict: br-ex is steered\n");
}

#[test]
fn the_predicted_room_is_right_if_flows_name_each_router() {
    the_predicted_networks_fit_and_no_more(Release::Master);
}

#[test]
fn the_predicted_room_is_right_if_flows_flood() {
    the_predicted_networks_fit_and_no_more(Release::V1_3);
}

/// Gives each router a row for the gateway, announces another MAC once, and counts the routers that follow.
fn followers_of_one_announcement(lab: &Lab) -> u64 {
    let (ip, old) = (GATEWAY_IPV4.to_string(), GATEWAY_MAC.to_string());
    lab.clear_mac_bindings().unwrap();
    for network in lab.networks() {
        lab.insert_mac_binding(network, &ip, &old, now_ms())
            .unwrap();
    }
    lab.sync().unwrap();
    control_plane::wait_for_refill();
    send(lab, &[arp_announcement(NEW_MAC, GATEWAY_IPV4)]);
    let mut last = None;
    eventually("rows that no longer change", || {
        // ovn-controller delays each row that it learns from a broadcast at random, and shows no queue.
        control_plane::wait_for_refill();
        lab.sync().unwrap();
        let rows = lab.mac_bindings(IpAddr::V4(GATEWAY_IPV4)).unwrap();
        let new = rows.iter().filter(|row| row.mac != old).count() as u64;
        let is_settled = last.replace(new) == Some(new);
        is_settled.then_some(new).ok_or(new)
    })
}

/// The count of the first trial with the expected result. For half a minute, new routers announce themselves, and use
/// up the meter in a trial that meets them.
fn followers_in(lab: &Lab, expected: Range<u64>) -> u64 {
    let what = format!("{expected:?} routers to follow");
    wait_until(Duration::from_secs(90), what, || {
        let followers = followers_of_one_announcement(lab);
        expected
            .contains(&followers)
            .then_some(followers)
            .ok_or(followers)
    })
    .unwrap()
}

fn send(lab: &Lab, frames: &[Vec<u8>]) {
    lab.send_from_outside(frames, Duration::from_millis(50))
        .unwrap();
    lab.sync_datapath().unwrap();
}

/// Whether ovs-vswitchd has logged the resubmit limit after the gateway's requests for the node.
fn logs_limit_after_requests(lab: &Lab) -> bool {
    let broadcast = who_has(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4);
    let unicast = [&BRIDGE_MAC.0, &broadcast[6..]].concat();
    let solicitation = neighbor_solicitation(GATEWAY_MAC, GATEWAY_IPV6, NODE_IPV6);
    send(lab, &[broadcast, unicast, solicitation]);
    lab.daemon_log(Daemon::Vswitchd).unwrap().contains(LOGGED)
}

/// `NEIGHSTEER_LAB_UDNS=5,20,30,45,100` selects other sizes than `usual`.
fn the_verdict_agrees_with_an_experiment(release: Release, usual: &str) {
    let sizes = std::env::var("NEIGHSTEER_LAB_UDNS").unwrap_or_else(|_| usual.to_owned());
    for udns in sizes.split(',').map(|size| size.parse().unwrap()) {
        let rig = node(release, udns);
        let verdict = verdict(&rig);
        let (need, text) = (&verdict["need"], verdict["description"].as_str().unwrap());
        // The meter regains a packet every 40 ms, also while a busy machine translates the frame.
        let predicted = need["routers_within_meter"].as_u64().unwrap();
        let followers = followers_in(&rig.lab, predicted..predicted + 3);
        let is_logged = logs_limit_after_requests(&rig.lab);
        let routers = u64::from(udns) + 1;
        println!(
            "{release}, {udns} UDNs: {followers} of {routers} follow; logged: {is_logged}; {verdict}"
        );
        assert_eq!(need["answer"] == "yes", followers < routers, "{text}");
        assert_eq!(text.contains(LOGGED), is_logged, "{text}");
    }
}

#[test]
fn the_verdict_agrees_with_an_experiment_if_flows_flood() {
    the_verdict_agrees_with_an_experiment(Release::V1_3, "20,45");
}

#[test]
fn the_verdict_agrees_with_an_experiment_if_flows_name_each_router() {
    the_verdict_agrees_with_an_experiment(Release::Master, "30");
}

#[test]
fn all_commands_have_one_verdict_by_the_rate_in_the_database() {
    let rig = node(Release::V1_3, 5);
    control_plane::set(&rig.lab, 4).unwrap();
    let verdict = verdict(&rig);
    assert_eq!(verdict["need"]["answer"], "yes", "{verdict}");
    followers_in(&rig.lab, 4..5);
    let words = verdict["description"].as_str().unwrap();
    assert!(words.contains("only 4 of 6 gateway routers"), "{words}");

    let _agent = rig.agent(&["--http", HTTP]);
    rig.wait_for_status("the verdict of audit", |status| {
        (status["need"][BRIDGE] == verdict["need"]).then_some(())
    });
    let status = rig.query(&["status"]).output().unwrap();
    for output in [status, rig.run(&["doctor"])] {
        let text = String::from_utf8(output.stdout).unwrap();
        let reasons = words.strip_prefix("br-ex ").unwrap();
        let advice = format!("{reasons}; to do: start the agent with --steer");
        assert!(text.contains(&advice), "{text}");
    }
    let mut browser = Browser::open(rig.lab.node_netns(), &format!("http://{HTTP}/")).unwrap();
    let mut reasons = verdict["need"]["reasons"].as_array().unwrap().clone();
    reasons.sort_by_key(ToString::to_string);
    let expected = serde_json::json!([["br-ex needs steering."], reasons]);
    eventually("the verdict on the page", || {
        let shown = ["#need .marked", "#need li"].map(|selector| texts(&mut browser, selector));
        let shown = serde_json::json!(shown);
        (shown == expected).then_some(()).ok_or(shown)
    });
}

#[test]
fn status_shows_no_verdict_or_resubmits_from_before_steering_began() {
    let rig = node(Release::V1_3, 5);
    let _agent = rig.steering_agent();
    let is_steered = |status: &Value| {
        let answer = status["need"][BRIDGE]["answer"].as_str()?;
        Some(answer == "steered")
    };
    assert!(rig.wait_for_status("the first verdict", is_steered));
    assert!(rig.query(&["pause"]).status().unwrap().success());
    rig.wait_for_status("a bridge that is not steered", |status| {
        (!is_steered(status)?).then_some(())
    });
    assert!(rig.query(&["resume"]).status().unwrap().success());
    let used = rig.wait_for_status("the next verdict", |status| {
        assert!(is_steered(status)?, "{status}");
        Some(status["resubmits"][BRIDGE]["used"].clone())
    });
    let (audits, _) = rig.json_and_code(&["audit"]);
    assert_eq!(used, audits[0]["verdict"]["resubmits"]);
}
