//! Tests that routers receive ARP/NDP directly again within seconds of the agent stopping, crashing
//! or hanging.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{
        BROADCAST, arp::Arp, arp_announcement, arp_reply, broadcast_arp_request,
        neighbor_advertisement, unsolicited_advertisement,
    },
    lab::{
        AgentProcess, BRIDGE, BRIDGE_MAC, Builder, Daemon, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC,
        Lab, NODE_IPV4, NODE_IPV6, Network, Release,
    },
};
use nix::sys::signal::Signal;

use crate::{
    leaving::on_each_release_and_vlan,
    rig::{Rig, STEER, TIMEOUT, eventually, gateway_reply, now_ms},
    support::{COOKIE_PREFIX, bridge_counter, start_event_driven_agent},
};

const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);
const SERVICE_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 50);

/// Returns one announcement of each kind, each for a different address.
fn announcements() -> [(IpAddr, Vec<u8>); 6] {
    // Each address is named after the kind of frame that announces it.
    let request_ip = Ipv4Addr::new(172, 18, 7, 1);
    let reply_ip = Ipv4Addr::new(172, 18, 7, 2);
    let unicast_reply_ip = Ipv4Addr::new(172, 18, 7, 3);
    let multicast_na_ip = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, 1);
    let unicast_na_ip = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 7, 2);
    let broadcast_reply = Arp::reply(NEW_MAC, reply_ip, BROADCAST, reply_ip).frame(BROADCAST);
    [
        (request_ip.into(), arp_announcement(NEW_MAC, request_ip)),
        (SERVICE_IP.into(), arp_announcement(NEW_MAC, SERVICE_IP)),
        (reply_ip.into(), broadcast_reply.to_bytes()),
        (
            unicast_reply_ip.into(),
            arp_reply(NEW_MAC, unicast_reply_ip, BRIDGE_MAC, NODE_IPV4),
        ),
        (
            multicast_na_ip.into(),
            unsolicited_advertisement(NEW_MAC, multicast_na_ip),
        ),
        (
            unicast_na_ip.into(),
            neighbor_advertisement(NEW_MAC, unicast_na_ip, BRIDGE_MAC, NODE_IPV6),
        ),
    ]
}

/// Resets every router to the old MAC for each announced address.
fn reset_rows(lab: &Lab) {
    lab.clear_mac_bindings().unwrap();
    for (ip, _) in announcements() {
        for network in lab.networks() {
            lab.insert_mac_binding(network, &ip.to_string(), "02:aa:00:00:00:01", now_ms())
                .unwrap();
        }
    }
    lab.sync().unwrap();
}

/// Returns the router ports that have learnt the new MAC for `ip`.
fn updated_ports(lab: &Lab, ip: IpAddr) -> BTreeSet<String> {
    lab.mac_bindings(ip)
        .unwrap()
        .into_iter()
        .filter(|row| row.mac == NEW_MAC.to_string())
        .map(|row| row.logical_port)
        .collect()
}

/// Sends the announcements and waits until every router has the new MAC. The service address is not
/// checked.
fn fail_over(lab: &Lab, when: &str) {
    lab.sync_datapath().unwrap();
    let frames = announcements().map(|(_, frame)| frame);
    lab.send_from_outside(&frames, Duration::from_millis(200))
        .unwrap();
    for (ip, _) in announcements()
        .into_iter()
        .filter(|(ip, _)| *ip != SERVICE_IP)
    {
        eventually(format_args!("the failover of {ip} {when}"), || {
            let updated_ports = updated_ports(lab, ip);
            if updated_ports.len() == lab.networks().count() {
                Ok(())
            } else {
                Err(format!("{updated_ports:?}"))
            }
        });
    }
}

fn fail_over_after_each_signal(builder: Builder) {
    let rig = Rig::from_lab(builder.udns(2).start().unwrap());
    let lab = &rig.lab;
    lab.set_flows_with_service(&[SERVICE_IP.into()]).unwrap();
    // Take a baseline: even without the agent, ovnkube-node's service flow stops the announcement
    // from reaching some routers.
    reset_rows(lab);
    fail_over(lab, "without an agent");
    let without_agent = updated_ports(lab, SERVICE_IP.into());

    for (signal, recovery_seconds) in [
        (Signal::SIGTERM, 1),
        (Signal::SIGKILL, 5),
        (Signal::SIGSTOP, 5),
    ] {
        reset_rows(lab);
        let mut agent = start_event_driven_agent(&rig);
        agent.signal(signal).unwrap();
        if signal != Signal::SIGSTOP {
            agent.wait(TIMEOUT).unwrap();
        }
        // The node must be able to handle a failover after this fixed delay.
        thread::sleep(Duration::from_secs(recovery_seconds));
        fail_over(lab, &format!("after {signal}"));
        eventually(
            format_args!("the service's failover after {signal}"),
            || {
                let updated_ports = updated_ports(lab, SERVICE_IP.into());
                if updated_ports.is_superset(&without_agent) {
                    Ok(())
                } else {
                    Err(format!("{updated_ports:?} instead of {without_agent:?}"))
                }
            },
        );
        if signal == Signal::SIGSTOP {
            agent.signal(Signal::SIGCONT).unwrap();
            agent
                .wait_for_log("the agent has stalled", TIMEOUT)
                .unwrap();
        }
    }
}

