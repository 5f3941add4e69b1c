//! Validates the verdict from `audit` on whether a node needs steering. The tests send gratuitous
//! ARP and ordinary requests to a lab node and compare the outcome with the prediction.
//!
//! Two limits decide the verdict: Open vSwitch's 4096 resubmits per frame, and the OVN meter that
//! limits how many ARP and NDP packets a second reach ovn-controller. Fan-out copies each frame to
//! every router, and every copy counts against both. A *row* is a router's MAC binding.
//!
//! OVN-Kubernetes v1.3 reaches the routers by flooding. Its master branch has an explicit output
//! action for each router.

use std::{
    net::Ipv4Addr,
    process::Command,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    browser::Browser,
    control_plane,
    exit_code::EXIT_FAULT,
    frames::{arp_announcement, broadcast_arp_request, neighbor_solicitation},
    lab::{
        BRIDGE, BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab,
        NODE_IPV4, NODE_IPV6, Release, wait_until,
    },
    plugin,
};
use serde_json::Value;

use crate::{
    page::{HTTP, text_contents},
    rig::{Rig, eventually, now_ms},
};

const RESUBMIT_WARNING: &str = "over 4096 resubmit actions";
const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);

fn start_node_with_udns(release: Release, udns: u16) -> Rig {
    let builder = Lab::builder()
        .release(release)
        .run_manager(false)
        .udns(udns);
    Rig::from_lab(builder.start().unwrap())
}

fn verdict(rig: &Rig) -> Value {
    let (audits, code) = rig.json_and_code(&["audit"]);
    assert_eq!(
        code,
        Some(EXIT_FAULT),
        "audit should fail on an unsteered bridge"
    );
    audits[0]["verdict"].clone()
}

/// How much the node can still grow, according to `audit`.
struct Headroom {
    /// Whether the node is `below`, `near` or `over` the limit.
    level: String,
    /// How many more networks fit within the resubmit limit.
    networks: u16,
}

fn predicted_headroom(rig: &Rig) -> Headroom {
    let verdict = verdict(rig);
    Headroom {
        level: verdict["limit"].as_str().unwrap().to_owned(),
        networks: u16::try_from(verdict["room"].as_u64().unwrap()).unwrap(),
    }
}

fn wait_for_audit_prefix(rig: &Rig, expected_text: &str) {
    eventually(expected_text, || {
        let text = String::from_utf8(rig.run(&["audit"]).stdout).unwrap();
        if text.starts_with(expected_text) {
            Ok(())
        } else {
            Err(text)
        }
    });
}

/// Fills a node with as many UDNs as `audit` predicts will fit, then adds one more.
fn assert_predicted_headroom(release: Release) {
    let add_udn = |rig: &mut Rig, id| {
        rig.lab.add_udn(id).unwrap();
        rig.lab.set_flows(FlowSet::Legacy).unwrap();
    };
    let mut rig = start_node_with_udns(release, 0);
    let initial = predicted_headroom(&rig);
    assert_eq!(initial.level, "below");

    add_udn(&mut rig, 1);
    let headroom = predicted_headroom(&rig);
    // The summary shows the tighter limit: the meter allows 25 routers, and two exist already.
    let expected_text =
        "verdict: br-ex does not need steering: it has room for about 23 more networks";
    wait_for_audit_prefix(&rig, expected_text);
    let max_udns = 1 + headroom.networks;
    assert!(
        initial.networks.abs_diff(max_udns) <= 1,
        "audit first predicted room for {} UDNs, and then for {max_udns}",
        initial.networks
    );
    drop(rig);

    let mut rig = start_node_with_udns(release, max_udns);
    let full = predicted_headroom(&rig);
    assert_eq!(full.level, "near");
    assert_eq!(full.networks, 0);

    add_udn(&mut rig, max_udns + 1);
    let overfull = predicted_headroom(&rig);
    assert_eq!(overfull.level, "over");
    assert_eq!(overfull.networks, 0);
    wait_for_audit_prefix(&rig, "verdict: br-ex needs steering\n");
    let _agent = rig.steering_agent();
    wait_for_audit_prefix(&rig, "verdict: br-ex is steered\n");
}

#[test]
fn predicted_headroom_is_accurate_with_explicit_outputs() {
    assert_predicted_headroom(Release::V1_4);
}

#[test]
fn predicted_headroom_is_accurate_with_flooding() {
    assert_predicted_headroom(Release::V1_3);
}

