//! Tests the OpenFlow client's watches, which stream flow changes, port changes and packet-ins from
//! a bridge.

use std::{io::Write as _, time::Instant};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{
    error::SwitchError,
    event::{FlowEvent, PortEvent},
    flow::Flow,
    matching::{Match, Protocol},
    unixctl::UnixCtl,
    watch::{FlowWatch, PortWatch},
};

use crate::{BRIDGE, Ovs, TIMEOUT, client, within_timeout};

/// An empty filter, which makes a watch report every flow.
const ALL_FLOWS: &[Match] = &[];
const OUR_CONTROLLER_ID: u16 = 7;
const OTHER_CONTROLLER_ID: u16 = 8;
/// An arbitrary EtherType and payload, to follow the two MACs of a test frame.
const FRAME_BODY: &[u8] = &[0x12, 0x34, 5, 6, 7];
const OUR_FLOW: &str =
    "cookie=0x6e656967, priority=52, table=0, in_port=1, arp, actions=output:2,NORMAL";

async fn next_flow_event(watch: &mut FlowWatch) -> FlowEvent {
    within_timeout(watch.next()).await
}

/// Returns the next event for the port `name`.
async fn next_port_event(watch: &mut PortWatch, name: &str) -> PortEvent {
    loop {
        let event = within_timeout(watch.next()).await;
        let (PortEvent::Added(port) | PortEvent::Deleted(port) | PortEvent::Modified(port)) =
            &event;
        if port.name == name {
            return event;
        }
    }
}

#[tokio::test]
async fn flow_watch_reports_initial_flows_and_later_changes() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let ours: Flow = OUR_FLOW.parse().unwrap();
    client
        .add_flows(BRIDGE, std::slice::from_ref(&ours))
        .await
        .unwrap();

    let (initial, mut watch) = client.watch_flows(BRIDGE, ALL_FLOWS).await.unwrap();
    assert_eq!(initial, std::slice::from_ref(&ours));

    ovs.ofctl(&["del-flows"], &["arp"]);
    assert_eq!(
        next_flow_event(&mut watch).await,
        FlowEvent::Deleted(ours.clone())
    );

    client
        .add_flows(BRIDGE, std::slice::from_ref(&ours))
        .await
        .unwrap();
    assert_eq!(
        next_flow_event(&mut watch).await,
        FlowEvent::Added(ours.clone())
    );

    let modified: Flow = OUR_FLOW.replace("output:2", "output:1").parse().unwrap();
    ovs.ofctl(&["mod-flows"], &["arp,actions=output:1,NORMAL"]);
    assert_eq!(
        next_flow_event(&mut watch).await,
        FlowEvent::Modified(modified.clone())
    );

    let mut file = tempfile::NamedTempFile::new().unwrap();
    writeln!(file, "cookie=0xdeff105,priority=0,actions=NORMAL").unwrap();
    let path = file.path().to_str().unwrap();
    ovs.ofctl(&["--bundle", "replace-flows"], &[path]);
    let events = [
        next_flow_event(&mut watch).await,
        next_flow_event(&mut watch).await,
    ];
    assert!(events.contains(&FlowEvent::Deleted(modified)), "{events:?}");
}

#[tokio::test]
async fn replaced_flow_can_be_restored_on_delete_event() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let ours: Flow = OUR_FLOW.parse().unwrap();
    client
        .add_flows(BRIDGE, std::slice::from_ref(&ours))
        .await
        .unwrap();
    let arp = Match {
        protocol: Some(Protocol::Arp),
        ..Match::default()
    };
    let (_, mut watch) = client.watch_flows(BRIDGE, &[arp]).await.unwrap();
    let mut file = tempfile::NamedTempFile::new().unwrap();
    for index in 0..130 {
        writeln!(file, "priority=7,ip,nw_dst=10.1.0.{index},actions=NORMAL").unwrap();
    }

    let path = file.path().to_str().unwrap();
    let mut latencies = Vec::new();
    for _ in 0..20 {
        ovs.ofctl(&["--bundle", "replace-flows"], &[path]);
        assert_eq!(
            next_flow_event(&mut watch).await,
            FlowEvent::Deleted(ours.clone())
        );
        let event_time = Instant::now();
        client
            .add_flows(BRIDGE, std::slice::from_ref(&ours))
            .await
            .unwrap();
        latencies.push(event_time.elapsed());
        assert_eq!(
            next_flow_event(&mut watch).await,
            FlowEvent::Added(ours.clone())
        );
    }

    latencies.sort();
    println!(
        "median time from event to restored flow: {:?}",
        latencies[latencies.len() / 2]
    );
}

