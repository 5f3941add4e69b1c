//! Tests what happens when the bridge's MAC changes but the gateway routers keep the old one, as
//! can happen after a bond failover.

use neighsteer_tests::lab::BRIDGE_MAC;

use crate::{
    rig::{STEER, eventually, gateway_reply},
    seen::{bare_rig, wait_complete, watching_agent},
};

const OTHER_MAC: &str = "02:42:ac:12:00:77";

#[test]
fn mac_mismatch_is_reported_and_steering_continues() {
    let rig = bare_rig(2);
    let _agent = watching_agent(&rig);
    let set_bridge_mac = |mac: &str| {
        let setting = format!("other_config:hwaddr=\"{mac}\"");
        rig.lab.vsctl(["set", "bridge", "br-ex", &setting]).unwrap();
    };
    let reports_mismatch = |command: &[&str], code: i32| {
        let output = rig.run(command);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(code), "{text}");
        text.contains(OTHER_MAC) && text.contains("restart ovnkube-node")
    };
    let doctor = [&["doctor"], &STEER[..]].concat();
    assert!(!reports_mismatch(&doctor, 0));

    set_bridge_mac(OTHER_MAC);
    rig.wait_until_status("the mismatch to be reported", |status| {
        let Some(trouble) = status["groups"][0]["mac_trouble"].as_str() else {
            return false;
        };
        trouble.contains(OTHER_MAC) && status["settled"] == true
    });
    wait_complete(&rig, 1, &[1, 2]);
    let reply = gateway_reply();
    let trace = rig.lab.trace(&rig.lab.uplink(), &reply).unwrap();
    assert_eq!((trace.entered, trace.learned), (1, 1), "{}", trace.raw);
    assert_eq!(
        rig.status_command().output().unwrap().status.code(),
        Some(1)
    );
    assert!(reports_mismatch(&doctor, 1));
    assert!(reports_mismatch(&["audit"], 1));

    set_bridge_mac(&BRIDGE_MAC.to_string());
    rig.wait_until_status("the mismatch to clear", |status| {
        status["groups"][0]["mac_trouble"].is_null()
    });

    // `doctor` also lists the agent's open incident, which takes a moment to close.
    eventually("doctor to stop reporting the mismatch", || {
        if !reports_mismatch(&doctor, 0) {
            Ok(())
        } else {
            Err(OTHER_MAC)
        }
    });
}
