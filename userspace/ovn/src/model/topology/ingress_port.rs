//! A port by which ARP and NDP reach a bridge from outside its gateway routers.

use std::sync::Arc;

use crate::ids::OfPort;

/// An external-ingress port.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct IngressPort {
    /// The name of the interface.
    pub name: Arc<str>,
    /// Its number on the bridge.
    pub ofport: OfPort,
}
