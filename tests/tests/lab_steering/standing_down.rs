//! Another program steers the bridge.

use crate::{
    rig::{COOKIE, bridge},
    seen::{bare_rig, number, wait_complete, watching_agent},
};

#[test]
fn nothing_of_ours_stays_while_others_steer_and_all_comes_back_when_they_stop() {
    let rig = bare_rig(2);
    let agent = watching_agent(&rig);
    let ours = rig.our_flows();
    let steered = ours
        .iter()
        .find(|flow| flow.contains("priority=52,arp"))
        .unwrap();
    let theirs = steered.replace(COOKIE, "0xdeff105");
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[&theirs])
        .unwrap();
    rig.wait_for_status("standing down", |status| {
        if bridge(status, "br-ex")?["standing_down"] == true {
            Some(())
        } else {
            None
        }
    });
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert_eq!(
        rig.lab.no_flood_ports().unwrap().len(),
        2,
        "flags that they want too stay"
    );
    assert!(
        rig.lab.has_static_fdb_entry().unwrap(),
        "ovnkube-node adds it at its start only"
    );
    let there = rig.lab.flows("br-ex").unwrap();
    assert!(
        there
            .iter()
            .any(|flow| flow.contains("priority=52") && flow.contains("0xdeff105")),
        "theirs is left: {there:?}"
    );
    assert!(agent.log().contains("standing down"));
    rig.wait_for_status("no mirror", |status| {
        if status["mirror"] == serde_json::json!({}) {
            Some(())
        } else {
            None
        }
    });
    let seven = "172.18.7.7".parse().unwrap();
    rig.source_learns_next_hop("172.18.7.7");
    assert_eq!(rig.lab.mac_bindings(seven).unwrap().len(), 1);

    let (theirs, _) = theirs.split_once(" actions=").unwrap();
    let theirs = theirs.replace("cookie=0xdeff105,", "cookie=0xdeff105/-1,");
    rig.lab
        .ofctl_on("br-ex", &["--strict", "del-flows"], &[&theirs])
        .unwrap();
    wait_complete(&rig, 1, &[1, 2]);
    rig.wait_for_bindings(seven, &[0, 1, 2]);
    assert_eq!(number(&rig, "flows_lost"), 0, "it was us who took ours off");
}
