//! Our flows need no renewal, and end with the steering lease.

use std::{thread, time::Duration};

use neighsteer::plan::FALLBACK_COOKIE;
use neighsteer_tests::{
    busy,
    lab::{BRIDGE, Daemon, Lab, Release, wait_until},
};
use nix::sys::signal::Signal;

use crate::{
    rig::{FLOWS, Rig, TIMEOUT, eventually},
    seen::{COOKIE_PREFIX, bridge_counter, watching_agent},
};

/// One IPv4 address has two flows.
const FLOWS_WITH_SERVICE: usize = FLOWS + 2;

fn start(release: Release) -> Rig {
    let rig = Rig::on(Lab::builder().release(release).start().unwrap());
    rig.lab
        .set_flows_with_service(&[[172, 18, 0, 50].into()])
        .unwrap();
    rig
}

#[test]
fn neither_steady_traffic_nor_first_contacts_make_ovs_vswitchd_revalidate() {
    busy::assert_few_revalidations(Lab::builder());
}

#[test]
fn seconds_after_a_crash_only_the_fallback_flows_are_left() {
    for release in Release::ALL {
        let rig = start(release);
        let mut agent = watching_agent(&rig);
        assert_eq!(rig.our_flows().len(), FLOWS_WITH_SERVICE);
        agent.kill().unwrap();
        let fallback = FALLBACK_COOKIE.to_string();
        wait_until(Duration::from_secs(10), "the end of the lease", || {
            let mut flows = rig.lab.flows(BRIDGE).unwrap();
            flows.retain(|flow| flow.starts_with(COOKIE_PREFIX) && !flow.contains(&fallback));
            flows.pop().map_or(Ok(()), Err)
        })
        .unwrap();
    }
}

/// All leases expire at once, which is the case that the spacer is for.
#[test]
fn after_a_stall_of_ovs_vswitchd_the_flows_come_back_and_do_not_count_as_removed() {
    let rig = start(Release::V1_3);
    let mut agent = watching_agent(&rig);
    rig.wait_for_lease(true);
    // The agent's leases must not be renewed before ovs-vswitchd has expired them.
    agent.signal(Signal::SIGSTOP).unwrap();
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGSTOP)
        .unwrap();

    // The length of the stall is the input.
    thread::sleep(Duration::from_secs(4));
    rig.lab
        .signal_daemon(Daemon::Vswitchd, Signal::SIGCONT)
        .unwrap();
    eventually("the end of the lease", || {
        rig.our_flows().pop().map_or(Ok(()), Err)
    });
    agent.signal(Signal::SIGCONT).unwrap();
    agent
        .wait_for_log("the steering lease has expired", TIMEOUT)
        .unwrap();
    eventually("our flows", || match rig.our_flows().len() {
        FLOWS_WITH_SERVICE => Ok(()),
        other => Err(other),
    });
    rig.wait_for_lease(true);
    assert_eq!(bridge_counter(&rig, "flows_lost"), 0);
}

#[test]
fn flows_that_have_ended_stay_away_while_only_the_main_loop_is_stalled() {
    let rig = start(Release::V1_3);
    let agent = watching_agent(&rig);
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
    let left = rig.our_flows();
    nix::sys::ptrace::detach(main_thread, None).unwrap();
    assert_eq!(left, [""; 0]);
    eventually("our flows", || match rig.our_flows().len() {
        FLOWS_WITH_SERVICE => Ok(()),
        other => Err(other),
    });
}
