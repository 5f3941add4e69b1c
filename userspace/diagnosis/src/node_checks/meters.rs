//! Reads OVN's rate limits (`Copp`, `Meter` and `Meter_Band` in ovn-nb(5)) and the gateway mode
//! from the northbound database. Both go into the verdict on whether a node needs steering, since
//! the mode determines which traffic the limits affect.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_contract::need::{Meter, Setup};
use neighsteer_ovn::model::{
    constants::{METER_RATE, NETWORK_KEY},
    prefix::Prefix,
    rows::{StringMap, monitored::Table},
    topology::BridgeGroup,
};
use neighsteer_ovsdb::{
    snapshot::Snapshot,
    value::{Row, RowError, Uuid},
    wire::{
        condition::Clause,
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
    },
};

const ROUTER: &str = Table::LogicalRouter.name();
const ROUTE: &str = Table::StaticRoute.name();
const COPP: &str = "Copp";
const METER: &str = "Meter";
const BAND: &str = "Meter_Band";

/// A row of the `Meter` table.
#[derive(Clone, Debug)]
struct MeterRow {
    /// Either `pktps` (packets per second) or `kbps`.
    unit: Arc<str>,
    bands: Vec<Uuid>,
}

/// The northbound rows needed to look up a router's meters.
#[derive(Clone, Debug, Default)]
pub struct Meters {
    /// `Copp` policies, keyed by router name.
    policies_by_router: BTreeMap<Arc<str>, Vec<Uuid>>,
    /// The protocol-to-meter mapping for each policy.
    policies: BTreeMap<Uuid, StringMap>,
    /// `Meter` rows, keyed by name.
    meters: BTreeMap<Arc<str>, MeterRow>,
    bands: BTreeMap<Uuid, Meter>,
    is_local_gateway: bool,
    /// Set if the input lacks meter data, as in bundles from 0.3.0 and earlier. The standard
    /// OVN-Kubernetes meter is assumed in that case.
    pub are_assumed: bool,
}

impl Meters {
    /// Builds a monitor request for the rows that [`insert`](Self::insert) consumes.
    #[must_use]
    pub fn request() -> MonitorRequest {
        let routes = TableRequest::new(ROUTE, ["ip_prefix", "nexthop", "policy", "external_ids"]);
        let by_source = MonitorCondition::AnyOf(vec![Clause::equal("policy", "src-ip")]);
        MonitorRequest::new()
            .table(routes.filter(by_source))
            .table(TableRequest::new(ROUTER, ["name", "copp"]))
            .table(TableRequest::new(COPP, ["meters"]))
            .table(TableRequest::new(METER, ["name", "unit", "bands"]))
            .table(TableRequest::new(BAND, ["rate", "burst_size"]))
    }

    /// Reads all rows of a northbound snapshot.
    #[must_use]
    pub fn from_snapshot(snapshot: &Snapshot) -> Self {
        let mut meters = Self::default();
        for (table, rows) in &snapshot.tables {
            for (uuid, row) in rows {
                meters.insert(table, *uuid, row);
            }
        }
        meters
    }

    /// Adds a northbound row. If the row is malformed, meters that depend on it are reported as
    /// `NotRead`.
    pub fn insert(&mut self, table: &str, uuid: Uuid, row: &Row) {
        self.try_insert(table, uuid, row).ok();
    }

