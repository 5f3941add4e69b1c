//! Tests that the agent withdraws its flows and stops mirroring when another program starts
//! steering the bridge, and resumes once that program's flows are gone.

use crate::{
    rig::COOKIE,
    support::{
        bridge_counter, start_event_driven_agent, unmanaged_rig_with_udns, wait_for_steered_udns,
    },
};

#[test]
fn agent_stands_down_while_another_program_steers() {
    let rig = unmanaged_rig_with_udns(2);
    let agent = start_event_driven_agent(&rig);

    // Imitate ovnkube-node's own steering by copying one of our flows under its cookie.
    let ours = rig.our_flows();
    let steering_flow = ours
        .iter()
        .find(|flow| flow.contains("priority=52,arp"))
        .unwrap();
    let foreign_flow = steering_flow.replace(COOKIE, "0xdeff105");
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[&foreign_flow])
        .unwrap();
    rig.wait_for_bridge("standing down", |bridge| bridge["standing_down"] == true);
    assert_eq!(rig.our_flows(), Vec::<String>::new());
    assert_eq!(
        rig.lab.no_flood_ports().unwrap().len(),
        2,
        "the other program needs the flags too"
    );
    assert!(
        rig.lab.has_static_fdb_entry().unwrap(),
        "ovnkube-node only adds the FDB entry at startup"
    );
    let flows = rig.lab.flows("br-ex").unwrap();
    assert!(
        flows
            .iter()
            .any(|flow| flow.contains("priority=52") && flow.contains("0xdeff105")),
        "the foreign flow must stay: {flows:?}"
    );
    assert!(agent.log().contains("standing down"));

    rig.wait_until_status("mirroring to stop", |status| {
        status["mirror"] == serde_json::json!({})
    });
    let next_hop = "172.18.7.7".parse().unwrap();
    rig.make_source_learn_next_hop("172.18.7.7");
    assert_eq!(
        rig.lab.mac_bindings(next_hop).unwrap().len(),
        1,
        "only the source router should have a row"
    );

    // Deleting the foreign flow makes the agent steer and mirror again.
    let (foreign_match, _) = foreign_flow.split_once(" actions=").unwrap();
    let delete_filter = foreign_match.replace("cookie=0xdeff105,", "cookie=0xdeff105/-1,");
    rig.lab
        .ofctl_on("br-ex", &["--strict", "del-flows"], &[&delete_filter])
        .unwrap();
    wait_for_steered_udns(&rig, &[1, 2]);
    rig.wait_for_bindings_on_networks(next_hop, &[0, 1, 2]);
    assert_eq!(
        bridge_counter(&rig, "flows_lost"),
        0,
        "withdrawn flows must not count as lost"
    );
}
