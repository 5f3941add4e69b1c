//! OVN's meter for the frames from which gateway routers learn (`Copp`, `Meter` and `Meter_Band`, ovn-nb(5)).

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_contract::need::Meter;

use crate::{
    model::{
        rows::{StringMap, Table},
        topology::BridgeGroup,
    },
    ovsdb::{MonitorRequest, Row, RowError, TableRequest, Uuid},
};

const ROUTER: &str = Table::LogicalRouter.name();
const POLICY: &str = "Copp";
const METER: &str = "Meter";
const BAND: &str = "Meter_Band";

/// The northbound rows that lead from a router to its meters.
#[derive(Clone, Debug, Default)]
pub struct Meters {
    /// Each router's policy, by the router's name.
    routers: BTreeMap<Arc<str>, Vec<Uuid>>,
    /// Each policy's meter names, by protocol.
    policies: BTreeMap<Uuid, StringMap>,
    /// Each meter's unit and bands, by its name.
    meters: BTreeMap<Arc<str>, (Arc<str>, Vec<Uuid>)>,
    bands: BTreeMap<Uuid, Meter>,
}

impl Meters {
    /// The request for the rows that [`insert`](Self::insert) needs.
    #[must_use]
    pub fn request() -> MonitorRequest {
        MonitorRequest::new()
            .table(TableRequest::new(ROUTER, ["name", "copp"]))
            .table(TableRequest::new(POLICY, ["meters"]))
            .table(TableRequest::new(METER, ["name", "unit", "bands"]))
            .table(TableRequest::new(BAND, ["rate", "burst_size"]))
    }

    /// Adds a northbound row. A meter that depends on an unreadable row counts as not read.
    pub fn insert(&mut self, table: &str, uuid: Uuid, row: &Row) {
        self.try_insert(table, uuid, row).ok();
    }

    fn try_insert(&mut self, table: &str, uuid: Uuid, row: &Row) -> Result<(), RowError> {
        let packets = |column| Ok(u32::try_from(row.integer(column)?).unwrap_or(u32::MAX));
        match table {
            ROUTER => drop(self.routers.insert(row.string("name")?, row.uuids("copp")?)),
            POLICY => drop(self.policies.insert(uuid, row.string_map("meters")?)),
            METER => {
                let meter = (row.string("unit")?, row.uuids("bands")?);
                self.meters.insert(row.string("name")?, meter);
            }
            BAND => {
                let (rate, burst) = (packets("rate")?, packets("burst_size")?);
                self.bands.insert(uuid, Meter::Packets { rate, burst });
            }
            _ => {}
        }
        Ok(())
    }

    /// The tightest meter that an announcement of the node's address families meets on a bridge's routers.
    #[must_use]
    pub fn of(&self, group: &BridgeGroup) -> Meter {
        let protocol = |is_ipv4| if is_ipv4 { "arp" } else { "nd-na" };
        let addresses = group.node_addresses.iter();
        let protocols = Vec::from_iter(addresses.map(|address| protocol(address.is_ipv4())));
        // A router that was added after the read is missing.
        let known = group
            .routers()
            .filter_map(|router| self.routers.get(&router.name));
        let known = Vec::from_iter(known);
        let bands = known.iter().copied().flatten().flat_map(|policy| {
            (protocols.iter()).map(move |protocol| self.bands_of(*policy, protocol))
        });
        match bands.collect::<Option<Vec<_>>>() {
            Some(bands) if !known.is_empty() => {
                let tightest = bands
                    .into_iter()
                    .flatten()
                    .min_by_key(|band| band.capacity());
                tightest.unwrap_or(Meter::Unlimited)
            }
            _ => Meter::NotRead,
        }
    }

    /// The bands that limit a protocol; `None` if they are unreadable, or do not count packets.
    fn bands_of(&self, policy: Uuid, protocol: &str) -> Option<Vec<Meter>> {
        let name = self.policies.get(&policy)?.get(protocol);
        // northd ignores the name of a meter that does not exist.
        let Some((unit, bands)) = name.and_then(|name| self.meters.get(name)) else {
            return Some(Vec::new());
        };
        let bands = bands.iter().map(|band| self.bands.get(band).copied());
        bands.collect::<Option<_>>().filter(|_| &**unit == "pktps")
    }
}
