//! The verdict of `audit`, against the number of networks at which Open vSwitch really stops a frame.

use neighsteer_tests::lab::{FlowSet, Lab, Release};

use crate::rig::{Rig, eventually};

/// The verdict's limit and room.
fn verdict(rig: &Rig) -> (String, u16) {
    let (audits, code) = rig.json_and_code(&["audit"]);
    assert_eq!(code, Some(1), "the bridge is not steered");
    let verdict = &audits[0]["verdict"];
    serde_json::from_value(serde_json::json!([verdict["limit"], verdict["room"]])).unwrap()
}

fn ends_with_verdict(rig: &Rig, words: &str) {
    eventually(words, || {
        let text = String::from_utf8(rig.run(&["audit"]).stdout).unwrap();
        let last = text.lines().last().unwrap_or_default();
        (last.starts_with("verdict: br-ex ") && last.contains(words))
            .then_some(())
            .ok_or(text)
    });
}

fn the_predicted_networks_fit_and_no_more(release: Release) {
    let node = |udns| {
        let builder = Lab::builder().release(release).manager(false).udns(udns);
        Rig::on(builder.start().unwrap())
    };
    let add_udn = |rig: &mut Rig, id| {
        rig.lab.add_udn(id).unwrap();
        rig.lab.set_flows(FlowSet::Legacy).unwrap();
    };
    let mut rig = node(0);
    let (limit, without_udns) = verdict(&rig);
    assert_eq!(limit, "below");
    add_udn(&mut rig, 1);
    let (_, room) = verdict(&rig);
    ends_with_verdict(&rig, &format!("has room for about {room} more networks"));
    let most = 1 + room;
    assert!(without_udns.abs_diff(most) <= 1, "{without_udns}, {most}");
    drop(rig);

    let mut rig = node(most);
    assert_eq!(verdict(&rig), ("near".to_owned(), 0));
    add_udn(&mut rig, most + 1);
    assert_eq!(verdict(&rig), ("over".to_owned(), 0));
    ends_with_verdict(&rig, "is over the limit");
    let _agent = rig.steering_agent();
    ends_with_verdict(&rig, "for any number of networks");
}

#[test]
fn the_predicted_room_is_right_if_flows_name_each_router() {
    the_predicted_networks_fit_and_no_more(Release::Master);
}

#[test]
fn the_predicted_room_is_right_if_flows_flood() {
    the_predicted_networks_fit_and_no_more(Release::V1_3);
}
