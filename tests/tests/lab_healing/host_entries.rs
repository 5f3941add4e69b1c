//! Tests that the agent can tell a neighbour entry that the host uses from an idle one.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use neighsteer_datapath::netlink::watch_neighbours;
use neighsteer_tests::{
    failovers::{Client, INTERFACE, Machine, on_link},
    healing::OTHER_MAC,
    lab::Lab,
    rig::eventually,
};
use tokio::{runtime, sync::watch};

#[test]
fn entry_counts_as_used_only_if_the_host_sends_to_its_new_mac() {
    let lab = Lab::builder().udns(0).start().unwrap();
    let (idle, used) = (on_link(1, 1), on_link(1, 2));
    let all = [idle, used].concat();
    let machine = Machine::start(&lab, 1, &all);
    // An answer would make the machine resolve the host, which changes the host's entries.
    machine.set_hung(true);
    let host = lab.add_peer_node(2).unwrap();
    let set_entries = |mac, state: &str| {
        let command = |ip| format!("neigh replace {ip} lladdr {mac} dev {INTERFACE} nud {state}\n");
        let commands: String = all.iter().map(command).collect();
        host.namespace().ip(&commands).unwrap();
    };
    set_entries(OTHER_MAC, "reachable");
    let _client = Client::queries(host.namespace(), &used, Duration::from_millis(100));

    let (sender, entries) = watch::channel(BTreeMap::new());
    std::thread::scope(|scope| {
        // The watch ends when this closure drops the receiver.
        let entries = entries;
        scope.spawn(|| {
            host.namespace().enter(|| {
                let runtime = runtime::Builder::new_current_thread().enable_all().build();
                runtime
                    .unwrap()
                    .block_on(watch_neighbours(INTERFACE.into(), sender));
            })
        });
        let is_used = |ip: &IpAddr| entries.borrow().get(ip).map(|entry| entry.is_used);

        eventually("the first entries", || {
            all.iter()
                .find(|ip| is_used(ip) != Some(false))
                .map_or(Ok(()), Err)
        });
        // An announcement has this effect.
        set_entries(machine.mac(), "stale");
        eventually("the entries in use", || {
            used.iter()
                .find(|ip| is_used(ip) != Some(true))
                .map_or(Ok(()), Err)
        });
        assert_eq!(idle.each_ref().map(is_used), [Some(false); 2]);
    });
}
