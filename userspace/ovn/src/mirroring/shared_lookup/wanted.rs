//! Describes which routers should share a lookup on each bridge, and the lookup's reported status.
//!
//! With a shared lookup, a follower router that has no MAC binding for a neighbour uses the binding
//! of the bridge's source router.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_openflow::ids::Cookie;
use serde::{Deserialize, Serialize};

use crate::model::{
    rows::Rows,
    topology::{BridgeGroup, GatewayRouter},
};

/// The groups by external bridge.
pub type Groups = BTreeMap<Arc<str>, Group>;

/// Per-address overrides of the source's binding. Followers use the given MAC instead, or see a
/// lookup miss if it is `None`.
pub(crate) type Exceptions = BTreeMap<IpAddr, Option<Mac>>;

/// The routers on one external bridge. Each is identified by the cookie on OVN's flows for its
/// external port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The source's cookie.
    pub source: Cookie,
    pub(super) followers: BTreeMap<Arc<str>, Cookie>,
    /// The addresses for which the source's binding is not used.
    pub exceptions: Exceptions,
    /// External ports of followers that cannot currently receive rows and therefore do not send
    /// packet-ins.
    pub followers_without_packet_ins: BTreeSet<Arc<str>>,
}

impl Group {
    /// Prepares the group to run without a mirror, when rows are not copied. MAC overrides are
    /// cleared so that followers resolve those neighbours themselves, since nothing would update an
    /// override after a failover.
    pub fn continue_without_mirror(&mut self) {
        self.followers_without_packet_ins = self.followers.keys().cloned().collect();
        for mac in self.exceptions.values_mut() {
            *mac = None;
        }
    }
}

/// Builds a group for each bridge, skipping routers that do not have a `Port_Binding` row yet.
pub fn groups<'a>(bridges: impl Iterator<Item = &'a BridgeGroup>, rows: &Rows) -> Groups {
    let uuids: HashMap<_, _> = rows
        .port_bindings
        .iter()
        .map(|(uuid, row)| (&row.logical_port, uuid))
        .collect();
    // OVN's cookie is the first 32 bits of the row's UUID.
    let cookie = |router: &GatewayRouter| {
        let uuid = uuids.get(&router.external_port)?;
        let (first_32_bits, ..) = uuid.0.as_fields();
        Some(Cookie(first_32_bits.into()))
    };
    let follower =
        |router: &GatewayRouter| Some((Arc::clone(&router.external_port), cookie(router)?));
    bridges
        .filter_map(|bridge| {
            let group = Group {
                source: cookie(&bridge.source)?,
                followers: bridge.followers.iter().filter_map(follower).collect(),
                exceptions: Exceptions::new(),
                followers_without_packet_ins: BTreeSet::new(),
            };
            Some((Arc::clone(&bridge.bridge), group))
        })
        .collect()
}

/// Whether a bridge's followers use the shared lookup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The flows are installed, and have passed their check.
    Active,
    /// The flows are not installed yet.
    #[default]
    Starting,
    /// The flows cannot be installed, or do not work.
    Unavailable,
    /// The lookup is disabled by configuration.
    Off,
}

/// The state of one bridge's shared lookup, as shown by `status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// Whether the lookup is in use.
    #[serde(deserialize_with = "crate::base::lenient::or_default")]
    pub state: State,
    /// Why the lookup is not in use.
    pub reason: Option<String>,
}