/// Counts the packets that have reached OVN's meters.
fn metered_packets(lab: &Lab) -> u64 {
    let stats = lab
        .ofctl_on("br-int", &["-O", "OpenFlow15", "meter-stats"], &[])
        .unwrap();
    stats
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("packet_in_count:"))
        .map(|count| count.parse::<u64>().unwrap())
        .sum()
}

/// Inserts rows for `address_count` IPs on every router, then sends a gratuitous ARP with a new MAC
/// for each IP.
///
/// The meter is a token bucket that gains `rate` tokens a second. Returns how many it may have
/// gained while the frames were sent, or an error if other traffic or a stall spoiled the trial.
fn announce_new_mac(lab: &Lab, address_count: u8, rate: u64) -> Result<u64, &'static str> {
    let ips: Vec<_> = (1..=address_count)
        .map(|host| Ipv4Addr::new(172, 18, address_count, host))
        .collect();
    lab.clear_mac_bindings().unwrap();
    for network in lab.networks() {
        for ip in &ips {
            lab.insert_mac_binding(network, &ip.to_string(), &GATEWAY_MAC.to_string(), now_ms())
                .unwrap();
        }
    }

    lab.sync().unwrap();
    let frames: Vec<_> = ips
        .iter()
        .map(|ip| arp_announcement(NEW_MAC, *ip))
        .collect();
    // Wait until the meter's token bucket is full, and note its packet count.
    let before = eventually("the meter's token bucket to fill", || {
        let before = metered_packets(lab);
        control_plane::wait_for_meter_refill();
        if metered_packets(lab) == before {
            Ok(before)
        } else {
            Err("frames still reach the meter")
        }
    });
    let start_time = Instant::now();
    lab.send_from_outside(&frames, Duration::ZERO).unwrap();
    lab.sync_datapath().unwrap();
    let elapsed_ms = u64::try_from(start_time.elapsed().as_millis()).unwrap();
    let tokens_gained = (rate * elapsed_ms).div_ceil(1_000);
    let copies = (lab.networks().count() * frames.len()) as u64;
    // The meter passes `rate` copies at once. If sending took so long that the refill could cover
    // the rest, the announcements were not simultaneous.
    let refill_could_hide_loss = (rate..=rate + tokens_gained).contains(&copies);

    // In OVN-Kubernetes releases after v1.3, the default network's router gets each frame twice.
    let max_copies = copies + u64::from(address_count);
    if metered_packets(lab) > before + max_copies {
        // New routers announce themselves for half a minute.
        Err("other frames have used the meter")
    } else if address_count > 1 && refill_could_hide_loss {
        Err("the machine stalled between announcements")
    } else {
        Ok(tokens_gained)
    }
}

/// How many rows have the new MAC after a move.
#[derive(Debug, PartialEq)]
enum Updated {
    All,
    Partly,
}

/// Moves `address_count` IPs to a new MAC, and compares the updated rows with the verdict.
/// `need` is the verdict's JSON object that says whether steering is needed, and why.
fn move_and_check_rows(lab: &Lab, address_count: u8, need: &Value) -> Updated {
    let routers = need["routers"].as_u64().unwrap();
    let rate = need["meter_rate"].as_u64().unwrap();
    let max_simultaneous_moves = need["addresses_at_once"].as_u64().unwrap();
    let tokens_gained = wait_until(Duration::from_secs(90), "an undisturbed trial", || {
        announce_new_mac(lab, address_count, rate)
    })
    .unwrap();
    let mut previous_count = None;
    let updated = eventually("the rows to settle", || {
        // ovn-controller applies a random delay to rows learned from broadcasts and does not expose
        // its queue, so poll until the count settles.
        control_plane::wait_for_meter_refill();
        lab.sync().unwrap();
        let rows = lab.all_mac_bindings().unwrap();
        let count = rows
            .iter()
            .filter(|row| row.mac == NEW_MAC.to_string())
            .count() as u64;
        let is_settled = previous_count == Some(count);
        previous_count = Some(count);
        if is_settled { Ok(count) } else { Err(count) }
    });
    let row_count = routers * u64::from(address_count);
    let summary = format!(
        "{updated} of {row_count} rows were updated ({routers} routers, {address_count} addresses)"
    );
    println!("{summary}");
    // Each token lets one row be updated.
    let min_updated = rate.min(row_count);
    let max_updated = rate + tokens_gained;
    assert!((min_updated..=max_updated).contains(&updated), "{summary}");
    if u64::from(address_count) <= max_simultaneous_moves {
        assert_eq!(updated, row_count, "{summary}");
        Updated::All
    } else {
        assert_ne!(updated, row_count, "{summary}");
        Updated::Partly
    }
}

