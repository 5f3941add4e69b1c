//! Limits and naming conventions defined by OVN and OVN-Kubernetes and used throughout the agent.
//!
//! See also [`Masquerade`](super::masquerade::Masquerade) for masquerade addresses,
//! [`plan`](crate::steering::plan) for flow cookies and [`Table`](crate::model::rows::monitored::Table) for table
//! names.

/// How long OVN buffers a packet while waiting for a MAC binding.
pub const BUFFER_TIMEOUT_MS: u64 = 10_000;

/// Packets per second allowed by each OVN-Kubernetes control-plane meter. The limit is shared by
/// all routers on a node.
pub const METER_RATE: usize = 25;

/// Minimum interval at which ovn-controller probes a MAC binding, in sixteenths of the age
/// threshold.
pub const PROBE_INTERVAL_SIXTEENTHS: u8 = 3;

/// The `Copp.meters` key for ARP requests sent by routers. OVN-Kubernetes also uses it as the
/// prefix for the meter's name.
pub(crate) const ARP_RESOLVE: &str = "arp-resolve";

/// Name prefix for gateway routers.
pub const GATEWAY_ROUTER_PREFIX: &str = "GR_";

/// Prepended to a gateway router's name to form its external port name.
pub(crate) const EXTERNAL_PORT_PREFIX: &str = "rtoe-";

/// The `external_ids` key that identifies which network a northbound row belongs to.
pub const NETWORK_KEY: &str = "k8s.ovn.org/network";

/// The `external_ids` key that links a patch port to its localnet port.
pub const LOCALNET_PORT_KEY: &str = "ovn-localnet-port";

/// The Open vSwitch `external_ids` key that holds the local chassis name.
pub const SYSTEM_ID_KEY: &str = "system-id";

/// The logical router option that controls MAC binding expiry.
pub const AGE_THRESHOLD_OPTION: &str = "mac_binding_age_threshold";

/// Default name for OVN's integration bridge. Can be overridden with `external_ids:ovn-bridge`.
pub const DEFAULT_INTEGRATION_BRIDGE: &str = "br-int";

/// Returns `true` if `name` denotes a gateway router's primary external port (`rtoe-GR_…`).
#[must_use]
pub fn is_external_port(name: &str) -> bool {
    let router = name.strip_prefix(EXTERNAL_PORT_PREFIX);
    router.is_some_and(|router| router.starts_with(GATEWAY_ROUTER_PREFIX))
}

/// Age at which `MAC_Binding` rows expire on OVN-Kubernetes gateway routers.
pub const BINDING_AGE_MS: u64 = 300_000;

/// The default cookie of ovnkube-node's flows.
pub(crate) const OVNKUBE_COOKIE: neighsteer_openflow::ids::Cookie =
    neighsteer_openflow::ids::Cookie(0xdef_f105);
