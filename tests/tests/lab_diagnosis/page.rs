//! Loads the agent's status page in a real browser and checks its content, escaping and layout at
//! phone and desktop widths.

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    browser::Browser,
    frames::{arp_announcement, neighbor_solicitation, unsolicited_advertisement},
    lab::{Daemon, GATEWAY_IPV4, Lab, Network, wait_until},
    monitoring::http_get,
};
use serde_json::{Value, json};

use crate::rig::{Rig, STEER, TIMEOUT, eventually};

pub(crate) const HTTP: &str = "127.0.0.1:9477";
const DUPLICATE_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 9);
const UNUSED_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 77);
const MARKUP: &str = "<img src=x onerror=alert(1)>";

fn rename_network(lab: &Lab, network: Network, name: &str) {
    let key = "k8s.ovn.org/network";
    let rename = json!({
        "op": "mutate", "table": "Logical_Router",
        "where": [["name", "==", network.gateway_router()]],
        "mutations": [["external_ids", "delete", ["set", [key]]], ["external_ids", "insert", ["map", [[key, name]]]]],
    });
    lab.with_database(Daemon::Northbound, |northbound| {
        northbound.transact(vec![rename])
    })
    .unwrap();
}

pub(crate) fn text_contents(browser: &mut Browser, selector: &str) -> Value {
    let script =
        format!("[...document.querySelectorAll('{selector}')].map(it => it.textContent).sort()");
    browser.evaluate(&script).unwrap_or_default()
}

#[test]
fn page_shows_networks_highlights_incidents_and_fits_viewport() {
    let rig = Rig::new(Lab::builder().udns(3).pods_on_networks([1]));
    let lab = &rig.lab;
    rename_network(lab, Network(1), "team-a_blue");
    // The page must escape both the right-to-left override character and the markup.
    rename_network(lab, Network(2), "u\u{202e}dn");
    rename_network(lab, Network(3), MARKUP);
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    let mut browser = Browser::open(lab.node_netns(), &format!("http://{HTTP}/")).unwrap();

    let macs = [1, 2, 3].map(|last| Mac([2, 0, 0, 0, 9, last]));
    let long_ipv6 = "fd00:18::aaaa:bbbb:cccc:dddd".parse().unwrap();
    let frames = [
        arp_announcement(macs[0], DUPLICATE_IP),
        arp_announcement(macs[1], DUPLICATE_IP),
        unsolicited_advertisement(macs[2], long_ipv6),
        // Duplicate address detection.
        neighbor_solicitation(macs[2], Ipv6Addr::UNSPECIFIED, long_ipv6),
    ];
    // The highlighted entries in the host list, the table and the network list.
    let expected = json!([
        [UNUSED_IP, DUPLICATE_IP],
        [UNUSED_IP, DUPLICATE_IP],
        ["team-a/blue"]
    ]);
    wait_until(
        TIMEOUT * 2,
        format_args!("the page to highlight {expected}"),
        || {
            lab.send_from_outside(&frames, Duration::from_millis(100))
                .unwrap();
            lab.ping(Network(1), UNUSED_IP.into(), Duration::from_secs(1))
                .unwrap();
            let selectors = [".hosts .marked", "tbody .marked", ".networks .marked"];
            let marked = json!(selectors.map(|selector| text_contents(&mut browser, selector)));
            if marked == expected {
                Ok(())
            } else {
                Err(marked)
            }
        },
    )
    .unwrap();

    let title = format!("neighsteer on {}", rig.status()["node"].as_str().unwrap());
    assert_eq!(
        text_contents(&mut browser, "h1, head title"),
        json!([title, title])
    );
    let networks = json!([MARKUP, "default", "team-a/blue", "u\\u202edn"]);
    assert_eq!(text_contents(&mut browser, ".networks li"), networks);
    let hosts = text_contents(&mut browser, ".hosts li").to_string();
    assert!(
        !hosts.contains("169.254.") && !hosts.contains("\"::\""),
        "{hosts}"
    );
    eventually("the neighbour count to match the metric", || {
        let metrics = http_get(lab.node_netns(), HTTP, "/metrics").unwrap();
        let count: f64 = metrics
            .lines()
            .find_map(|line| line.strip_prefix("neighsteer_neighbours{bridge=\"br-ex\"} "))
            .unwrap()
            .parse()
            .unwrap();
        let state = text_contents(&mut browser, "#seen").to_string();
        let agrees = state.contains(&format!("Neighbours seen: {count}."));
        if agrees {
            Ok(())
        } else {
            Err(format!("the metric is {count}, but the page shows {state}"))
        }
    });

    let healing = text_contents(&mut browser, "#healing").to_string();
    assert!(
        healing.contains("br-ex: active") && healing.contains("Repairs: "),
        "{healing}"
    );

    let rows = text_contents(&mut browser, "tbody tr").to_string();
    assert!(!rows.contains("this node"), "{rows}");
    let links = text_contents(&mut browser, "a[href*=troubleshooting]").to_string();
    assert!(
        links.contains("Manual") && links.contains("no-answer in the manual"),
        "{links}"
    );
    assert_eq!(text_contents(&mut browser, "img"), json!([]));

    for width in [360, 1100] {
        browser.resize(width, 700).unwrap();
        let find_overflows = "[...document.querySelectorAll('html, body *:not(svg *)')]
            .filter(it => it.scrollWidth > it.clientWidth + 1 || (it.matches('li') && it.scrollHeight > it.clientHeight))
            .map(it => it.outerHTML.slice(0, 200))";
        assert_eq!(
            browser.evaluate(find_overflows).unwrap(),
            json!([]),
            "elements overflow at a width of {width} px"
        );
    }
}

