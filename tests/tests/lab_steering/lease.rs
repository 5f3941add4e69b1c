//! Tests the steering lease. The agent's flows never need to be refreshed individually, and are
//! removed when the lease expires.
//!
//! The lease is a single flow with a short timeout, which the agent keeps renewing. Fallback flows
//! outlive it, and deliver ARP/NDP to the ports that the agent had set to no-flood.

use std::{thread, time::Duration};

use neighsteer_ovn::steering::plan::FALLBACK_COOKIE;
use neighsteer_tests::{
    busy,
    lab::{BRIDGE, Daemon, Lab, Release, wait_until},
};
use nix::sys::signal::Signal;

use crate::{
    rig::{FLOW_COUNT, Rig, TIMEOUT, eventually},
    support::{COOKIE_PREFIX, bridge_counter, start_event_driven_agent},
};

/// Each IPv4 service address adds two flows.
const FLOWS_WITH_SERVICE: usize = FLOW_COUNT + 2;

fn start_rig(release: Release) -> Rig {
    let rig = Rig::from_lab(Lab::builder().release(release).start().unwrap());
    rig.lab
        .set_flows_with_service(&[[172, 18, 0, 50].into()])
        .unwrap();
    rig
}

#[test]
fn steady_traffic_and_new_neighbours_cause_few_revalidations() {
    busy::assert_few_revalidations(Lab::builder());
}

#[test]
fn only_fallback_flows_remain_after_crash() {
    for release in Release::ALL {
        let rig = start_rig(release);
        let mut agent = start_event_driven_agent(&rig);
        assert_eq!(rig.our_flows().len(), FLOWS_WITH_SERVICE);
        agent.kill().unwrap();
        let fallback = FALLBACK_COOKIE.to_string();
        wait_until(Duration::from_secs(10), "the lease to expire", || {
            let mut flows = rig.lab.flows(BRIDGE).unwrap();
            flows.retain(|flow| flow.starts_with(COOKIE_PREFIX) && !flow.contains(&fallback));
            match flows.pop() {
                Some(flow) => Err(flow),
                None => Ok(()),
            }
        })
        .unwrap();
    }
}

/// A stall makes all leases expire at once. ovs-vswitchd has a fault when several flows expire
/// together, which the agent avoids by renewing a second flow, the spacer, with the lease.
#[test]
fn flows_return_after_vswitchd_stall_and_are_not_counted_as_lost() {
    let rig = start_rig(Release::V1_3);
    let mut agent = start_event_driven_agent(&rig);
    rig.wait_for_lease();
    // Freeze the agent too, so that it cannot renew its leases before ovs-vswitchd expires them.
    agent.signal(Signal::SIGSTOP).unwrap();
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGSTOP)
        .unwrap();

    // Stall for longer than the lease.
    thread::sleep(Duration::from_secs(4));
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGCONT)
        .unwrap();
    eventually("the lease to expire", || match rig.our_flows().pop() {
        Some(flow) => Err(flow),
        None => Ok(()),
    });
    agent.signal(Signal::SIGCONT).unwrap();
    agent
        .wait_for_log("the steering lease has expired", TIMEOUT)
        .unwrap();
    eventually("our flows to be restored", || match rig.our_flows().len() {
        FLOWS_WITH_SERVICE => Ok(()),
        other => Err(other),
    });
    rig.wait_for_lease();
    assert_eq!(bridge_counter(&rig, "flows_lost"), 0);
}

#[test]
fn expired_flows_are_not_restored_while_main_loop_is_stalled() {
    let rig = start_rig(Release::V1_3);
    let agent = start_event_driven_agent(&rig);
    // SIGSTOP would freeze every thread. ptrace stops only the main one, so the steering thread
    // keeps running.
    let main_thread = nix::unistd::Pid::from_raw(agent.pid().cast_signed());
    nix::sys::ptrace::seize(main_thread, nix::sys::ptrace::Options::empty()).unwrap();
    nix::sys::ptrace::interrupt(main_thread).unwrap();
    nix::sys::wait::waitpid(main_thread, None).unwrap();
    eventually("the steering thread to see the expiry", || {
        if agent.log().contains("the steering lease has expired") {
            Ok(())
        } else {
            Err("not yet")
        }
    });
    rig.lab.sync_datapath().unwrap();
    let remaining = rig.our_flows();
    nix::sys::ptrace::detach(main_thread, None).unwrap();
    assert_eq!(remaining, Vec::<String>::new());
    eventually("our flows to be restored", || match rig.our_flows().len() {
        FLOWS_WITH_SERVICE => Ok(()),
        other => Err(other),
    });
}