#[tokio::test]
async fn flow_watch_reports_only_matching_flows() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let match_protocol = |protocol| Match {
        protocol: Some(protocol),
        ..Match::default()
    };
    let wanted = [
        match_protocol(Protocol::Arp),
        match_protocol(Protocol::Icmp6),
    ];
    let (initial, mut watch) = client.watch_flows(BRIDGE, &wanted).await.unwrap();
    assert!(initial.is_empty());

    for flow in [
        "priority=1,actions=NORMAL",
        "priority=2,ip,actions=NORMAL",
        "priority=3,icmp6,icmpv6_type=136,actions=NORMAL",
        "priority=4,arp,in_port=1,actions=NORMAL",
    ] {
        ovs.ofctl(&["add-flow"], &[flow]);
    }

    for priority in [3, 4] {
        match next_flow_event(&mut watch).await {
            FlowEvent::Added(flow) => assert_eq!(flow.priority, priority),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn lagging_flow_watch_does_not_miss_deletions() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let ours: Flow = OUR_FLOW.parse().unwrap();
    client
        .add_flows(BRIDGE, std::slice::from_ref(&ours))
        .await
        .unwrap();
    let (_, mut watch) = client.watch_flows(BRIDGE, ALL_FLOWS).await.unwrap();

    let mut file = tempfile::NamedTempFile::new().unwrap();
    for index in 0..20_000 {
        let high = index >> 8;
        let low = index & 0xff;
        writeln!(
            file,
            "priority=7,ip,nw_dst=10.1.{high}.{low},actions=NORMAL"
        )
        .unwrap();
    }

    let path = file.path().to_str().unwrap();
    // The watch is not polled during this call, so the events overflow both the socket buffer and
    // the switch's queue.
    ovs.ofctl(&["--bundle", "replace-flows"], &[path]);
    let mut added_count = 0;
    let mut deleted = false;
    let mut paused = false;
    let mut resumed = false;
    while added_count < 20_000 || !deleted || !resumed {
        match next_flow_event(&mut watch).await {
            FlowEvent::Added(flow) if flow.priority == 7 => added_count += 1,
            FlowEvent::Deleted(flow) => deleted |= flow == ours,
            FlowEvent::Paused => paused = true,
            // A resume only counts if a pause came first.
            FlowEvent::Resumed => resumed = paused,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn port_watch_reports_added_modified_and_deleted_ports() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=1);
    let client = client(&ovs);
    let (initial, mut watch) = client.watch_ports(BRIDGE).await.unwrap();
    assert_eq!(initial.len(), 1);

    ovs.add_ports(7..=7);
    let event = next_port_event(&mut watch, "p7").await;
    let PortEvent::Added(port) = event else {
        panic!("{event:?}")
    };
    assert_eq!(port.ofport, OfPort::from_column(Some(7)).unwrap());

    ovs.mod_port("7", "no-flood");
    let event = next_port_event(&mut watch, "p7").await;
    assert!(
        matches!(&event, PortEvent::Modified(port) if port.no_flood),
        "{event:?}"
    );

    client
        .set_no_flood(BRIDGE, &[(port.ofport, false)].into())
        .await
        .unwrap();
    let event = next_port_event(&mut watch, "p7").await;
    assert!(
        matches!(&event, PortEvent::Modified(port) if !port.no_flood),
        "{event:?}"
    );

    ovs.vsctl(&["del-port", BRIDGE, "p7"]);
    let event = next_port_event(&mut watch, "p7").await;
    assert!(matches!(event, PortEvent::Deleted(_)), "{event:?}");
}

#[tokio::test]
async fn port_watch_does_not_receive_packet_ins() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let (_, mut watch) = client.watch_ports(BRIDGE).await.unwrap();
    ovs.ofctl(&["add-flow"], &["priority=1,actions=CONTROLLER"]);
    let control = UnixCtl::for_vswitchd(ovs.rundir()).unwrap();
    let mut control = control.connect().await.unwrap();
    let frame = "eth(src=50:54:00:00:00:09,dst=ff:ff:ff:ff:ff:ff),eth_type(0x1234)";
    for _ in 0..100 {
        control
            .call("netdev-dummy/receive", &["p1", frame])
            .await
            .unwrap();
    }

    // Add a port, so that the watch has an event to read after any packet-ins.
    ovs.add_ports(9..=9);
    let event = next_port_event(&mut watch, "p9").await;
    assert!(matches!(event, PortEvent::Added(_)), "{event:?}");
    assert_eq!(watch.ignored(), 0);
}

#[tokio::test]
async fn packet_in_is_routed_by_controller_id_and_frame_is_forwarded() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let mut ours = client
        .watch_frames(BRIDGE, OUR_CONTROLLER_ID)
        .await
        .unwrap();
    let mut others = client
        .watch_frames(BRIDGE, OTHER_CONTROLLER_ID)
        .await
        .unwrap();

    // Send packets from port 1 to our controller, and packets from port 2 to the other one.
    let flow = |in_port: u16, id: u16| {
        let text = format!(
            "priority={id}, in_port={in_port}, actions=controller(max_len=64,id={id}),NORMAL"
        );
        text.parse::<Flow>().unwrap()
    };
    let flows = [flow(1, OUR_CONTROLLER_ID), flow(2, OTHER_CONTROLLER_ID)];
    client.add_flows(BRIDGE, &flows).await.unwrap();
    let listed: Vec<Flow> = client
        .dump_flows(BRIDGE, None)
        .await
        .unwrap()
        .into_iter()
        .map(|installed| installed.flow)
        .collect();
    assert_eq!(ovs.flows(), listed, "flow dump differs from ovs-ofctl");
    assert!(flows.iter().all(|flow| listed.contains(flow)), "{listed:?}");
    let control = UnixCtl::for_vswitchd(ovs.rundir()).unwrap();
    let mut control = control.connect().await.unwrap();
    let frame = "eth(src=50:54:00:00:00:09,dst=ff:ff:ff:ff:ff:ff),eth_type(0x1234)";

    for (port, watch) in [("p1", &mut ours), ("p2", &mut others)] {
        control
            .call("netdev-dummy/receive", &[port, frame])
            .await
            .unwrap();
        let packet_in = within_timeout(watch.next()).await;
        assert_eq!(format!("p{}", packet_in.in_port), port);
        let sender_mac = &packet_in.bytes[6..12];
        assert_eq!(sender_mac, [0x50, 0x54, 0, 0, 0, 9]);
    }

    // Inject a broadcast. Its sender appears in the FDB once `NORMAL` has forwarded it.
    let broadcast_mac = [0xff; 6];
    let sender_mac = [0x50, 0x54, 0, 0, 0, 8];
    let frame = [&broadcast_mac[..], &sender_mac, FRAME_BODY].concat();
    let port = OfPort::from_column(Some(2)).unwrap();
    ours.output_normal(port, &frame).unwrap();
    let wait_for_fdb_entry = async {
        loop {
            // The packet-out is only sent while the watch is polled.
            let _ = tokio::time::timeout(std::time::Duration::from_millis(10), ours.next()).await;
            let fdb = control.call("fdb/show", &[BRIDGE]).await.unwrap();
            if fdb.contains("50:54:00:00:00:08") {
                break Ok(fdb);
            }
        }
    };
    let fdb = within_timeout(wait_for_fdb_entry).await;

    // The frames that caused the packet-ins were forwarded too.
    assert!(fdb.contains("50:54:00:00:00:09"), "{fdb}");
}