#[test]
fn failover_works_soon_after_stop_crash_or_stall() {
    on_each_release_and_vlan(fail_over_after_each_signal);
}

#[test]
fn stop_restores_original_fan_out() {
    for release in Release::ALL {
        let rig = Rig::from_lab(Lab::builder().release(release).start().unwrap());
        let copies = |frame: &Vec<u8>| {
            rig.lab
                .trace(&rig.lab.uplink(), frame)
                .unwrap()
                .br_int_copies
        };
        let frames = [
            arp_announcement(NEW_MAC, GATEWAY_IPV4),
            gateway_reply(),
            broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4),
        ];
        let before = frames.each_ref().map(copies);
        let [announcement_copies, ..] = before;
        assert!(
            announcement_copies >= rig.lab.networks().count(),
            "{release}"
        );
        start_event_driven_agent(&rig).terminate(TIMEOUT).unwrap();
        assert_eq!(frames.each_ref().map(copies), before, "{release}");
    }
}

#[test]
fn reload_keeps_no_flood_flags() {
    let rig = Rig::from_lab(Lab::builder().release(Release::V1_3).start().unwrap());
    let agent = start_event_driven_agent(&rig);
    assert_ne!(bridge_counter(&rig, "flags_changed"), 0);
    // A reload restarts the agent, which resets its counters.
    agent.signal(Signal::SIGHUP).unwrap();
    rig.wait_for_bridge("the agent to restart without changing flags", |bridge| {
        bridge["converged"] == true && bridge["flags_changed"] == 0
    });
}

#[test]
fn stop_during_startup_removes_leftover_flags_and_flows() {
    let rig = Rig::from_lab(Lab::builder().release(Release::V1_3).start().unwrap());
    let lab = &rig.lab;
    start_event_driven_agent(&rig).kill().unwrap();
    assert!(!lab.no_flood_ports().unwrap().is_empty());

    // Freeze the database so that the next agent is still starting when it gets SIGTERM.
    lab.signal_daemon(Daemon::Southbound, Signal::SIGSTOP)
        .unwrap();
    let mut agent = rig.agent(&STEER);
    eventually(
        "the agent to report that it is waiting for a database",
        || {
            let printed = rig.status_command().output().unwrap().stderr;
            let printed = String::from_utf8(printed).unwrap();
            if printed.contains("waiting for a database") {
                Ok(())
            } else {
                Err(printed)
            }
        },
    );
    agent.signal(Signal::SIGTERM).unwrap();
    agent.wait_for_log("finishing startup", TIMEOUT).unwrap();
    lab.signal_daemon(Daemon::Southbound, Signal::SIGCONT)
        .unwrap();
    assert!(agent.wait(TIMEOUT).unwrap().success());

    assert_eq!(
        lab.no_flood_ports().unwrap(),
        Vec::<String>::new(),
        "{}",
        agent.log()
    );
    let mut permanent_flows = lab.flows(BRIDGE).unwrap();
    permanent_flows.retain(|flow| flow.starts_with(COOKIE_PREFIX) && !flow.contains("_timeout="));
    assert_eq!(permanent_flows, Vec::<String>::new());
}

/// Restarts the agent after a clean shutdown and again after a crash, and asserts that no pings are
/// lost along the way.
pub fn restart_during_stream(rig: &Rig, agent: &mut AgentProcess, network: Network) {
    let rounds = AtomicU32::new(0);
    let wait_for_more_pings = || {
        let wanted = rounds.load(Ordering::Relaxed) + 20;
        eventually("more pings", || {
            if rounds.load(Ordering::Relaxed) >= wanted {
                Ok(())
            } else {
                Err("too few packets")
            }
        });
    };
    thread::scope(|scope| {
        let restarts = scope.spawn(|| {
            for signal in [Signal::SIGTERM, Signal::SIGKILL] {
                wait_for_more_pings();
                agent.signal(signal).unwrap();
                agent.wait(TIMEOUT).unwrap();
                wait_for_more_pings();
                *agent = rig.steering_agent();
            }
            wait_for_more_pings();
        });
        while !restarts.is_finished() {
            rig.ping(network, GATEWAY_IPV4.into());
            rig.ping(network, GATEWAY_IPV6.into());
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    });
}
