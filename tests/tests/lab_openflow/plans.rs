//! Applies bridge plans to a real ovs-vswitchd, then checks the resulting flows, port flags, FDB
//! entries and forwarding behaviour.

use std::{collections::BTreeMap, time::Duration};

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_openflow::{
    error::SwitchError,
    flow::Flow,
    ids::Port,
    switch::Switch,
    unixctl::{UnixCtl, UnixCtlError, UnixCtlSession},
};
use neighsteer_ovn::{
    model::topology::{
        AgeThreshold, BridgeGroup, GatewayRouter, IngressPort, host_endpoint::HostEndpoint,
    },
    steering::plan::{BridgePlan, COOKIE, Gates, Install, diff, plan, port_changes},
};
use neighsteer_tests::{
    dummy_switch::DummySwitch,
    frames::{arp_announcement, arp_reply},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const BRIDGE: &str = "breth0";
const BRIDGE_MAC: &str = "02:42:ac:12:00:03";
const NEIGHBOUR: Mac = Mac([2, 0x42, 0xac, 0x12, 0, 1]);
const PLANNED_FLOWS: usize = 31;
/// Changes needed on a fresh bridge: every flow, two no-flood flags and one FDB entry.
const INITIAL_CHANGES: usize = PLANNED_FLOWS + 2 + 1;

/// Port names and numbers. As in OVN, the patch port names exceed OpenFlow's 15-byte limit and may
/// collide when truncated.
const PORTS: [(&str, u16); 5] = [
    ("eth0", 1),
    ("patch-breth0_node-1-to-br-int", 2),
    ("patch-breth0_blue_node-1-to-br-int", 3),
    ("patch-breth0_blue2_node-1-to-br-int", 4),
    ("patch-vlan7_ovn_localnet_port-to-br-int", 7),
];

/// Starts ovs-vswitchd with the test bridge. Returns the daemon and an OpenFlow client for it.
fn start_bridge() -> (DummySwitch, Switch) {
    let vswitch = DummySwitch::start().unwrap();
    vswitch.add_bridge(BRIDGE, BRIDGE_MAC).unwrap();
    vswitch.add_ports(BRIDGE, &PORTS).unwrap();
    let switch = Switch::new(vswitch.run_directory());
    (vswitch, switch)
}

async fn connect_unixctl(vswitch: &DummySwitch) -> UnixCtlSession {
    let control = UnixCtl::for_vswitchd(vswitch.run_directory()).unwrap();
    control.connect().await.unwrap()
}

fn ofport(number: u16) -> OfPort {
    OfPort::from_column(Some(number.into())).unwrap()
}

fn mac(text: &str) -> Mac {
    text.parse().unwrap()
}

fn router(name: &str, (patch_port, number): (&str, u16)) -> GatewayRouter {
    GatewayRouter {
        name: name.into(),
        network: None,
        external_port: format!("rtoe-{name}").into(),
        external_mac: Some(mac(BRIDGE_MAC)),
        datapath: None,
        patch_port: patch_port.into(),
        ofport: ofport(number),
        mac_binding_age_threshold: AgeThreshold::default(),
    }
}

fn group(gateway_vlan: Option<u16>) -> BridgeGroup {
    let ingress = |(name, number): (&str, u16)| IngressPort {
        name: name.into(),
        ofport: ofport(number),
    };
    let [uplink, source, blue, blue2, localnet] = PORTS;
    BridgeGroup {
        bridge: BRIDGE.into(),
        bridge_mac: mac(BRIDGE_MAC),
        mismatched_host_mac: None,
        datapath_type: "dummy".into(),
        host: HostEndpoint::Local,
        uplink: ingress(uplink),
        secondary: vec![ingress(localnet)],
        other_ports: Vec::new(),
        uplink_path: None,
        is_egress_gateway: false,
        source: router("GR_node-1", source),
        followers: vec![
            router("GR_blue_node-1", blue),
            router("GR_blue2_node-1", blue2),
        ],
        gateway_vlan,
        ipv4: true,
        ipv6: true,
        node_addresses: Vec::new(),
        on_link: std::sync::Arc::default(),
    }
}

fn steering_plan(gateway_vlan: Option<u16>) -> BridgePlan {
    let network_segmentation = true;
    let steer = true;
    plan(
        &group(gateway_vlan),
        Gates::new(network_segmentation, steer).unwrap(),
        Install::Overlay,
    )
}

/// Applies a plan, and returns the number of changed flows, port flags and FDB entries.
async fn apply_plan(vswitch: &DummySwitch, switch: &Switch, plan: &BridgePlan) -> usize {
    let installed = switch.dump_flows(BRIDGE, None).await.unwrap();
    let changes = diff(&plan.flows, &installed);
    switch.change_flows(BRIDGE, &changes).await.unwrap();

    let ports = switch.ports(BRIDGE).await.unwrap();
    let flags = port_changes(plan, &ports);
    assert_eq!(flags.missing, []);
    switch.set_no_flood(BRIDGE, &flags.no_flood).await.unwrap();

    let mut control = connect_unixctl(vswitch).await;
    let entries = control.fdb_show(BRIDGE).await.unwrap();
    let mut changed = changes.add.len() + changes.delete.len() + flags.no_flood.len();
    if let Some(fdb) = plan.missing_fdb(&entries) {
        control
            .fdb_add(BRIDGE, &fdb.port, fdb.vlan, fdb.mac)
            .await
            .unwrap();
        changed += 1;
    }
    changed
}

fn hex(frame: &[u8]) -> String {
    frame.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the output ports of a trace, in order.
fn outputs(trace: &str) -> Vec<String> {
    let line = trace
        .lines()
        .find_map(|line| line.strip_prefix("Datapath actions: "));
    // Skip the leading packet-in action and its parenthesised arguments.
    let ports = line.unwrap().rsplit("),").next().unwrap();
    ports.split(',').map(str::to_owned).collect()
}

#[tokio::test]
async fn applying_plan_is_idempotent() {
    for vlan in [None, Some(1024)] {
        let (vswitch, switch) = start_bridge();
        let plan = steering_plan(vlan);
        assert_eq!(plan.flows.len(), PLANNED_FLOWS);
        assert_eq!(apply_plan(&vswitch, &switch, &plan).await, INITIAL_CHANGES);
        assert_eq!(apply_plan(&vswitch, &switch, &plan).await, 0);
        let ours = switch.dump_flows(BRIDGE, Some(COOKIE)).await.unwrap();
        assert_eq!(ours.len(), PLANNED_FLOWS);
    }
}

#[tokio::test]
async fn foreign_flows_are_left_untouched() {
    let (vswitch, switch) = start_bridge();
    let foreign = "cookie=0xdeff105, priority=50, table=0, ipv6, dl_dst=02:42:ac:12:00:03, \
                   actions=ct(zone=64000,nat,table=1)";
    vswitch
        .ofctl(&["-O", "OpenFlow13", "add-flow"], BRIDGE, &[foreign])
        .unwrap();
    let before = switch.dump_flows(BRIDGE, None).await.unwrap();

    let plan = steering_plan(None);
    apply_plan(&vswitch, &switch, &plan).await;
    let plan_without_steering =
        neighsteer_ovn::steering::plan::plan(&group(None), Gates::default(), Install::Overlay);
    assert_eq!(
        apply_plan(&vswitch, &switch, &plan_without_steering).await,
        PLANNED_FLOWS
    );
    let after = switch.dump_flows(BRIDGE, None).await.unwrap();
    let flows = |dump: &[neighsteer_openflow::flow::InstalledFlow]| {
        dump.iter()
            .map(|installed| installed.flow.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(flows(&after), flows(&before));
}

#[tokio::test]
async fn deletion_only_removes_flows_with_our_cookie() {
    let (_vswitch, switch) = start_bridge();
    let ours = steering_plan(None).flows.remove(0);
    let theirs = Flow {
        cookie: neighsteer_openflow::ids::Cookie(0xdef_f105),
        ..ours.clone()
    };
    switch
        .add_flows(BRIDGE, std::slice::from_ref(&theirs))
        .await
        .unwrap();
    switch
        .delete_flows(BRIDGE, std::slice::from_ref(&ours))
        .await
        .unwrap();
    let remaining = switch
        .dump_flows(BRIDGE, Some(theirs.cookie))
        .await
        .unwrap();
    assert_eq!(remaining.len(), 1);

    // `diff` does not overwrite the foreign flow with ours.
    let installed = switch.dump_flows(BRIDGE, None).await.unwrap();
    let changes = diff(std::slice::from_ref(&ours), &installed);
    assert_eq!(changes.foreign, [theirs]);
    assert!(changes.is_empty());
}

#[tokio::test]
async fn no_flood_blocks_broadcasts_and_can_be_cleared() {
    let (vswitch, switch) = start_bridge();
    let mut control = connect_unixctl(&vswitch).await;
    let frame = hex(&arp_announcement(NEIGHBOUR, [172, 18, 0, 1].into()));
    let mut receiver_count = async || {
        let trace = control
            .call("ofproto/trace", &[BRIDGE, "in_port=1", &frame])
            .await
            .unwrap();
        outputs(&trace).len()
    };

    // The host and all ports except the ingress port receive the frame.
    assert_eq!(receiver_count().await, 5);

    let flags = BTreeMap::from([(ofport(3), true), (ofport(4), true)]);
    switch.set_no_flood(BRIDGE, &flags).await.unwrap();
    // ovs-vswitchd only applies the flags on its next main loop iteration, so retry the trace until
    // they take effect.
    let applied = async { while receiver_count().await != 3 {} };
    tokio::time::timeout(TIMEOUT, applied).await.unwrap();
    let no_flood_ports = |ports: Vec<neighsteer_openflow::description::PortDescription>| {
        ports
            .into_iter()
            .filter(|port| port.no_flood)
            .map(|port| port.ofport.get())
            .collect::<Vec<_>>()
    };
    assert_eq!(no_flood_ports(switch.ports(BRIDGE).await.unwrap()), [3, 4]);

    // Promoting one follower clears its flag without affecting the other follower.
    let flags = BTreeMap::from([(ofport(3), false)]);
    switch.set_no_flood(BRIDGE, &flags).await.unwrap();
    assert_eq!(no_flood_ports(switch.ports(BRIDGE).await.unwrap()), [4]);

    let flags = BTreeMap::from([(ofport(99), true)]);
    let error = switch.set_no_flood(BRIDGE, &flags).await.unwrap_err();
    assert!(
        matches!(error, SwitchError::NoSuchPort { ofport, .. } if ofport.get() == 99),
        "{error:?}"
    );
}

#[tokio::test]
async fn replies_and_broadcasts_bypass_followers() {
    let (vswitch, switch) = start_bridge();
    apply_plan(&vswitch, &switch, &steering_plan(None)).await;
    let mut control = connect_unixctl(&vswitch).await;
    let from = [172, 18, 0, 1].into();
    let to = [172, 18, 0, 3].into();
    let reply = hex(&arp_reply(NEIGHBOUR, from, mac(BRIDGE_MAC), to));

    for ingress in ["in_port=1", "in_port=7"] {
        let trace = control
            .call("ofproto/trace", &[BRIDGE, ingress, &reply])
            .await
            .unwrap();
        assert!(
            trace.contains("priority 52, cookie 0x6e65696768737472"),
            "{trace}"
        );
        // Only the source and the host receive the reply.
        assert_eq!(outputs(&trace).len(), 2, "{trace}");
    }

    // A frame from the source itself is not steered.
    let trace = control
        .call("ofproto/trace", &[BRIDGE, "in_port=2", &reply])
        .await
        .unwrap();
    assert!(!trace.contains("priority 52"), "{trace}");

    let broadcast = hex(&arp_announcement(NEIGHBOUR, from));
    let trace = control
        .call("ofproto/trace", &[BRIDGE, "in_port=1", &broadcast])
        .await
        .unwrap();
    assert_eq!(
        outputs(&trace).len(),
        3,
        "expected the source, secondary and host ports: {trace}"
    );
}

#[tokio::test]
async fn static_fdb_entry_survives_flush_until_deleted() {
    let (vswitch, _switch) = start_bridge();
    let mut control = connect_unixctl(&vswitch).await;
    control
        .fdb_add(BRIDGE, BRIDGE, 5, mac(BRIDGE_MAC))
        .await
        .unwrap();
    control.call("fdb/flush", &[BRIDGE]).await.unwrap();
    let entries = control.fdb_show(BRIDGE).await.unwrap();
    let [entry] = entries.as_slice() else {
        panic!("{entries:?}")
    };
    assert_eq!((entry.port, entry.vlan), (Some(Port::Local), 5));
    assert!(entry.is_static);
    control.fdb_del(BRIDGE, 5, mac(BRIDGE_MAC)).await.unwrap();
    assert_eq!(control.fdb_show(BRIDGE).await.unwrap(), []);

    let error = control.fdb_show("br-none").await.unwrap_err();
    assert!(matches!(error, UnixCtlError::Command { .. }), "{error:?}");
    // The connection is still usable after a failed command.
    control.fdb_show(BRIDGE).await.unwrap();
}

#[tokio::test]
async fn plan_is_reapplied_after_vswitchd_restart() {
    let (mut vswitch, switch) = start_bridge();
    let plan = steering_plan(None);
    apply_plan(&vswitch, &switch, &plan).await;

    vswitch.kill_vswitchd();
    let error = switch.dump_flows(BRIDGE, None).await.unwrap_err();
    assert!(matches!(error, SwitchError::Refused { .. }), "{error:?}");

    vswitch.start_vswitchd().unwrap();
    // The control socket is ready before the bridges are, so run ovs-vsctl to wait for them.
    vswitch
        .vsctl(&["set", "open", ".", "external_ids:started=again"])
        .unwrap();
    assert_eq!(apply_plan(&vswitch, &switch, &plan).await, INITIAL_CHANGES);
    assert_eq!(apply_plan(&vswitch, &switch, &plan).await, 0);
}
