//! The limits and names of OVN and OVN-Kubernetes that several parts of the agent depend on.
//!
//! The masquerade addresses are in [`Masquerade`](super::masquerade::Masquerade), the cookies of flows in
//! [`plan`](crate::steering::plan), and the names of tables in [`Table`](super::rows::Table).

/// For how long OVN buffers a packet that waits for a MAC binding, ms.
pub(crate) const BUFFER_TIMEOUT_MS: u64 = 10_000;

/// The packets per second that each of OVN-Kubernetes' control-plane meters lets pass, for all routers of a node together.
pub(crate) const METER_RATE: usize = 25;

/// ovn-controller probes a MAC binding at most once in this many sixteenths of its age threshold.
pub(crate) const PROBE_INTERVAL_SIXTEENTHS: u8 = 3;

/// The key in `Copp.meters` for the routers' ARP requests. The name of OVN-Kubernetes' meter for them starts with it.
pub(crate) const ARP_RESOLVE: &str = "arp-resolve";

/// The start of each gateway router's name.
pub(crate) const GATEWAY_ROUTER_PREFIX: &str = "GR_";

/// A gateway router's external port is named like the router, with this prefix.
pub(crate) const EXTERNAL_PORT_PREFIX: &str = "rtoe-";

/// The key in `external_ids` of northbound rows that names their network.
pub(crate) const NETWORK_KEY: &str = "k8s.ovn.org/network";

/// The key in `external_ids` of a patch port that names its localnet port.
pub(crate) const LOCALNET_PORT_KEY: &str = "ovn-localnet-port";

/// The key in Open vSwitch's `external_ids` that holds the name of this node's chassis.
pub const SYSTEM_ID_KEY: &str = "system-id";

/// The option of a logical router that sets the age at which its MAC bindings expire.
pub(crate) const AGE_THRESHOLD_OPTION: &str = "mac_binding_age_threshold";

/// The name of OVN's integration bridge, unless `external_ids:ovn-bridge` sets another.
pub const DEFAULT_INTEGRATION_BRIDGE: &str = "br-int";

/// Whether a router port has the name of a gateway router's first external port, `rtoe-GR_…`.
#[must_use]
pub fn is_external_port(name: &str) -> bool {
    let router = name.strip_prefix(EXTERNAL_PORT_PREFIX);
    router.is_some_and(|router| router.starts_with(GATEWAY_ROUTER_PREFIX))
}

/// The age at which OVN removes a `MAC_Binding` row of OVN-Kubernetes' gateway routers, in ms.
pub(crate) const BINDING_AGE_MS: u64 = 300_000;
