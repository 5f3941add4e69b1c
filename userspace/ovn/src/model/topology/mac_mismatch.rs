//! Reports a MAC mismatch between a bridge's local port and its gateway routers.

use super::BridgeGroup;

impl BridgeGroup {
    /// Returns a description and a suggested fix if the local port and the gateway routers use
    /// different MACs.
    #[must_use]
    pub fn describe_mac_mismatch(&self) -> Option<(String, String)> {
        let local_port_mac = self.mismatched_host_mac?;
        let router_mac = self.bridge_mac;
        let description = format!(
            "its own port has the MAC {local_port_mac}, its gateway routers still have \
             {router_mac}: external hosts learn both for the node's address, but {local_port_mac} \
             reaches only the host, and {router_mac} only the pods"
        );
        let advice = format!(
            "restart ovnkube-node, which gives the routers the bridge's address, or give the \
             bridge the MAC {router_mac} again by setting other_config:hwaddr"
        );
        Some((description, advice))
    }
}
