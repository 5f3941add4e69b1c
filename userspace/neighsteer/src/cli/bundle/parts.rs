//! Defines the file names and encodings used in a bundle. Existing bundles depend on these, so
//! changes must be purely additive. Each file in a bundle is called a part.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    io,
    sync::Arc,
};

use anyhow::Context as _;
use neighsteer_common::ids::OfPort;
use neighsteer_diagnosis::evidence::HostLinks;
use neighsteer_openflow::{description::PortDescription, flow::InstalledFlow};
use neighsteer_ovn::model::{representor::PortLookup, rows::monitored::Database};
use neighsteer_ovsdb::{
    cache::Change,
    value::{Datum, Row, Uuid},
};
use serde::{Deserialize, Serialize};

use super::known_keys::without_unread_keys;
use crate::agent::{api::socket::Command, mode::NodeMode};

pub(super) const AGENT_DIRECTORY: &str = "agent/";
pub(crate) const STATUS: &str = "agent/status.json";
/// The agent commands recorded in a bundle and the file each is stored in. All of them are
/// read-only.
pub(crate) const ANSWERS: [(Command, &str); 7] = [
    (Command::Status, STATUS),
    (Command::Incidents, "agent/incidents.json"),
    (Command::Neighbours, "agent/neighbors.json"),
    (Command::Nodes, "agent/node-ips.json"),
    (Command::Events(0), "agent/events.json"),
    (Command::Rates, "agent/rates.json"),
    (Command::Metrics, "agent/metrics.txt"),
];
pub(crate) const FRAMES: &str = "agent/events.pcapng";
pub(crate) const STATE: &str = "state.json";
pub(crate) const SETTINGS: &str = "settings.json";
pub(crate) const HOST: &str = "host.json";
pub(crate) const ROUTING: &str = "rows/routing.jsonl";
pub(crate) const METERS: &str = "rows/meters.jsonl";
pub(crate) const STATIC_BINDINGS: &str = "rows/static-mac-bindings.jsonl";
pub(crate) const BINDINGS: &str = "rows/mac-bindings.jsonl";
/// A second `MAC_Binding` snapshot taken a few seconds later. It is only recorded if a follower's
/// row differed, in case an update was in flight.
pub(crate) const LATER_BINDINGS: &str = "rows/mac-bindings-later.jsonl";
pub(crate) const DATAPATH_PORTS: &str = "switch/dpif.txt";
/// Our flows on the integration bridge. OVN's own flows are omitted because there are too many.
pub(crate) const SHARED_LOOKUP: &str = "switch/shared-lookup.txt";
pub(crate) const TRACES: &str = "switch/traces.json";

/// The output of `ofproto/trace`, by bridge and flow.
pub(crate) type Traces = BTreeMap<String, BTreeMap<String, String>>;

/// Returns the name of the part that stores the topology rows from `database`.
pub(crate) const fn database(database: Database) -> &'static str {
    match database {
        Database::OpenVSwitch => "rows/open-vswitch.jsonl",
        Database::Northbound => "rows/northbound.jsonl",
        Database::Southbound => "rows/southbound.jsonl",
    }
}

/// The name of the part with `bridge`'s flows.
pub(crate) fn flows(bridge: &str) -> String {
    format!("switch/{}.flows", file_name(bridge))
}

/// The name of the part with `bridge`'s ports.
pub(crate) fn ports(bridge: &str) -> String {
    format!("switch/{}.ports.json", file_name(bridge))
}

/// The name of the part with `bridge`'s forwarding database.
pub(crate) fn fdb(bridge: &str) -> String {
    format!("switch/{}.fdb", file_name(bridge))
}

/// Percent-encodes `name` for use as a single path component.
pub(super) fn file_name(name: &str) -> String {
    let mut encoded = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
            encoded.push(byte.into());
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// A bundle's `host.json`: the node's mode, the state of its interfaces and, on a DPU,
/// representors.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Host {
    pub(crate) mode: NodeMode,
    #[serde(flatten)]
    pub(crate) links: HostLinks,
    pub(crate) without_carrier: BTreeSet<String>,
    /// The values of `--host-representor`.
    pub(crate) representors: Vec<String>,
    /// The sysfs result for each interface. Only populated on a DPU.
    pub(crate) switch_ports: BTreeMap<Arc<str>, PortLookup>,
}

#[derive(Serialize, Deserialize)]
struct RecordedPort {
    ofport: i64,
    name: String,
    no_flood: bool,
}

/// One line in a JSONL row file. Values use the RFC 7047 encoding.
#[derive(Serialize, Deserialize)]
struct RecordedRow {
    table: Arc<str>,
    uuid: Uuid,
    row: BTreeMap<Arc<str>, Datum>,
}

pub(crate) fn json(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = serde_json::to_vec_pretty(value)?;
    bytes.push(b'\n');
    Ok(bytes)
}

pub(crate) fn encode_flows(flows: &[InstalledFlow]) -> Vec<u8> {
    let line = |installed: &InstalledFlow| {
        let packets = installed.packets;
        let bytes = installed.bytes;
        let flow = &installed.flow;
        format!("n_packets={packets}, n_bytes={bytes}, {flow}\n")
    };
    flows.iter().map(line).collect::<String>().into_bytes()
}

pub(crate) fn encode_ports(ports: Vec<PortDescription>) -> io::Result<Vec<u8>> {
    let ports = ports.into_iter().map(|port| RecordedPort {
        ofport: port.ofport.get().into(),
        name: port.name,
        no_flood: port.no_flood,
    });
    json(&ports.collect::<Vec<_>>())
}

pub(super) fn decode_ports(text: &str) -> anyhow::Result<Vec<PortDescription>> {
    let ports: Vec<RecordedPort> = serde_json::from_str(text)?;
    ports
        .into_iter()
        .map(|port| {
            let ofport = OfPort::from_column(Some(port.ofport));
            Ok(PortDescription {
                ofport: ofport.with_context(|| format!("{} is not a port number", port.ofport))?,
                name: port.name,
                no_flood: port.no_flood,
            })
        })
        .collect()
}

/// Encodes rows as JSON Lines, without the keys of maps that neighsteer does not read.
pub(crate) fn encode_rows(changes: &[Change]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for change in changes {
        let columns = change
            .new
            .iter()
            .flat_map(Row::iter)
            .map(|(name, value)| (name.into(), without_unread_keys(name, value)));
        let row = RecordedRow {
            table: Arc::clone(&change.table),
            uuid: change.uuid,
            row: columns.collect(),
        };
        serde_json::to_writer(&mut bytes, &row)?;
        bytes.push(b'\n');
    }
    Ok(bytes)
}

pub(super) fn decode_rows(text: &str, mut on_row: impl FnMut(Change)) -> anyhow::Result<()> {
    for row in serde_json::Deserializer::from_str(text).into_iter() {
        let RecordedRow { table, uuid, row } = row?;
        on_row(Change {
            table,
            uuid,
            old: None,
            new: Some(row.into()),
        });
    }
    Ok(())
}
