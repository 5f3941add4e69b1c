//! Tests for incidents about the `MAC_Binding` table. Stale rows are harmless while a redirect
//! covers them, but excessive growth must be reported.
//!
//! A redirect is a temporary flow that rewrites a neighbour's old MAC to its new one.

use std::{net::Ipv4Addr, time::Duration};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::EXIT_OK,
    frames::arp_announcement,
    lab::{FlowSet, Lab, Network, wait_until},
};

use crate::{
    HOST_IP, MAC_A, MAC_B, arping,
    faults::{provoke_incidents, send, wait_for_counter_reading},
    rig::{LONG_MIRROR_GRACE_FLAG, LockHolder, Rig, TIMEOUT},
};

#[test]
fn stale_rows_covered_by_redirect_raise_no_incident() {
    let rig = Rig::with_udns(2);
    let _agent = rig.steering_agent_with(&["--steer", LONG_MIRROR_GRACE_FLAG]);
    arping(&rig, MAC_A, HOST_IP).wait();
    crate::insert_follower_rows(&rig);
    // Steal the mirror lock so that the followers keep the old MAC.
    let _holder = LockHolder::steal(&rig);
    rig.wait_until_status("the agent to lose the mirror lock", |status| {
        status["mirror_lock"] != "held"
    });
    send(&rig, &[arp_announcement(MAC_B, HOST_IP)]);
    rig.wait_until_status("a redirect", |status| {
        status["redirects"]["br-ex"]["active"].get(0).is_some()
    });

    // Wait out the 5 s grace period for routers to learn a MAC. Readings are 2 s apart.
    for marker in 1..=6 {
        wait_for_counter_reading(&rig, marker);
    }

    let (neighbours, _) = rig.query_json(&["neighbors", &HOST_IP.to_string()]);
    // Both followers still have a MAC other than the source's.
    assert_eq!(neighbours[0]["others"], 2, "{neighbours}");

    let (report, code) = rig.query_json(&["incidents"]);
    assert_eq!(code, Some(EXIT_OK), "{report}");
}

#[test]
fn table_growth_from_always_learn_option_is_reported() {
    // Disable OVN's meter, or learning all the rows would take minutes.
    let rig = Rig::new(Lab::builder().meter(false).udns(5));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    for network in rig.lab.udns() {
        let option = "options:always_learn_from_arp_request=true";
        rig.nbctl(&["set", "Logical_Router", &network.gateway_router(), option]);
    }
    rig.lab.sync().unwrap();
    let _agent = rig.agent(&[]);
    let announcements: Vec<_> = (1..=250)
        .map(|host| arp_announcement(Mac([2, 0, 0, 0, 1, host]), Ipv4Addr::new(172, 18, 1, host)))
        .collect();
    let key = "binding-table-grows always_learn_from_arp_request".to_owned();
    let text_after_count = "rows for 5 gateway routers with always_learn_from_arp_request=true";
    let udn_ports: Vec<_> = rig.lab.udns().map(Network::external_port).collect();
    // The row count is not fixed, because these routers also learn any other host that happens to
    // send a request.
    let (incident, full_text) = wait_until(TIMEOUT * 2, "the reported row count to match", || {
        let pace = Duration::from_millis(10);
        let announce = || rig.lab.send_from_outside(&announcements, pace).unwrap();
        let [incident] = provoke_incidents(&rig, [(key.clone(), text_after_count)], announce);
        let mut rows = rig.lab.all_mac_bindings().unwrap();
        rows.retain(|row| udn_ports.contains(&row.logical_port));
        let full_text = format!("MAC_Binding has {} {text_after_count}", rows.len());
        let count_matches = incident["what"].as_str().unwrap().starts_with(&full_text);
        if rows.len() >= udn_ports.len() * announcements.len() && count_matches {
            Ok((incident, full_text))
        } else {
            Err(format!("{full_text}: {incident}"))
        }
    })
    .unwrap();
    let description = incident["what"].as_str().unwrap();
    assert!(
        description.contains(&Network(5).gateway_router()),
        "{description}"
    );

    let doctor = String::from_utf8(rig.run(&["doctor"]).stdout).unwrap();
    assert_eq!(doctor.matches(&full_text).count(), 1, "{doctor}");
}