#[test]
fn verdict_predicts_simultaneous_moves_and_updates_after_loss() {
    // The meter allows 25 packets a second. With 18 routers, one announcement makes 18 copies and
    // fits, but two make 36.
    let rig = start_node_with_udns(Release::V1_3, 17);
    let need = verdict(&rig)["need"].clone();
    assert_eq!(need["step"], "heal", "{need}");
    assert_eq!(move_and_check_rows(&rig.lab, 1, &need), Updated::All);
    assert_eq!(move_and_check_rows(&rig.lab, 2, &need), Updated::Partly);

    // Once an observing agent has seen announcements being lost, it recommends steering.
    let agent = rig.agent(&[]);
    let wait_for_steering_need =
        |answer| rig.wait_until_status(answer, |status| status["need"][BRIDGE]["answer"] == answer);
    wait_for_steering_need("no");
    assert_eq!(move_and_check_rows(&rig.lab, 16, &need), Updated::Partly);
    wait_for_steering_need("yes");

    for name in ["audit", "doctor"] {
        let mut command = rig.command(&[name]);
        command.env("NEIGHSTEER_STATE_DIR", rig.lab.state_directory());
        let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(
            text.contains("needs steering") && text.contains("already caused"),
            "{text}"
        );
    }

    let log = agent.log();
    let first_line = log.lines().next().unwrap();
    assert!(first_line.contains(env!("CARGO_PKG_VERSION")), "{log}");
}

fn send(lab: &Lab, frames: &[Vec<u8>]) {
    lab.send_from_outside(frames, Duration::from_millis(50))
        .unwrap();
    lab.sync_datapath().unwrap();
}

/// Sends ARP and NDP requests from the gateway to the node, and returns whether ovs-vswitchd has
/// logged that it hit the resubmit limit.
fn requests_trigger_resubmit_warning(lab: &Lab) -> bool {
    let broadcast = broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4);
    // The same request, with the node's MAC as its destination.
    let unicast = [&BRIDGE_MAC.0, &broadcast[6..]].concat();
    let solicitation = neighbor_solicitation(GATEWAY_MAC, GATEWAY_IPV6, NODE_IPV6);
    send(lab, &[broadcast, unicast, solicitation]);
    lab.daemon_log(Daemon::Vswitchd)
        .unwrap()
        .contains(RESUBMIT_WARNING)
}

/// Compares the verdict with measurements at each UDN count in `default_sizes`. Override the counts
/// with, for example, `NEIGHSTEER_LAB_UDNS=5,20,30,45,100`.
fn assert_verdict_matches_measurement(release: Release, default_sizes: &str) {
    let sizes = std::env::var("NEIGHSTEER_LAB_UDNS").unwrap_or_else(|_| default_sizes.to_owned());
    for udns in sizes.split(',').map(|size| size.parse().unwrap()) {
        let rig = start_node_with_udns(release, udns);
        let verdict = verdict(&rig);
        let need = &verdict["need"];
        let text = verdict["description"].as_str().unwrap();
        let needs_steering = need["answer"] == "yes";
        let predicted = if needs_steering {
            Updated::Partly
        } else {
            Updated::All
        };
        assert_eq!(move_and_check_rows(&rig.lab, 1, need), predicted, "{text}");
        let is_logged = requests_trigger_resubmit_warning(&rig.lab);
        assert_eq!(text.contains(RESUBMIT_WARNING), is_logged, "{text}");
    }
}

#[test]
fn verdict_matches_measurement_with_flooding() {
    assert_verdict_matches_measurement(Release::V1_3, "20,45");
}

#[test]
fn verdict_matches_measurement_with_explicit_outputs() {
    assert_verdict_matches_measurement(Release::V1_4, "30");
}

