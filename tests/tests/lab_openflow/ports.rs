//! Tests listing a bridge's ports and changing their no-flood flags.

use std::{collections::BTreeMap, path::Path};

use neighsteer_common::ids::OfPort;
use neighsteer_openflow::{error::SwitchError, switch::Switch};
use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
};

use crate::{BRIDGE, Ovs, TIMEOUT, client};

// OpenFlow 1.0 message types.
const HELLO: u8 = 0;
const ECHO_REPLY: u8 = 3;
const PORT_MOD: u8 = 15;
const STATS_REQUEST: u8 = 16;
const BARRIER_REQUEST: u8 = 18;

fn ofport(number: u16) -> OfPort {
    OfPort::from_column(Some(number.into())).unwrap()
}

/// Relays one connection to the bridge, and counts the client's messages by type.
async fn relay(listener: UnixListener, bridge: &Path) -> BTreeMap<u8, usize> {
    let (mut client, _) = listener.accept().await.unwrap();
    // Close the listener so that any second connection attempt fails.
    drop(listener);
    let mut bridge = UnixStream::connect(bridge).await.unwrap();
    let (mut from_client, mut to_client) = client.split();
    let (mut from_bridge, mut to_bridge) = bridge.split();
    let requests = async {
        let mut counts = BTreeMap::new();
        let mut header = [0; 4];
        while from_client.read_exact(&mut header).await.is_ok() {
            let [_, kind, length @ ..] = header;
            let mut body = vec![0; usize::from(u16::from_be_bytes(length)) - header.len()];
            from_client.read_exact(&mut body).await.unwrap();
            let message = [&header[..], &body].concat();
            to_bridge.write_all(&message).await.unwrap();
            *counts.entry(kind).or_default() += 1;
        }
        to_bridge.shutdown().await.unwrap();
        counts
    };
    let (counts, _closed) = tokio::join!(requests, io::copy(&mut from_bridge, &mut to_client));
    counts
}

/// With 500 ports, a separate connection or round trip per port would take seconds.
#[tokio::test]
async fn bulk_no_flood_change_uses_one_connection_and_barrier() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=500);
    let client = client(&ovs);
    let socket = format!("{BRIDGE}.mgmt");
    let bridge = ovs.rundir().join(&socket);

    for no_flood in [true, false] {
        let wanted: BTreeMap<OfPort, bool> =
            (1..=500).map(|number| (ofport(number), no_flood)).collect();
        let rundir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(rundir.path().join(&socket)).unwrap();
        let relay_client = Switch::new(rundir.path()).with_timeout(TIMEOUT);
        let change = async { relay_client.set_no_flood(BRIDGE, &wanted).await.unwrap() };
        let ((), mut sent) = tokio::join!(change, relay(listener, &bridge));
        // Ignore echo replies, since the bridge may probe the connection if it stalls.
        sent.remove(&ECHO_REPLY);
        let expected = [
            (HELLO, 1),
            (STATS_REQUEST, 1),
            (PORT_MOD, 500),
            (BARRIER_REQUEST, 1),
        ];
        assert_eq!(sent, expected.into());

        let ports = ovs.ports();
        assert_eq!(ports.len(), 500);
        assert!(ports.iter().all(|port| port.no_flood == no_flood));
        assert_eq!(client.ports(BRIDGE).await.unwrap(), ports);
    }
}

#[tokio::test]
async fn missing_port_does_not_block_other_changes() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=2);
    let client = client(&ovs);
    let wanted = [(ofport(1), true), (ofport(2), true), (ofport(9), true)].into();
    let error = client.set_no_flood(BRIDGE, &wanted).await.unwrap_err();
    assert!(
        matches!(error, SwitchError::NoSuchPort { ofport: missing, .. } if missing == ofport(9)),
        "{error:?}"
    );
    let ports = client.ports(BRIDGE).await.unwrap();
    assert!(ports.iter().all(|port| port.no_flood), "{ports:?}");
}

#[tokio::test]
async fn port_list_can_span_multiple_messages() {
    let ovs = Ovs::start();
    ovs.add_ports(1..=1_500);
    let ports = client(&ovs).ports(BRIDGE).await.unwrap();
    assert_eq!(ports.len(), 1_500);
    assert_eq!(ports[1_499].name, "p1500");
}
