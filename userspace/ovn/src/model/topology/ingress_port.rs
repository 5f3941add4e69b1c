//! A port by which ARP and NDP reach a bridge from outside its gateway routers.

use std::sync::Arc;

use crate::ids::OfPort;

/// A bridge port by which ARP and NDP arrive from outside the gateway routers: the uplink, or the patch port of a
/// secondary localnet network.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct IngressPort {
    /// The name of the interface.
    pub name: Arc<str>,
    /// The port's OpenFlow number on the bridge.
    pub ofport: OfPort,
}