/// Waits until the elements that `selector` finds contain `expected`. Each attempt runs `traffic`.
pub(crate) fn wait_for_text(
    browser: &mut Browser,
    selector: &str,
    expected: &str,
    traffic: impl Fn(),
) {
    wait_until(
        TIMEOUT * 2,
        format_args!("{expected} in {selector}"),
        || {
            traffic();
            if text_contents(browser, selector)
                .to_string()
                .contains(expected)
            {
                Ok(())
            } else {
                Err(text_contents(browser, "header, main"))
            }
        },
    )
    .unwrap();
}

#[test]
fn page_begins_like_status_when_the_northbound_database_is_lost() {
    let mut rig = Rig::with_udns(1);
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    let mut browser = Browser::open(rig.lab.node_netns(), &format!("http://{HTTP}/")).unwrap();
    wait_for_text(&mut browser, "#state", "\"OK: agent", || {});

    rig.lab.kill_daemon(Daemon::Northbound).unwrap();
    let problem = "problem: database OVN_Northbound is disconnected";
    wait_for_text(&mut browser, "header .problem", problem, || {});
    let status = String::from_utf8(rig.query(&["status"]).output().unwrap().stdout).unwrap();
    assert!(
        status.starts_with("NOT OK: database OVN_Northbound is disconnected")
            && status.contains(problem),
        "{status}"
    );
    wait_for_text(
        &mut browser,
        "#state",
        status.lines().next().unwrap(),
        || {},
    );
}

#[test]
fn page_dates_a_repair_and_puts_a_dead_gateway_first() {
    const NEW_MAC: &str = "02:aa:00:00:00:02";
    let rig = Rig::new(Lab::builder().udns(1).pods_on_networks([1]));
    let lab = &rig.lab;
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    let mut browser = Browser::open(lab.node_netns(), &format!("http://{HTTP}/")).unwrap();
    let ping = |address: Ipv4Addr| {
        lab.ping(Network(1), address.into(), Duration::from_millis(500))
            .unwrap();
    };
    let change_gateway = |line: &str| {
        let mut ip = lab.external_netns().command("ip");
        assert!(ip.args(line.split(' ')).status().unwrap().success());
    };
    rig.ping(Network(1), GATEWAY_IPV4.into());
    wait_for_text(&mut browser, "#healing", "active", || ping(GATEWAY_IPV4));

    change_gateway(&format!("link set ext0 address {NEW_MAC}"));
    wait_for_text(&mut browser, "#healing", " s ago: ", || ping(GATEWAY_IPV4));
    wait_for_text(
        &mut browser,
        "tbody",
        &format!("{NEW_MAC} (current)"),
        || ping(GATEWAY_IPV4),
    );

    let mistyped = UNUSED_IP.to_string();
    wait_for_text(&mut browser, "#health .incident", &mistyped, || {
        ping(UNUSED_IP)
    });
    change_gateway("-4 address flush dev ext0");
    let first = "#health .critical-incident:first-child";
    wait_for_text(&mut browser, first, &GATEWAY_IPV4.to_string(), || {
        ping(UNUSED_IP);
        ping(GATEWAY_IPV4);
    });
}
