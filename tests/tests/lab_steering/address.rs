//! A bridge that gets another address while its gateway routers keep theirs, as by a bond's failover.

use neighsteer_tests::lab::BRIDGE_MAC;

use crate::{
    rig::{STEER, eventually, gateway_reply},
    seen::{bare_rig, wait_complete, watching_agent},
};

const OTHER: &str = "02:42:ac:12:00:77";

#[test]
fn frames_for_the_routers_are_steered_on_and_status_doctor_and_audit_say_what_is_wrong() {
    let rig = bare_rig(2);
    let _agent = watching_agent(&rig);
    let address = |mac: &str| {
        let setting = format!("other_config:hwaddr=\"{mac}\"");
        rig.lab.vsctl(["set", "bridge", "br-ex", &setting]).unwrap();
    };
    let says = |command: &[&str], code: i32| {
        let output = rig.run(command);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(code), "{text}");
        text.contains(OTHER) && text.contains("restart ovnkube-node")
    };
    let doctor = [&["doctor"], &STEER[..]].concat();
    assert!(!says(&doctor, 0));
    address(OTHER);
    rig.wait_for_status("the other address", |status| {
        let trouble = status["groups"][0]["mac_trouble"].as_str()?;
        if trouble.contains(OTHER) && status["settled"] == true {
            Some(())
        } else {
            None
        }
    });
    wait_complete(&rig, 1, &[1, 2]);
    let reply = gateway_reply();
    let trace = rig.lab.trace(&rig.lab.uplink(), &reply).unwrap();
    assert_eq!((trace.entered, trace.learned), (1, 1), "{}", trace.raw);
    assert_eq!(
        rig.status_command().output().unwrap().status.code(),
        Some(1)
    );
    assert!(says(&doctor, 1));
    assert!(says(&["audit"], 1));

    address(&BRIDGE_MAC.to_string());
    rig.wait_for_status("the routers' address", |status| {
        if status["groups"][0]["mac_trouble"].is_null() {
            Some(())
        } else {
            None
        }
    });
    // `doctor` repeats the agent's incident, which ends a moment after its cause.
    eventually("a doctor without the other address", || {
        if !says(&doctor, 0) {
            Ok(())
        } else {
            Err(OTHER)
        }
    });
}