    fn try_insert(&mut self, table: &str, uuid: Uuid, row: &Row) -> Result<(), RowError> {
        let read_u32 = |column| Ok(u32::try_from(row.integer(column)?).unwrap_or(u32::MAX));
        match table {
            ROUTER => {
                self.policies_by_router
                    .insert(row.string("name")?, row.uuids("copp")?);
            }
            ROUTE => self.is_local_gateway |= is_local_gateway_route(row)?,
            COPP => {
                self.policies.insert(uuid, row.string_map("meters")?);
            }
            METER => {
                let meter = MeterRow {
                    unit: row.string("unit")?,
                    bands: row.uuids("bands")?,
                };
                self.meters.insert(row.string("name")?, meter);
            }
            BAND => {
                let rate = read_u32("rate")?;
                let burst = read_u32("burst_size")?;
                self.bands.insert(uuid, Meter::Packets { rate, burst });
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the meter and gateway mode that apply to a bridge's routers.
    #[must_use]
    pub fn setup_for_bridge(&self, group: &BridgeGroup) -> Setup {
        self.setup_for_routers(
            group.routers().map(|router| &*router.name),
            &group.node_addresses,
        )
    }

    /// Returns the meter and gateway mode for the named routers. The node's `addresses` select the
    /// IP families to consider.
    pub fn setup_for_routers<'a>(
        &self,
        routers: impl Iterator<Item = &'a str>,
        addresses: &[IpAddr],
    ) -> Setup {
        // Skip routers that were created after we read the database.
        let router_policies: Vec<_> = routers
            .filter_map(|name| self.policies_by_router.get(name))
            .collect();
        let meters = addresses.iter().map(|address| {
            let meter = match address {
                IpAddr::V4(_) if self.are_assumed => Meter::Packets {
                    rate: METER_RATE.try_into().unwrap_or(u32::MAX),
                    burst: 0,
                },
                IpAddr::V6(_) if self.are_assumed => Meter::Unlimited,
                IpAddr::V4(_) => self.tightest_meter(&router_policies, "arp"),
                IpAddr::V6(_) => self.tightest_meter(&router_policies, "nd-na"),
            };
            (meter, address.is_ipv6())
        });
        // Pick the tightest meter. `Unlimited` sorts last, and `NotRead` first because its capacity
        // is unknown.
        let (meter, is_meter_for_ipv6) = meters
            .min_by_key(|(meter, _)| (*meter == Meter::Unlimited, meter.capacity()))
            .unwrap_or_default();
        Setup {
            meter,
            is_meter_for_ipv6,
            is_meter_assumed: self.are_assumed,
            is_local_gateway: self.is_local_gateway,
            no_evidence: None,
        }
    }

    /// Returns the most restrictive meter for `protocol` across the routers' policies.
    fn tightest_meter(&self, router_policies: &[&Vec<Uuid>], protocol: &str) -> Meter {
        if router_policies.is_empty() {
            return Meter::NotRead;
        }
        let bands_per_policy: Option<Vec<_>> = router_policies
            .iter()
            .copied()
            .flatten()
            .map(|policy| self.bands_of(*policy, protocol))
            .collect();
        let Some(bands_per_policy) = bands_per_policy else {
            return Meter::NotRead;
        };
        bands_per_policy
            .into_iter()
            .flatten()
            .min_by_key(|band| band.capacity())
            .unwrap_or(Meter::Unlimited)
    }

    /// Returns the bands that limit `protocol`, or `None` if they are unreadable or not measured in
    /// packets.
    fn bands_of(&self, policy: Uuid, protocol: &str) -> Option<Vec<Meter>> {
        let name = self.policies.get(&policy)?.get(protocol);
        // northd ignores references to nonexistent meters.
        let Some(MeterRow { unit, bands }) = name.and_then(|name| self.meters.get(name)) else {
            return Some(Vec::new());
        };
        if &**unit != "pktps" {
            return None;
        }
        bands
            .iter()
            .map(|band| self.bands.get(band).copied())
            .collect()
    }
}

/// Returns `true` if `route` sends all default-network pod traffic to a next hop inside the pod
/// subnet. That next hop is the management port, which indicates local gateway mode. In shared mode
/// it would be on the join switch.
fn is_local_gateway_route(route: &Row) -> Result<bool, RowError> {
    if route.optional_string("policy")?.as_deref() != Some("src-ip") {
        return Ok(false);
    }
    let ids = route.string_map("external_ids").unwrap_or_default();
    let is_default = ids
        .get(NETWORK_KEY)
        .is_none_or(|network| &**network == "default");
    let subnet = route.string("ip_prefix")?.parse::<Prefix>().ok();
    let next_hop = route.string("nexthop")?.parse().ok();
    match (subnet, next_hop) {
        (Some(subnet), Some(hop)) => Ok(is_default && subnet.contains(hop)),
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovn::fixtures::Recorded;

    use super::*;

    #[test]
    fn detects_gateway_mode_from_recorded_routes() {
        for (node, is_local) in [
            (Recorded::LOCAL_GATEWAY, true),
            (Recorded::EGRESS_IP, false),
        ] {
            let mut meters = Meters::default();
            for change in node.routing_rows().unwrap() {
                meters.insert(&change.table, change.uuid, &change.new.unwrap());
            }
            assert_eq!(
                meters
                    .setup_for_bridge(&node.topology().groups[0])
                    .is_local_gateway,
                is_local
            );
        }
    }
}
