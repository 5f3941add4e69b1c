//! Builds a node's topology from real OVN databases, and applies a plan to its bridge.

use std::time::Duration;

use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::{
    model::{
        rows::{
            Rows,
            monitored::{Database, Table, monitored},
        },
        topology::{BridgeGroup, Incumbents, Topology, build},
    },
    steering::plan::{Gates, Install, diff, plan, port_changes},
};
use neighsteer_ovsdb::{remote::Remote, snapshot::Snapshot};
use neighsteer_tests::{
    frames::broadcast_arp_request,
    lab::{
        BRIDGE, BRIDGE_MAC, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6, Network,
    },
    rig::gateway_reply,
};

const TIMEOUT: Duration = Duration::from_secs(10);

async fn fetch_rows(lab: &Lab) -> Rows {
    let mut rows = Rows::default();
    for (database, remote) in [
        (Database::OpenVSwitch, lab.ovs_remote()),
        (Database::Northbound, lab.northbound_remote()),
        (Database::Southbound, lab.southbound_remote()),
    ] {
        let request = monitored(database, &lab.chassis());
        let remotes = Remote::parse_list(&remote).unwrap();
        let snapshot = Snapshot::fetch(&remotes, database.name(), request, TIMEOUT)
            .await
            .unwrap();
        let is_monitored =
            |table: &Table| table.database() == database && *table != Table::DatapathBinding;
        for table in Table::ALL.into_iter().filter(is_monitored) {
            for (uuid, row) in snapshot.rows(table.name()) {
                rows.apply(table, uuid, Some(row));
            }
        }
    }
    rows
}

async fn read_topology(lab: &Lab) -> Topology {
    // No incumbents: there is no earlier choice of source router to keep.
    build(&fetch_rows(lab).await, &Incumbents::new())
}

/// Returns the source router's name and the followers' sorted names.
fn router_names(group: &BridgeGroup) -> (String, Vec<String>) {
    let mut followers: Vec<String> = group
        .followers
        .iter()
        .map(|router| router.name.to_string())
        .collect();
    followers.sort();
    (group.source.name.to_string(), followers)
}

#[tokio::test]
async fn bridge_group_tracks_added_networks() {
    let mut lab = Lab::builder().udns(3).start().unwrap();
    let topology = read_topology(&lab).await;
    assert_eq!(topology.skipped, []);
    let group = topology.group(BRIDGE).unwrap();
    let expected_names = |networks: &[u16]| {
        let routers = networks.iter().map(|id| Network(*id).gateway_router());
        (
            Network::DEFAULT.gateway_router(),
            routers.collect::<Vec<_>>(),
        )
    };
    assert_eq!(router_names(group), expected_names(&[1, 2, 3]));
    assert_eq!(group.bridge_mac, BRIDGE_MAC);
    assert_eq!(*group.uplink.name, *lab.uplink());
    assert_eq!(group.node_addresses.len(), 2, "{:?}", group.node_addresses);
    assert!(group.node_addresses.contains(&NODE_IPV4.into()));
    assert!(group.node_addresses.contains(&NODE_IPV6.into()));

    let ports = lab.openflow_ports().unwrap();
    for (network, router) in [
        (Network::DEFAULT, &group.source),
        (Network(1), &group.followers[0]),
    ] {
        assert_eq!(*router.patch_port, *network.patch_port());
        assert_eq!(*router.external_port, *network.external_port());
        assert_eq!(ports[&*router.patch_port], u32::from(router.ofport.get()));
        assert!(router.datapath.is_some());
    }

    lab.add_udn(4).unwrap();
    let secondary = lab.add_secondary_localnet("office").unwrap();
    let topology = read_topology(&lab).await;
    assert_eq!(topology.skipped, []);
    let group = topology.group(BRIDGE).unwrap();
    assert_eq!(router_names(group), expected_names(&[1, 2, 3, 4]));
    let [port] = group.secondary.as_slice() else {
        panic!("{:?}", group.secondary)
    };
    assert_eq!(*port.name, *secondary.patch_port());
}

#[tokio::test]
async fn monitor_conditions_exclude_pods_and_unrelated_ports() {
    let lab = Lab::builder()
        .udns(2)
        .pods_on_networks([1])
        .start()
        .unwrap();
    let rows = fetch_rows(&lab).await;
    assert!(!rows.switch_ports.is_empty());
    for port in rows.switch_ports.values() {
        assert!(matches!(&*port.kind, "router" | "localnet"));
    }
    // Expect the external and join ports on the three routers, plus their peer switch ports.
    assert!(rows.port_bindings.len() >= 3);
    for binding in rows.port_bindings.values() {
        assert_eq!(&*binding.kind, "l3gateway");
    }
    assert_eq!(rows.routers.len(), 3);
    assert!(rows.unreadable.is_empty(), "{:?}", rows.unreadable);
}

#[tokio::test]
async fn applied_plan_steers_replies_only_to_source() {
    let lab = Lab::builder().udns(5).flows(FlowSet::Base).start().unwrap();
    let topology = read_topology(&lab).await;
    let network_segmentation = true;
    let steer = true;
    let plan = plan(
        topology.group(BRIDGE).unwrap(),
        Gates::new(network_segmentation, steer).unwrap(),
        Install::Overlay,
    );
    let socket = lab.management_socket(BRIDGE);
    let switch = Switch::new(socket.parent().unwrap());
    let installed = switch.dump_flows(BRIDGE, None).await.unwrap();
    let changes = diff(&plan.flows, &installed);
    switch.change_flows(BRIDGE, &changes).await.unwrap();
    let ports = switch.ports(BRIDGE).await.unwrap();
    let flags = port_changes(&plan, &ports);
    assert_eq!(flags.missing, []);

    switch.set_no_flood(BRIDGE, &flags.no_flood).await.unwrap();
    let updated_ports = switch.ports(BRIDGE).await.unwrap();
    assert_eq!(port_changes(&plan, &updated_ports).no_flood.len(), 0);

    // Without the FDB entry, NORMAL would flood a second copy of the reply to the source.
    let entry = plan.static_fdb.as_ref().unwrap();
    assert_eq!(&*entry.port, BRIDGE);
    assert_eq!(entry.vlan, 0);
    assert_eq!(entry.mac, BRIDGE_MAC);
    lab.add_static_fdb_entry().unwrap();

    let reply = gateway_reply();
    let trace = lab.trace(&lab.uplink(), &reply).unwrap();
    let steering_priority = 52;
    assert_eq!(trace.priority(), Some(steering_priority), "{}", trace.raw);
    assert_eq!(trace.br_int_copies, 1, "{}", trace.raw);
    let request = broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4);
    let trace = lab.trace(&lab.uplink(), &request).unwrap();
    assert_eq!(trace.br_int_copies, 1, "{}", trace.raw);
}
