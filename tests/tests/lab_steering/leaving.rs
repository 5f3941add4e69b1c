//! Tests that pausing, stopping, killing or cleaning up the agent leaves the node working as if the
//! agent had never run.
//!
//! A killed agent cannot clear its no-flood flags. Its *fallback flows* stay installed too, so that
//! the UDN routers still receive broadcasts.

use std::{net::IpAddr, time::Duration};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::steering::plan::{FALLBACK_COOKIE, OVERRIDE_COOKIE};
use neighsteer_tests::{
    frames::{arp_announcement, unsolicited_advertisement},
    lab::{AgentProcess, BRIDGE, Builder, Daemon, Family, Lab, Network, Release, wait_until},
    tools::run_checked,
};

use crate::{
    rig::{COOKIE, Rig, TIMEOUT, eventually, now_ms},
    support::{
        NO_LASTING_FLOWS_FLAG, start_event_driven_agent, start_event_driven_agent_with,
        wait_for_steered_udns,
    },
};

const UDNS: [Network; 2] = [Network(1), Network(2)];

fn start_rig(builder: Builder) -> Rig {
    Rig::from_lab(builder.udns(2).pods_on_networks([1, 2]).start().unwrap())
}

/// Asserts, for IPv4 and IPv6, that every UDN reaches a new neighbour on the first attempt and
/// picks up a MAC change from a single announcement. `last_event` is only used in failure messages.
pub fn assert_udns_work(rig: &Rig, last_event: &str) {
    const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);
    let lab = &rig.lab;
    lab.sync_datapath().unwrap();
    for family in Family::ALL {
        let connection_count = 2;
        let connections = lab
            .first_connections(&UDNS, family, connection_count)
            .unwrap();
        assert_eq!(connections.retried, [], "after {last_event}");
    }

    lab.clear_mac_bindings().unwrap();
    for neighbour_ip in ["172.18.7.7", "fd00:18::7:7"] {
        // Insert the source's row last, or a running agent would mirror it to the others first.
        for network in lab.udns().chain([Network::DEFAULT]) {
            lab.insert_mac_binding(network, neighbour_ip, "02:aa:00:00:00:01", now_ms())
                .unwrap();
        }
        lab.sync().unwrap();
        lab.sync_datapath().unwrap();
        let address = neighbour_ip.parse().unwrap();
        let frame = match address {
            IpAddr::V4(ip) => arp_announcement(NEW_MAC, ip),
            IpAddr::V6(ip) => unsolicited_advertisement(NEW_MAC, ip),
        };
        lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
        eventually(
            format_args!("the failover of {neighbour_ip} after {last_event}"),
            || {
                let rows = lab.mac_bindings(address).unwrap();
                let moved = rows.iter().filter(|row| row.mac == NEW_MAC.to_string());
                if moved.count() == lab.networks().count() {
                    Ok(())
                } else {
                    Err(format!("{rows:?}"))
                }
            },
        );
    }
}

fn has_cookie(rig: &Rig, cookie: &str) -> bool {
    let flows = rig.lab.flows(BRIDGE).unwrap();
    flows.iter().any(|flow| flow.contains(cookie))
}

/// Runs an agent with steering turned off until it has settled.
fn run_observer(rig: &Rig) {
    let mut observer = rig.agent(&[]);
    rig.wait_until_status("the observer to settle", |status| status["settled"] == true);
    observer.terminate(TIMEOUT).unwrap();
}

fn wait_for_flows_to_expire(rig: &Rig) {
    wait_until(2 * TIMEOUT, "our flows to expire", || {
        let has_flows = has_cookie(rig, COOKIE) || has_cookie(rig, &OVERRIDE_COOKIE.to_string());
        if has_flows {
            Err("some of our flows are still installed")
        } else {
            Ok(())
        }
    })
    .unwrap();
}

/// Ends steering by the given method.
fn shut_down(rig: &Rig, agent: &mut AgentProcess, method: &str) {
    match method {
        "pause" => {
            run_checked(&mut rig.query(&["pause"]));
        }
        "steer=false" => {
            assert!(agent.terminate(TIMEOUT).unwrap().success());
            run_observer(rig);
        }
        "cleanup" => {
            assert!(agent.terminate(TIMEOUT).unwrap().success());
            run_checked(&mut rig.command(&["cleanup"]));
        }
        "stop" => {
            assert!(agent.terminate(TIMEOUT).unwrap().success());
            wait_for_flows_to_expire(rig);
        }
        "kill" => {
            agent.kill().unwrap();
            wait_for_flows_to_expire(rig);
        }
        _ => panic!("unknown shutdown method: {method}"),
    }
}

fn check_shutdown_methods(builder: Builder) {
    let rig = start_rig(builder);
    let state = || {
        let state = rig.lab.bridge_state().unwrap();
        (state.flows, state.no_flood_ports)
    };
    let initial_state = state();

    for method in ["pause", "steer=false", "cleanup", "stop", "kill"] {
        // In the iteration after "pause", this also checks that `cleanup` cleared the paused state.
        let mut agent = rig.steering_agent();
        run_checked(&mut rig.command(&["audit"]));
        shut_down(&rig, &mut agent, method);
        if method == "kill" {
            // `doctor` must report fallback flows exactly when the killed agent left state behind.
            let printed = String::from_utf8(rig.run(&["doctor"]).stdout).unwrap();
            let reports_fallback = printed.contains("fallback flows");
            let left_state_behind = state() != initial_state;
            assert_eq!(reports_fallback, left_state_behind, "{printed}");
        } else {
            assert_eq!(state(), initial_state, "after {method}");
        }
        assert_udns_work(&rig, method);
        if method == "pause" {
            agent.terminate(TIMEOUT).unwrap();
        }
        run_checked(&mut rig.command(&["cleanup"]));
        assert_eq!(state(), initial_state, "after {method} and cleanup");
    }
}

