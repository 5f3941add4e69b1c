//! Tests what happens when the bridge's MAC changes but the gateway routers keep the old one, as
//! can happen after a bond failover.

use neighsteer_tests::lab::BRIDGE_MAC;

use crate::{
    rig::{STEER, eventually, gateway_reply},
    support::{start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns},
};

const OTHER_MAC: &str = "02:42:ac:12:00:77";
const EXIT_OK: i32 = 0;
const EXIT_FINDINGS: i32 = 1;

#[test]
fn mac_mismatch_is_reported_and_steering_continues() {
    let rig = unmanaged_rig_with_udns(2);
    let _agent = start_event_driven_agent(&rig);
    let set_bridge_mac = |mac: &str| {
        let setting = format!("other_config:hwaddr=\"{mac}\"");
        rig.lab.vsctl(["set", "bridge", "br-ex", &setting]).unwrap();
    };
    let reports_mismatch = |command: &[&str], expected_exit_code: i32| {
        let output = rig.run(command);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(expected_exit_code), "{text}");
        text.contains(OTHER_MAC) && text.contains("restart ovnkube-node")
    };
    let doctor = [&["doctor"], &STEER[..]].concat();
    assert!(!reports_mismatch(&doctor, EXIT_OK));

    set_bridge_mac(OTHER_MAC);
    rig.wait_until_status("the mismatch to be reported", |status| {
        let Some(trouble) = status["groups"][0]["mac_trouble"].as_str() else {
            return false;
        };
        trouble.contains(OTHER_MAC) && status["settled"] == true
    });

    // A reply to the old MAC still reaches exactly one router.
    wait_for_steered_udns(&rig, &[1, 2]);
    let reply = gateway_reply();
    let trace = rig.lab.trace(&rig.lab.uplink(), &reply).unwrap();
    assert_eq!(trace.br_int_copies, 1, "{}", trace.raw);
    assert_eq!(trace.routers_that_learn, 1, "{}", trace.raw);
    assert_eq!(
        rig.status_command().output().unwrap().status.code(),
        Some(EXIT_FINDINGS)
    );
    assert!(reports_mismatch(&doctor, EXIT_FINDINGS));
    assert!(reports_mismatch(&["audit"], EXIT_FINDINGS));

    set_bridge_mac(&BRIDGE_MAC.to_string());
    // Each change of the MAC has removed the host's permanent neighbours.
    rig.lab.configure_bridge_interface().unwrap();
    rig.wait_until_status("the mismatch to clear", |status| {
        status["groups"][0]["mac_trouble"].is_null()
    });

    // `doctor` also lists the agent's open incident, which takes a moment to close.
    eventually("doctor to stop reporting the mismatch", || {
        if reports_mismatch(&doctor, EXIT_OK) {
            Err("the mismatch is still reported")
        } else {
            Ok(())
        }
    });
}
