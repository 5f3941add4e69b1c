//! Defines [`IngressPort`], which identifies where external ARP and NDP traffic enters a bridge.

use std::sync::Arc;

use neighsteer_common::ids::OfPort;

/// A bridge port that receives ARP and NDP traffic from neighbours. This is either the uplink or a
/// secondary localnet patch port.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct IngressPort {
    /// The name of the interface.
    pub name: Arc<str>,
    /// The port's OpenFlow number on the bridge.
    pub ofport: OfPort,
}