#[test]
fn udns_keep_working_after_any_shutdown() {
    on_each_release_and_vlan(check_shutdown_methods);
}

/// Runs `test` on every OVN-Kubernetes release, and on two of them with a gateway VLAN.
pub fn on_each_release_and_vlan(test: fn(Builder)) {
    let untagged =
        Release::ALL.map(|release| (release.to_string(), Lab::builder().release(release)));
    let tagged = [Release::V1_1, Release::V1_3].map(|release| {
        (
            format!("{release} on a VLAN"),
            Lab::builder().release(release).vlan(100),
        )
    });
    // Run the labs in parallel, since they spend most of their time waiting for timeouts.
    std::thread::scope(|scope| {
        for (name, builder) in untagged.into_iter().chain(tagged) {
            let thread = std::thread::Builder::new().name(name);
            thread.spawn_scoped(scope, move || test(builder)).unwrap();
        }
    });
}

#[test]
fn no_flood_ownership_tracks_ovnkube_upgrade_and_rollback() {
    let mut rig = start_rig(Lab::builder().release(Release::V1_3));
    let _agent = start_event_driven_agent(&rig);

    // OVN-Kubernetes' master branch sets no-flood on both UDN ports itself. On v1.3, the flags
    // belong to the agent.
    for (release, ovnkube_flag_count) in [(Release::V1_4, 2), (Release::V1_3, 0)] {
        rig.lab.set_release(release).unwrap();
        eventually(
            "fallback flows to exist only if the agent owns the flags",
            || {
                let has_fallback = has_cookie(&rig, &FALLBACK_COOKIE.to_string());
                let agent_owns_flags = ovnkube_flag_count == 0;
                if has_fallback == agent_owns_flags {
                    Ok(())
                } else {
                    Err(format!("fallback flows exist on {release}: {has_fallback}"))
                }
            },
        );
        run_checked(&mut rig.query(&["pause"]));
        assert_eq!(
            rig.lab.no_flood_ports().unwrap().len(),
            ovnkube_flag_count,
            "{release}"
        );
        assert_udns_work(&rig, "pause");
        run_checked(&mut rig.query(&["resume"]));
        wait_for_steered_udns(&rig, &[1, 2]);
    }
}

/// Release 0.2.0 leaves no-flood flags that the state file does not record.
#[test]
fn unrecorded_flags_are_cleared_unless_only_observing() {
    let rig = start_rig(Lab::builder().release(Release::V1_3));
    let set_flags = || {
        for network in UDNS {
            rig.lab.set_no_flood(network, true).unwrap();
        }
    };
    let no_flood_count = || rig.lab.no_flood_ports().unwrap().len();

    // An observer and a dry run leave the flags alone, but `cleanup` clears them.
    set_flags();
    run_observer(&rig);
    run_checked(&mut rig.command(&["cleanup", "--dry-run"]));
    assert_eq!(no_flood_count(), 2);
    run_checked(&mut rig.command(&["cleanup"]));
    assert_eq!(no_flood_count(), 0);

    // Pausing a steering agent clears them too.
    set_flags();
    let _agent = start_event_driven_agent(&rig);
    run_checked(&mut rig.query(&["pause"]));
    assert_eq!(no_flood_count(), 0);
}

/// Lasting flows, unlike ordinary ones, survive ovnkube-node's `replace-flows`.
#[test]
fn no_flood_requires_lasting_flows_on_released_ovnkube() {
    let rig = start_rig(Lab::builder().release(Release::V1_3).run_manager(false));
    // Kill the agent so that its changes stay on the bridge.
    start_event_driven_agent(&rig).kill().unwrap();
    let _agent = start_event_driven_agent_with(&rig, &[NO_LASTING_FLOWS_FLAG]);
    let udns_with_no_flood = [];
    wait_for_steered_udns(&rig, &udns_with_no_flood);
    assert!(!has_cookie(&rig, &FALLBACK_COOKIE.to_string()));
    assert_udns_work(&rig, "starting with ordinary flows");
}

#[test]
fn cleanup_on_gateway_vlan_removes_only_our_fdb_entry() {
    let rig = Rig::from_lab(
        Lab::builder()
            .release(Release::V1_3)
            .vlan(100)
            .start()
            .unwrap(),
    );
    rig.lab.add_static_fdb_entry().unwrap();
    let static_entry_count = || {
        rig.lab
            .appctl(Daemon::Vswitchd, &["fdb/show", BRIDGE])
            .unwrap()
            .matches("static")
            .count()
    };
    // Kill the agent so that its changes stay on the bridge.
    start_event_driven_agent(&rig).kill().unwrap();
    assert_eq!(static_entry_count(), 2);
    run_checked(&mut rig.command(&["cleanup"]));
    assert_eq!(static_entry_count(), 1);
    assert!(rig.lab.has_static_fdb_entry().unwrap());
}
