//! Tests for the liveness and readiness endpoints. An agent that is merely waiting for the node to
//! be set up must stay alive, so that Kubernetes does not restart it.

use std::{
    io::{ErrorKind, Write as _},
    net::TcpStream,
};

use neighsteer_tests::{lab::Daemon, monitoring::http_get};

use crate::rig::{Rig, STEER, TIMEOUT, eventually, wait_for_steering_and_mirroring};

const HTTP: &str = "127.0.0.1:9477";

fn wait_for_http_status(rig: &Rig, path: &str, code: &str) {
    wait_for_http_status_at(rig, HTTP, path, code);
}

pub fn wait_for_http_status_at(rig: &Rig, address: &str, path: &str, code: &str) {
    eventually(format_args!("{path} to return {code}"), || {
        let response = http_get(rig.lab.node_netns(), address, path).unwrap_or_default();
        if response.split(' ').nth(1) == Some(code) {
            Ok(())
        } else {
            Err(response)
        }
    });
}

#[test]
fn agent_is_live_but_not_ready_until_node_is_configured() {
    let rig = Rig::with_udns(1);
    let vsctl = |line: &str| drop(rig.lab.vsctl(line.split(' ')).unwrap());
    vsctl("set open . external_ids:system-id=\"\"");
    vsctl("set bridge br-ex external_ids:bridge-uplink=none");
    let mut agent = rig.agent(&[&STEER[..], &["--http", HTTP]].concat());
    agent.wait_for_log("for a chassis", TIMEOUT).unwrap();
    wait_for_http_status(&rig, "/healthz", "200");
    wait_for_http_status(&rig, "/readyz", "503");

    let chassis = rig.lab.chassis();
    let uplink = rig.lab.uplink();
    vsctl(&format!("set open . external_ids:system-id={chassis}"));
    agent
        .wait_for_log("until a bridge has an uplink", TIMEOUT)
        .unwrap();
    wait_for_http_status(&rig, "/status", "200");
    wait_for_http_status(&rig, "/readyz", "503");

    vsctl(&format!(
        "set bridge br-ex external_ids:bridge-uplink={uplink}"
    ));
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
    wait_for_http_status(&rig, "/readyz", "200");

    // The agent exits if the chassis changes, so that its service manager restarts it.
    vsctl("set open . external_ids:system-id=another");
    assert!(!agent.wait(TIMEOUT).unwrap().success());
    assert!(
        agent.log().contains("changed to another"),
        "{}",
        agent.log()
    );
}

#[test]
fn agent_waits_for_database_to_be_added_to_server() {
    let rig = Rig::with_udns(1);
    let server = |command: &[&str]| rig.lab.appctl(Daemon::Northbound, command).unwrap();
    server(&["ovsdb-server/remove-db", "OVN_Northbound"]);
    let mut agent = rig.agent(&STEER);
    agent.wait_for_log("for a database", TIMEOUT).unwrap();
    let file = rig.lab.directory().join("nb.db").display().to_string();
    server(&["ovsdb-server/add-db", &file]);
    wait_for_steering_and_mirroring(&rig, "172.18.7.7");
}

#[test]
fn idle_connections_do_not_block_probes() {
    let rig = Rig::with_udns(1);
    let _agent = rig.agent(&["--http", HTTP]);
    wait_for_http_status(&rig, "/readyz", "200");
    let connect = |_| {
        let mut stream = TcpStream::connect(HTTP).unwrap();
        stream.write_all(b"GET").unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    };

    let is_open = |stream: &TcpStream| {
        let peeked = stream.peek(&mut [0]);
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    };
    // The agent allows 128 open connections including the probe, so it should close the oldest 23
    // of these 150. Retry, because more may time out if the machine stalls.
    eventually(
        "a response, with only the oldest connections closed",
        || {
            let idle: Vec<TcpStream> = rig
                .lab
                .node_netns()
                .enter(|| (0..150).map(connect).collect())
                .unwrap();
            let response = http_get(rig.lab.node_netns(), HTTP, "/healthz").unwrap();
            assert!(response.contains("200 OK"), "{response}");
            let closed = idle.iter().position(is_open).unwrap_or(idle.len());
            let open = idle.iter().filter(|stream| is_open(stream)).count();
            if closed == 23 && open == 127 {
                Ok(())
            } else {
                Err(format!("{closed} closed, {open} open"))
            }
        },
    );
}