#[tokio::test]
async fn packet_out_is_sent_only_on_requested_port() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let [read_p1_pcap, read_p2_pcap] = ["p1", "p2"].map(|port| {
        let file = ovs.rundir().join(format!("{port}.pcap"));
        let option = format!("options:tx_pcap={}", file.display());
        ovs.vsctl(&["set", "interface", port, &option]);
        move || std::fs::read(&file).unwrap()
    });
    let mut watch = client(&ovs)
        .watch_frames(BRIDGE, OUR_CONTROLLER_ID)
        .await
        .unwrap();
    let destination_mac = [0x50, 0x54, 0, 0, 0, 8];
    let sender_mac = [2; 6];
    let frame = [&destination_mac[..], &sender_mac, FRAME_BODY].concat();
    let port = OfPort::from_column(Some(2)).unwrap();
    watch.output(port, &frame).unwrap();
    let contains_frame = |file: &[u8]| file.windows(frame.len()).any(|window| window == frame);
    let wait_for_frame = async {
        while !contains_frame(&read_p2_pcap()) {
            // The packet-out is only sent while the watch is polled.
            let _ = tokio::time::timeout(std::time::Duration::from_millis(10), watch.next()).await;
        }
        Ok::<_, SwitchError>(())
    };
    within_timeout(wait_for_frame).await;
    assert!(!contains_frame(&read_p1_pcap()));
}

#[tokio::test]
async fn watches_close_when_bridge_is_deleted_or_daemon_dies() {
    let mut ovs = Ovs::start();
    let client = client(&ovs);
    let (_, mut flows) = client.watch_flows(BRIDGE, ALL_FLOWS).await.unwrap();
    let (_, mut ports) = client.watch_ports(BRIDGE).await.unwrap();
    ovs.vsctl(&["del-br", BRIDGE]);
    assert_closes(async || flows.next().await).await;
    assert_closes(async || ports.next().await).await;

    ovs.add_bridge();
    let (_, mut flows) = client.watch_flows(BRIDGE, ALL_FLOWS).await.unwrap();
    ovs.kill_switch();
    assert_closes(async || flows.next().await).await;
}

/// Skips the remaining events, and asserts that the connection then closes.
async fn assert_closes<Event>(mut next: impl AsyncFnMut() -> Result<Event, SwitchError>) {
    let error = loop {
        match tokio::time::timeout(TIMEOUT, next()).await.unwrap() {
            Ok(_event) => {}
            Err(error) => break error,
        }
    };
    assert!(matches!(error, SwitchError::Closed { .. }), "{error:?}");
}
