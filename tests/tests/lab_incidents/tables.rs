//! The routers' `MAC_Binding` rows: stale ones that do no harm, and too many.

use std::{net::Ipv4Addr, time::Duration};

use neighsteer_tests::{
    frames::{Mac, arp_announcement},
    lab::{FlowSet, Lab, Network, wait_until},
};

use crate::{
    MAC_A, MAC_B, SHARED, arping,
    faults::{provoke, send, wait_for_reading},
    rig::{LONG_GRACE, LockHolder, Rig, TIMEOUT},
};

#[test]
fn stale_rows_that_a_redirect_covers_raise_no_incident() {
    let rig = Rig::start(2, &[]);
    let _agent = rig.steering_agent_with(&["--steer", LONG_GRACE]);
    arping(&rig, MAC_A, SHARED, 1).wait();
    crate::give_followers_rows(&rig);
    // Another agent has the lock, so the followers keep the old MAC.
    let _holder = LockHolder::start(&rig, "steal");
    rig.wait_until_status("the loss of the mirror lock", |status| {
        status["mirror_lock"] != "held"
    });
    send(&rig, &[arp_announcement(MAC_B, SHARED)]);
    rig.wait_for_status("a redirect", |status| {
        status["redirects"]["br-ex"]["active"].get(0).map(drop)
    });

    // Readings are 2 s apart, and routers have 5 s to learn a MAC.
    for number in 1..=6 {
        wait_for_reading(&rig, number);
    }

    let (listed, _) = rig.query_json(&["neighbors", &SHARED.to_string()]);
    assert_eq!(listed[0]["others"], 2, "{listed}");

    let (report, code) = rig.query_json(&["incidents"]);
    assert_eq!(code, Some(0), "{report}");
}

#[test]
fn routers_that_learn_every_host_that_announces_itself_are_named_with_their_rows_and_the_option() {
    // OVN's meter would spread the rows over minutes.
    let rig = Rig::build(Lab::builder().meter(false), 5, &[]);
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
    let words = "rows for 5 gateway routers with always_learn_from_arp_request=true";
    let udn_ports: Vec<_> = rig.lab.udns().map(Network::external_port).collect();
    // These routers also learn any other host that sends a request in the meantime.
    let (incident, words) = wait_until(TIMEOUT * 2, "the number of the table's rows", || {
        let pace = Duration::from_millis(10);
        let announce = || rig.lab.send_from_outside(&announcements, pace).unwrap();
        let [incident] = provoke(&rig, [(key.clone(), words)], announce);
        let mut rows = rig.lab.all_mac_bindings().unwrap();
        rows.retain(|row| udn_ports.contains(&row.logical_port));
        let words = format!("MAC_Binding has {} {words}", rows.len());
        let is_counted = incident["what"].as_str().unwrap().starts_with(&words);
        if rows.len() >= 1_250 && is_counted {
            Ok((incident, words))
        } else {
            Err(format!("{words}: {incident}"))
        }
    })
    .unwrap();
    let what = incident["what"].as_str().unwrap();
    assert!(what.contains(&Network(5).gateway_router()), "{what}");

    let doctor = String::from_utf8(rig.run(&["doctor"]).stdout).unwrap();
    assert_eq!(doctor.matches(&words).count(), 1, "{doctor}");
}