#[test]
fn all_commands_agree_on_verdict_for_configured_meter_rate() {
    let rig = start_node_with_udns(Release::V1_3, 5);
    let meter_rate = 4;
    control_plane::set_rate_limit(&rig.lab, meter_rate).unwrap();
    let verdict = verdict(&rig);
    assert_eq!(verdict["need"]["answer"], "yes", "{verdict}");
    assert_eq!(
        move_and_check_rows(&rig.lab, 1, &verdict["need"]),
        Updated::Partly
    );
    let expected_text = verdict["description"].as_str().unwrap();
    assert!(
        expected_text.contains("only 4 of 6 gateway routers"),
        "{expected_text}"
    );

    let _agent = rig.agent(&["--http", HTTP]);
    rig.wait_until_status("status to agree with audit", |status| {
        status["need"][BRIDGE] == verdict["need"]
    });

    let status = rig.query(&["status"]).output().unwrap();
    for output in [status, rig.run(&["doctor"])] {
        let text = String::from_utf8(output.stdout)
            .unwrap()
            .replace("\n  ", "; ");
        let reasons = expected_text.strip_prefix("br-ex ").unwrap();
        let advice = format!("{reasons}; to do: start the agent with --steer");
        assert!(text.contains(&advice), "{text}");
    }

    let mut browser = Browser::open(rig.lab.node_netns(), &format!("http://{HTTP}/")).unwrap();
    let mut reasons = verdict["need"]["reasons"].as_array().unwrap().clone();
    reasons.sort_by_key(ToString::to_string);
    let expected = serde_json::json!([["br-ex needs steering."], reasons]);
    eventually("the verdict on the page", || {
        let actual =
            ["#need .marked", "#need li"].map(|selector| text_contents(&mut browser, selector));
        let actual = serde_json::json!(actual);
        if actual == expected {
            Ok(())
        } else {
            Err(actual)
        }
    });
}

#[test]
fn status_discards_stale_verdict_when_steering_starts() {
    let rig = start_node_with_udns(Release::V1_3, 5);
    let _agent = rig.steering_agent();
    let is_steered = |status: &Value| {
        let answer = status["need"][BRIDGE]["answer"].as_str()?;
        Some(answer == "steered")
    };
    let starts_steered = rig.wait_for_status("the first verdict", is_steered);
    assert!(starts_steered);

    assert!(rig.query(&["pause"]).status().unwrap().success());
    rig.wait_until_status("a bridge that is not steered", |status| {
        is_steered(status) == Some(false)
    });
    assert!(rig.query(&["resume"]).status().unwrap().success());
    let resubmits = rig.wait_for_status("the next verdict", |status| {
        // Keep waiting while there is no verdict. The first to appear must be up to date.
        let reports_steered = is_steered(status)?;
        assert!(reports_steered, "{status}");
        Some(status["resubmits"][BRIDGE]["used"].clone())
    });
    let (audits, _) = rig.json_and_code(&["audit"]);
    assert_eq!(resubmits, audits[0]["verdict"]["resubmits"]);
}

#[test]
fn steering_is_advised_where_healing_alone_cannot_work() {
    let rig = Rig::from_lab(Lab::builder().udns(10).start().unwrap());
    let stdout = |arguments: &[&str]| {
        let output = rig.query(arguments).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (text, output.status.code())
    };
    let doctor = |flags: &[&str]| {
        let output = rig.run(&[&["doctor"], flags].concat());
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let no_effect = "--heal has no effect on bridge";
    assert_eq!(verdict(&rig)["need"]["step"], "heal");
    assert!(!doctor(&["--heal"]).contains(no_effect));

    rig.lab
        .vsctl(["set", "Open_vSwitch", ".", "other_config:hw-offload=true"])
        .unwrap();
    let need = verdict(&rig)["need"].clone();
    assert_eq!(need["step"], "steer", "{need}");
    assert_eq!(need["no_evidence"], "hardware-offload", "{need}");
    assert!(doctor(&["--heal"]).contains(no_effect));

    let _agent = rig.agent(&["--heal"]);
    rig.wait_until_status("the advice to steer", |status| {
        status["need"][BRIDGE]["step"] == "steer"
    });
    let (text, code) = stdout(&["status"]);
    assert_eq!(code, Some(EXIT_FAULT), "{text}");
    assert!(
        text.starts_with("NOT OK") && text.contains(no_effect),
        "{text}"
    );
    assert!(
        text.contains("with --steer") && !text.contains("with --heal"),
        "{text}"
    );
    let text = doctor(&[]);
    assert_eq!(text.matches(no_effect).count(), 1, "{text}");
    assert!(text.contains("healing alone cannot work"), "{text}");

    let bundle = rig.lab.directory().join("bundle.tar.gz");
    let recording = rig.run(&["bundle", bundle.to_str().unwrap()]);
    assert!(recording.status.success(), "{recording:?}");
    let mut check = Command::new(plugin::binary());
    let output = check.args(["check", "--from"]).arg(bundle).output();
    let text = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(text.contains("steer-to-heal"), "{text}");
}
