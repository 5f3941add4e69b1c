//! Tests changing the gateway VLAN at run time. The agent must replace its flows and the eBPF
//! program's policy without missing any frames.

use std::{thread, time::Duration};

use neighsteer_tests::{
    frames::{arp::Arp, ethernet::Tag},
    lab::{AgentProcess, BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_MAC, NODE_IPV4, wait_until},
};

use crate::{
    rig::{Rig, TIMEOUT, eventually, packets},
    support::{
        STEERING_FLOWS_PER_PORT, bridge_counter, start_event_driven_agent, unmanaged_rig_with_udns,
    },
};

const VLAN: u16 = 117;
/// The eBPF program's possible decisions for a unicast ARP reply.
const DECISIONS: [&str; 4] = ["steer-arp", "normal", "undecided", "flood"];

fn reply(tag: Option<Tag>) -> Vec<u8> {
    let arp = Arp::reply(GATEWAY_MAC, GATEWAY_IPV4, BRIDGE_MAC, NODE_IPV4);
    let mut frame = arp.frame(BRIDGE_MAC);
    if let Some(tag) = tag {
        frame = frame.tagged(tag);
    }
    frame.to_bytes()
}

/// Waits until every unicast steering flow matches on `vlan`, or ignores the VLAN if it is `None`.
/// The agent must also have `flow_count` flows in total.
fn wait_for_vlan(rig: &Rig, flow_count: usize, vlan: Option<u16>) {
    eventually(format_args!("our flows to match VLAN {vlan:?}"), || {
        let ours = rig.our_flows();
        let wanted = vlan.map(|vlan| format!("dl_vlan={vlan}"));
        let steering: Vec<_> = ours
            .iter()
            .filter(|flow| flow.contains("priority=52"))
            .collect();
        let matches_vlan = |flow: &&String| match &wanted {
            Some(vlan) => flow.contains(vlan),
            None => !flow.contains("dl_vlan"),
        };
        if ours.len() == flow_count
            && steering.len() == STEERING_FLOWS_PER_PORT
            && steering.iter().all(matches_vlan)
        {
            return Ok(());
        }
        Err(format!("{ours:?}"))
    });
}

/// Returns how many times the eBPF program has been attached to the uplink.
fn attach_count(agent: &AgentProcess) -> usize {
    agent.log().matches("datapath attached").count()
}

/// Sends one ARP reply and returns the decision whose counter increased.
fn send_reply_and_read_decision(rig: &Rig, tag: Option<Tag>) -> &'static str {
    let counters = || DECISIONS.map(|decision| packets(rig, "arp-reply", decision));
    let before = counters();
    rig.lab
        .send_from_outside(&[reply(tag)], Duration::ZERO)
        .unwrap();
    let decision_index = wait_until(TIMEOUT, "the frame to be counted", || {
        let after = counters();
        (0..DECISIONS.len())
            .find(|index| after[*index] > before[*index])
            .ok_or_else(|| format!("{after:?}"))
    });
    DECISIONS[decision_index.unwrap()]
}

#[test]
fn gateway_vlan_change_swaps_flows_and_policy() {
    let rig = unmanaged_rig_with_udns(2);
    let agent = start_event_driven_agent(&rig);
    let flow_count = usize::try_from(bridge_counter(&rig, "flows")).unwrap();
    for vlan in [Some(VLAN), Some(VLAN + 1), None] {
        let attach_count_before = attach_count(&agent);
        rig.lab.set_gateway_vlan(vlan).unwrap();
        wait_for_vlan(&rig, flow_count, vlan);
        eventually("the program to be replaced", || {
            if attach_count(&agent) > attach_count_before {
                Ok(())
            } else {
                Err(agent.log())
            }
        });
        assert_eq!(
            send_reply_and_read_decision(&rig, vlan.map(Tag::customer)),
            "steer-arp"
        );
        // Without a gateway VLAN the flows match frames of any VLAN.
        let other_tags = [None, Some(Tag::customer(VLAN + 2))];
        let expected = if vlan.is_some() {
            "normal"
        } else {
            "steer-arp"
        };
        assert_eq!(
            other_tags.map(|tag| send_reply_and_read_decision(&rig, tag)),
            [expected; 2]
        );
    }
    let log = agent.log();
    assert!(!log.contains("not attached"), "{log}");
}

#[test]
fn every_frame_is_counted_during_policy_swap() {
    const FRAMES: u64 = 4000;
    let rig = unmanaged_rig_with_udns(1);
    let agent = start_event_driven_agent(&rig);
    let flow_count = usize::try_from(bridge_counter(&rig, "flows")).unwrap();
    let total_replies = || {
        let counters = DECISIONS.map(|decision| packets(&rig, "arp-reply", decision));
        counters.iter().sum::<u64>()
    };
    let before = total_replies();
    let swap_count = thread::scope(|scope| {
        let rig = &rig;
        let sender = scope.spawn(move || {
            let frames = vec![reply(None); usize::try_from(FRAMES).unwrap()];
            rig.lab.send_from_outside(&frames, Duration::from_millis(1))
        });
        let initial_attach_count = attach_count(&agent);
        let mut vlan = VLAN;
        while !sender.is_finished() {
            let attach_count_before = attach_count(&agent);
            rig.lab.set_gateway_vlan(Some(vlan)).unwrap();
            vlan += 1;
            eventually("the policy to be replaced", || {
                let count = attach_count(&agent);
                if count > attach_count_before {
                    Ok(())
                } else {
                    Err(count)
                }
            });
        }
        sender.join().unwrap().unwrap();
        attach_count(&agent) - initial_attach_count
    });
    println!("the policy was swapped {swap_count} times during {FRAMES} frames");
    assert!(
        swap_count >= 2,
        "the policy was swapped only {swap_count} times"
    );

    eventually("every frame to be counted", || {
        match total_replies() - before {
            FRAMES => Ok(()),
            other => Err(other),
        }
    });
    rig.lab.set_gateway_vlan(None).unwrap();
    wait_for_vlan(&rig, flow_count, None);
}
